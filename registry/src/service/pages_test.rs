use registry_state::command::{Command, InitCluster, Operation, Register, Registration};

use super::*;

const CACHE_BYTES: usize = 64 << 20;

fn bootstrapped() -> State {
    let mut state = State::default();
    state.apply(&command(Operation::InitCluster(InitCluster {
        cluster_id: "3f0b8c1e-7a58-4d0c-9a55-0b6f3f9a7c11".into(),
        epoch: 7,
        next_raft_id: 2,
        ..Default::default()
    })));
    state
}

fn command(operation: Operation) -> Command {
    Command { proposed_at_unix_ms: 1, request: None, operation }
}

fn register(state: &mut State, service: &str, port: u32, change: impl FnOnce(&mut Registration)) {
    let mut registration = Registration {
        namespace: "default".into(),
        service_name: service.into(),
        instance_id: format!("i{port:05}"),
        host: "h".into(),
        port,
        ..Default::default()
    };
    change(&mut registration);
    let operation = Operation::Register(Register {
        registration: Some(registration),
        new_lease_id: 1_000 + u64::from(port),
    });
    let applied = state.apply(&command(operation));
    assert!(matches!(applied.reply, registry_state::Reply::Registered { .. }), "{:?}", applied.reply);
}

fn build_query(change: impl FnOnce(&mut v1::ServiceDiscoveryRequest)) -> DiscoverQuery {
    let mut request = v1::ServiceDiscoveryRequest { service_name: "orders".into(), ..Default::default() };
    change(&mut request);
    convert::discover(request).unwrap()
}

fn respond(state: &State, query: &DiscoverQuery) -> v1::ServiceDiscoveryResponse {
    respond_with(state, query, &EncodedPages::new(CACHE_BYTES))
}

fn respond_with(
    state: &State,
    query: &DiscoverQuery,
    encoded: &EncodedPages,
) -> v1::ServiceDiscoveryResponse {
    use prost::Message;
    let header =
        v1::ResponseHeader { epoch: state.epoch(), revision: state.revision(), ..Default::default() };
    let bytes = discover(query, state, header, encoded, |_| Some(Duration::from_secs(7))).encode_to_vec();
    v1::ServiceDiscoveryResponse::decode(bytes.as_slice()).unwrap()
}

fn ids(response: &v1::ServiceDiscoveryResponse) -> Vec<String> {
    response.instances.iter().map(|instance| instance.instance_id.clone()).collect()
}

#[test]
fn unknown_service_is_not_an_error() {
    let response = respond(&bootstrapped(), &build_query(|_| ()));
    assert_eq!(response.status(), v1::ServiceStatus::Unknown);
    assert_eq!(response.counts, Some(v1::InstanceCounts::default()));
    assert_eq!((response.service_revision, response.instances.len()), (0, 0));
}

#[test]
fn instances_are_sorted_and_counts_ignore_the_filter() {
    let mut state = bootstrapped();
    for port in [3, 1, 2] {
        register(&mut state, "orders", port, |entry| entry.state = i32::from(port == 2) * 2 + 2);
    }
    let response = respond(
        &state,
        &build_query(|request| {
            request.filter = Some(v1::InstanceFilter { states: vec![2], ..Default::default() });
        }),
    );
    assert_eq!(ids(&response), ["i00001", "i00003"]);
    assert_eq!(response.status(), v1::ServiceStatus::Available);
    let counts = response.counts.unwrap();
    assert_eq!((counts.total, counts.up, counts.down), (3, 2, 1), "counts ignore the filter");
}

#[test]
fn each_instance_is_on_one_page_despite_concurrent_changes() {
    let mut state = bootstrapped();
    for port in 1..=50 {
        register(&mut state, "orders", port * 2, |_| ());
    }
    let mut seen = Vec::new();
    let mut token = String::new();
    for round in 0.. {
        let page = respond(
            &state,
            &build_query(|request| {
                request.page_size = 7;
                request.page_token = token.clone();
            }),
        );
        assert!(page.instances.len() <= 7);
        seen.extend(ids(&page));
        token = page.next_page_token;
        if token.is_empty() {
            break;
        }
        // Adds instances both before and after the page boundary.
        register(&mut state, "orders", round * 10 + 1, |_| ());
    }
    for port in 1..=50 {
        let id = format!("i{:05}", port * 2);
        assert_eq!(seen.iter().filter(|entry| **entry == id).count(), 1, "{id}");
    }
}

#[test]
fn full_last_page_has_no_token() {
    let mut state = bootstrapped();
    for port in 1..=4 {
        register(&mut state, "orders", port, |_| ());
    }
    let page = respond(&state, &build_query(|request| request.page_size = 4));
    assert_eq!((page.instances.len(), page.next_page_token.as_str()), (4, ""));
    let page = respond(&state, &build_query(|request| request.page_size = 3));
    assert!(!page.next_page_token.is_empty());
}

#[test]
fn page_without_a_size_is_limited_to_3_mib() {
    let mut state = bootstrapped();
    for port in 1..=600 {
        register(&mut state, "orders", port, |entry| {
            entry.metadata = vec![registry_state::Pair { key: "k".into(), value: "v".repeat(8_000) }];
        });
    }
    let first = respond(&state, &build_query(|_| ()));
    assert!(first.instances.len() < 600 && !first.next_page_token.is_empty());
    let token = first.next_page_token.clone();
    let second = respond(&state, &build_query(|request| request.page_token = token));
    let all = [ids(&first), ids(&second)].concat();
    assert_eq!(all, (1..=600).map(|port| format!("i{port:05}")).collect::<Vec<_>>());
}

