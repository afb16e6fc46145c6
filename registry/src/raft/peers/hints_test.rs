//! Dialing on a fake network, where each endpoint accepts, refuses or ignores connections.

use std::net::Ipv4Addr;

use tokio::io::duplex;

use super::*;

const NAME: &str = "demo-1.demo-peers.default.svc.cluster.local:9080";
const NEW: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 7));

/// How an endpoint responds to a dial.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Behavior {
    Accepts,
    Refuses,
    Silent,
}

/// Fake endpoints and a record of the dials.
#[derive(Debug, Default)]
struct Net {
    endpoints: BTreeMap<String, Behavior>,
    dialed: Mutex<Vec<String>>,
}

impl Dial for Net {
    fn dial(&self, endpoint: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        self.dialed.lock().push(endpoint.to_owned());
        let behavior = self.endpoints.get(endpoint).copied().unwrap_or(Behavior::Refuses);
        Box::pin(async move {
            match behavior {
                Behavior::Accepts => Ok(Box::new(duplex(1).0) as Box<dyn ByteStream>),
                Behavior::Refuses => Err(io::ErrorKind::ConnectionRefused.into()),
                Behavior::Silent => std::future::pending().await,
            }
        })
    }
}

/// Dials member 2 with the given behaviors at its name and hint. Returns whether it connected, the dialed
/// endpoints and the elapsed time.
async fn dial_member(
    by_name: Behavior,
    hint: Option<Behavior>,
    order: &DialOrder,
) -> (bool, Vec<String>, Duration) {
    let hints = Hints::default();
    let mut endpoints = BTreeMap::from([(NAME.to_owned(), by_name)]);
    if let Some(hint) = hint {
        hints.heard(2, NEW);
        endpoints.insert("10.0.0.7:9080".to_owned(), hint);
    }
    let net = Arc::new(Net { endpoints, dialed: Mutex::default() });
    let dial = HintedDial { inner: net.clone(), hints, order: order.clone(), raft_id: 2 };
    let started = Instant::now();
    let done = timeout(Duration::from_millis(500), dial.dial(NAME)).await;
    let dialed = net.dialed.lock().clone();
    (matches!(done, Ok(Ok(_))), dialed, started.elapsed())
}

#[tokio::test(start_paused = true)]
async fn hint_is_not_dialed_if_the_name_connects() {
    let (connected, endpoints, took) =
        dial_member(Behavior::Accepts, Some(Behavior::Accepts), &DialOrder::default()).await;
    assert!(connected);
    assert_eq!(endpoints, [NAME]);
    assert!(took < HEAD_START);
}

#[tokio::test(start_paused = true)]
async fn hint_is_dialed_if_the_dns_address_is_stale() {
    for stale in [Behavior::Silent, Behavior::Refuses] {
        let (connected, endpoints, took) =
            dial_member(stale, Some(Behavior::Accepts), &DialOrder::default()).await;
        assert!(connected, "{stale:?}");
        assert_eq!(endpoints, [NAME, "10.0.0.7:9080"]);
        assert!(took <= HEAD_START + Duration::from_millis(5), "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn wrong_hint_falls_back_to_the_name() {
    for wrong in [Behavior::Silent, Behavior::Refuses] {
        let order = DialOrder::default();
        assert!(dial_member(Behavior::Accepts, Some(wrong), &order).await.0);
        assert!(order.swap(), "now the hint goes first");
        let (connected, endpoints, _) = dial_member(Behavior::Accepts, Some(wrong), &order).await;
        assert!(connected);
        assert_eq!(endpoints, ["10.0.0.7:9080", NAME]);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_name_is_dialed_without_a_hint() {
    let (connected, endpoints, _) = dial_member(Behavior::Refuses, None, &DialOrder::default()).await;
    assert!(!connected);
    assert_eq!(endpoints, [NAME]);
}

/// A dead pod's address was reassigned to a pod of another cluster, and DNS still returns it.
#[tokio::test(start_paused = true)]
async fn dial_order_swaps_after_reaching_the_wrong_node() {
    let order = DialOrder::default();
    let endpoints =
        async |order: &DialOrder| dial_member(Behavior::Accepts, Some(Behavior::Accepts), order).await.1;
    assert_eq!(endpoints(&order).await, [NAME]);
    assert!(order.swap());
    assert!(!order.swap(), "swaps are rate limited");
    assert_eq!(endpoints(&order).await, ["10.0.0.7:9080"]);
    tokio::time::advance(REDIAL_AFTER).await;
    assert!(order.swap());
    assert_eq!(endpoints(&order).await, [NAME]);
}

#[test]
fn only_names_have_hints() {
    assert_eq!(hinted(NAME, NEW).as_deref(), Some("10.0.0.7:9080"));
    let ipv6: IpAddr = "fd00::7".parse().unwrap();
    assert_eq!(hinted(NAME, ipv6).as_deref(), Some("[fd00::7]:9080"));
    assert_eq!(hinted("10.0.0.1:9080", NEW), None);
    assert_eq!(hinted("[fd00::1]:9080", NEW), None);
}

#[test]
fn hints_are_bounded_and_removed_with_their_members() {
    let hints = Hints::default();
    for raft_id in 1..1_000 {
        hints.heard(raft_id, NEW);
    }
    assert_eq!(hints.table.lock().len(), MAX_HINTS);
    hints.heard(1, "::ffff:10.0.0.8".parse().unwrap());
    assert_eq!(hints.get(1), Some("10.0.0.8".parse().unwrap()));
    hints.retain(|raft_id| raft_id == 3);
    assert_eq!((hints.get(1), hints.get(3)), (None, Some(NEW)));
}
