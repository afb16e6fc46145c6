use futures::future::join_all;
use registry_state::ServiceKey;

use super::*;
use crate::metrics::Metrics;
use crate::testbed::Testbed;
use crate::watch::Source;

/// The instance IDs of a list, and a size to report.
struct Ids(Vec<String>, usize);

impl Footprint for Ids {
    fn footprint(&self) -> usize {
        self.1
    }
}

struct Fixture {
    testbed: Arc<Testbed>,
    encodings: Encodings,
    bytes: usize,
}

impl Fixture {
    fn new(history: u64, bytes: usize) -> Self {
        Self { testbed: Testbed::new(history), encodings: Encodings::new(100_000, Metrics::new()), bytes }
    }

    async fn get(&self, topic: &Topic, visibility: Visibility, variant: u8) -> SharedEncoding<Ids> {
        let (latest, bytes) = (|| Source::published(&*self.testbed), self.bytes);
        let list = List::new(latest(), topic.clone(), visibility);
        let encode = move |list: &List| {
            Ids(list.instances().map(|record| record.instance_id.to_string()).collect(), bytes)
        };
        self.encodings
            .encode(self.encodings.entry(&list, variant), &list, &Pacer::default(), latest, encode)
            .await
            .unwrap()
    }
}

fn service(namespace: &str, name: &str) -> Topic {
    Topic::Service(ServiceKey::new(namespace, name))
}

fn is_same(one: &SharedEncoding<Ids>, other: &SharedEncoding<Ids>) -> bool {
    std::ptr::eq(one.value(), other.value())
}

#[tokio::test]
async fn concurrent_callers_share_one_encoding_that_counts_once() {
    // Too large to retain, and to encode inline.
    let (fixture, topic) = (Fixture::new(1_000, 60_000), service("default", "a"));
    (0..300).for_each(|id| _ = fixture.testbed.register("a", &id.to_string(), 0));
    let all = join_all((0..500).map(|_| fixture.get(&topic, Visibility::All, 0))).await;
    assert!(all.iter().all(|shared| is_same(shared, &all[0])));
    assert_eq!((all[0].value().0.len(), fixture.encodings.used() / 1_000), (300, 60));
    drop(all);
    assert_eq!(fixture.encodings.used(), 0);
}

#[tokio::test]
async fn encoding_is_replaced_only_by_a_visible_change() {
    let fixture = Fixture::new(1_000, 0);
    let web = || Visibility::Only([("default".into(), "web".into())].into());
    for (id, topic) in [("1", service("default", "web")), ("2", Topic::Namespace("default".into()))] {
        let before = fixture.get(&topic, web(), 0).await;
        for hidden in ["WEB", "db", "other/web"] {
            fixture.testbed.register(hidden, &format!("h{id}"), 0);
        }
        assert!(is_same(&before, &fixture.get(&topic, web(), 0).await));
        assert!(!is_same(&before, &fixture.get(&topic, web(), 1).await));
        fixture.testbed.register("web", id, 0);
        assert!(fixture.get(&topic, Visibility::All, 0).await.value().0.contains(&format!("h{id}")));
        let after = fixture.get(&topic, web(), 0).await;
        assert_eq!(after.value().0, [&before.value().0[..], &[id.to_owned()]].concat());
        assert_eq!(after.revision(), fixture.testbed.state().revision());
    }
}

#[tokio::test]
async fn removal_beyond_the_history_invalidates_an_encoding() {
    let (fixture, topic) = (Fixture::new(2, 0), service("default", "web"));
    fixture.testbed.register("web", "stays", 0);
    fixture.testbed.register("Web", "leaves", 0);
    assert_eq!(fixture.get(&topic, Visibility::All, 0).await.value().0.len(), 2);
    fixture.testbed.deregister("Web", "leaves");
    (0..5).for_each(|id| _ = fixture.testbed.register("db", &id.to_string(), 0));
    assert_eq!(fixture.get(&topic, Visibility::All, 0).await.value().0, ["stays"]);
}

#[tokio::test]
async fn slow_readers_delay_only_their_own_namespace() {
    let (fixture, topic) = (Fixture::new(1_000, 80_000), service("a", "web"));
    let unread = fixture.get(&topic, Visibility::All, 0).await;
    let mut waiting = Box::pin(fixture.get(&topic, Visibility::All, 1));
    assert!(futures::poll!(&mut waiting).is_pending());
    fixture.get(&service("b", "web"), Visibility::All, 0).await;
    fixture.testbed.register("a/web", "latest", 0);
    drop(unread);
    assert_eq!(waiting.await.value().0, ["latest"]);
}