#[test]
fn unchanged_requires_a_known_service_at_its_current_revision() {
    let mut state = bootstrapped();
    register(&mut state, "orders", 1, |_| ());
    let position = |epoch, revision| Some(v1::Position { epoch, revision });
    let since = |state: &State, epoch, revision| {
        respond(state, &build_query(|request| request.if_changed_since = position(epoch, revision)))
    };
    let revision = state.revision();
    let same = since(&state, 7, revision);
    assert!(same.unchanged && same.instances.is_empty());
    assert_eq!(same.status(), v1::ServiceStatus::Available);
    assert!(!since(&state, 8, revision).unchanged, "another epoch");
    assert!(!since(&state, 7, revision - 1).unchanged);
    register(&mut state, "other", 2, |_| ());
    assert!(since(&state, 7, revision).unchanged, "another service does not matter");
    register(&mut state, "orders", 3, |_| ());
    assert!(!since(&state, 7, revision).unchanged);
    assert!(!since(&bootstrapped(), 7, 99).unchanged, "an unknown service");
}

#[test]
fn cached_page_always_matches_the_requested_state() {
    let encoded = EncodedPages::new(CACHE_BYTES);
    let mut state = bootstrapped();
    register(&mut state, "orders", 1, |_| ());
    let old = state.clone();
    let ids = |state: &State| ids(&respond_with(state, &build_query(|_| ()), &encoded));
    assert_eq!(ids(&state), ["i00001"]);
    register(&mut state, "orders", 2, |_| ());
    assert_eq!(ids(&state), ["i00001", "i00002"]);
    assert_eq!(ids(&old), ["i00001"]);
    assert_eq!(ids(&state), ["i00001", "i00002"]);
}

#[test]
fn page_cache_is_bounded_in_bytes() {
    let encoded = EncodedPages::new(CACHE_BYTES);
    let mut state = bootstrapped();
    register(&mut state, "orders", 1, |_| ());
    let service = state.service("default", "orders").unwrap();
    let page = || Arc::new(Page { instances: vec![vec![0; 1 << 20].into()], last: None });
    for number in 0..100 {
        let key = Arc::new(ServiceKey::new("default", &number.to_string()));
        encoded.insert(key, 7, 1, page());
        assert!(encoded.cache.lock().bytes <= CACHE_BYTES);
    }
    encoded.first_page(&service, 7);
    let cache = encoded.cache.lock();
    assert_eq!(cache.bytes, cache.pages.values().map(|page| page.bytes).sum::<usize>());
}

fn list(state: &State, change: impl FnOnce(&mut v1::ListServicesRequest)) -> v1::ListServicesResponse {
    let mut request = v1::ListServicesRequest::default();
    change(&mut request);
    let header =
        v1::ResponseHeader { epoch: state.epoch(), revision: state.revision(), ..Default::default() };
    list_services(&convert::list_services(request).unwrap(), state, header)
}

#[test]
fn services_are_listed_once_each_over_all_pages() {
    let mut state = bootstrapped();
    for number in 1..=25 {
        let name = format!("s{number:02}");
        register(&mut state, &name, number, |_| ());
        register(&mut state, &name, number + 100, |entry| entry.namespace = "other".into());
    }
    for all_namespaces in [false, true] {
        let mut names = Vec::new();
        let mut token = String::new();
        loop {
            let page = list(&state, |request| {
                request.all_namespaces = all_namespaces;
                request.page_size = 10;
                request.page_token = token.clone();
            });
            names.extend(
                page.services.iter().map(|entry| (entry.namespace.clone(), entry.service_name.clone())),
            );
            token = page.next_page_token;
            if token.is_empty() {
                break;
            }
        }
        assert_eq!(names.len(), if all_namespaces { 50 } else { 25 });
        assert!(names.is_sorted() && names.windows(2).all(|pair| pair[0] != pair[1]));
    }
}

#[test]
fn prefix_filters_by_name_in_every_namespace() {
    let mut state = bootstrapped();
    register(&mut state, "orders-eu", 1, |_| ());
    register(&mut state, "orders-us", 2, |entry| entry.namespace = "other".into());
    register(&mut state, "users", 3, |_| ());
    let names = |all_namespaces| {
        let page = list(&state, |request| {
            request.all_namespaces = all_namespaces;
            request.name_prefix = "orders-".into();
        });
        page.services.into_iter().map(|service| service.service_name).collect::<Vec<_>>()
    };
    assert_eq!(names(false), ["orders-eu"]);
    assert_eq!(names(true), ["orders-eu", "orders-us"]);
}

#[test]
fn listed_service_has_the_same_counts_as_discover() {
    let mut state = bootstrapped();
    register(&mut state, "orders", 1, |_| ());
    let listed = list(&state, |_| ()).services.remove(0);
    let found = respond(&state, &build_query(|_| ()));
    assert_eq!(listed.status, found.status);
    assert_eq!(listed.counts, found.counts);
    assert_eq!(listed.revision, found.service_revision);
}
