//! Managed registrations.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use registry_client::v1::{ErrorReason, EventCause, InstanceState, ServiceRegisterRequest};
use registry_client::{CallOptions, Client, RegistrationStatus};
use tokio::time::Instant;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use crate::mock::{Fault, Mock, instance, no_quorum, rejection, wait_until};
use crate::net::DialMode;

/// The number of renewals of this lease so far.
fn renewals(mock: &Mock, lease: u64) -> usize {
    mock.store().renewals.iter().filter(|(renewed, _)| *renewed == lease).count()
}

async fn short_ttl_client(mock: &Mock) -> Client {
    mock.store().default_ttl = Duration::from_millis(600);
    mock.client().await
}

/// The error of a registry whose disks are full.
fn disk_full(wait: Duration) -> Status {
    let mut details =
        rejection(Code::ResourceExhausted, ErrorReason::QuotaExceeded, "LATER", &[]).get_error_details();
    details.set_retry_info(Some(wait));
    Status::with_error_details(Code::ResourceExhausted, "the disks are full", details)
}

#[tokio::test]
async fn one_stream_renews_all_registrations() {
    let mock = Mock::new(3);
    let client = short_ttl_client(&mock).await;
    let mut registrations = Vec::new();
    for port in 1..=50 {
        registrations.push(client.keep_registered(instance(port)).await.unwrap());
    }
    wait_until("each lease was renewed three times", || {
        registrations.iter().all(|one| renewals(&mock, one.lease_id()) >= 3)
    })
    .await;
    assert!(registrations.iter().all(|one| one.status().is_registered() && one.valid_until().is_some()));
    let streams: usize = mock.nodes.iter().map(|node| node.count("keep_alive")).sum();
    assert_eq!(streams, 1);
    assert_eq!(client.metrics().leases_lost, 0);
}

#[tokio::test]
async fn keep_alive_stream_fails_over_when_its_node_dies() {
    let mock = Mock::new(3);
    let client = short_ttl_client(&mock).await;
    let registration = client.keep_registered(instance(1)).await.unwrap();
    for _ in 0..3 {
        wait_until("the lease is renewed", || renewals(&mock, registration.lease_id()) > 0).await;
        let (_, node) = *mock.store().renewals.last().unwrap();
        let victim = mock.nodes[node].endpoint.clone();
        mock.net.kill(&victim);
        mock.store().renewals.clear();
        wait_until("another node renews the lease", || {
            mock.store().renewals.iter().any(|(_, other)| *other != node)
        })
        .await;
        mock.net.set(&victim, DialMode::Up);
    }
    assert!(matches!(registration.status(), RegistrationStatus::Registered | RegistrationStatus::AtRisk));
    assert_eq!(client.metrics().leases_lost, 0);
}

#[tokio::test]
async fn lost_lease_is_registered_again_with_the_last_state() {
    let mock = Mock::new(1);
    let client = short_ttl_client(&mock).await;
    let statuses = Arc::new(Mutex::new(Vec::new()));
    let registration = client
        .registration(instance(1))
        .on_status({
            let statuses = statuses.clone();
            move |status| statuses.lock().unwrap().push(status.to_string())
        })
        .start()
        .await
        .unwrap();
    registration.set_state(InstanceState::Starting).await.unwrap();
    let (lease, incarnation) = (registration.lease_id(), registration.incarnation());
    mock.store().expire(lease);
    wait_until("the instance is registered again", || registration.lease_id() != lease).await;
    assert!(registration.incarnation() > incarnation);
    assert_eq!(mock.store().instances["10.0.0.1:1"].instance.state(), InstanceState::Starting);
    wait_until("the status is Registered", || registration.status().is_registered()).await;
    assert_eq!(*statuses.lock().unwrap(), ["registered", "registering again", "registered"]);
    assert_eq!(client.metrics().reregistrations, 1);
    let again = registration.lease_id();
    wait_until("the new lease is renewed", || renewals(&mock, again) > 0).await;
}

#[tokio::test]
async fn removal_from_a_shared_lease_is_detected() {
    let mock = Mock::new(1);
    let client = short_ttl_client(&mock).await;
    let first = client.keep_registered(instance(1)).await.unwrap();
    let second = ServiceRegisterRequest { lease_id: first.lease_id(), ..instance(2) };
    let second = client.keep_registered(second).await.unwrap();
    assert_eq!(second.lease_id(), first.lease_id());
    // An operator removes one of the two.
    let incarnation = first.incarnation();
    mock.store().remove(&["10.0.0.1:1".to_owned()].into(), EventCause::Operator);
    wait_until("the instance is registered again", || first.incarnation() > incarnation).await;
    wait_until("the status is Registered", || first.status().is_registered()).await;
    assert!(second.status().is_registered());
    // Another owner takes over the second instance.
    let third = ServiceRegisterRequest { lease_id: second.lease_id(), ..instance(3) };
    let _third = client.keep_registered(third).await.unwrap();
    mock.client().await.register(instance(2)).await.unwrap();
    wait_until("the status is Replaced", || matches!(second.status(), RegistrationStatus::Replaced(_))).await;
}

#[tokio::test]
async fn replaced_registration_stops_and_reports_it() {
    let mock = Mock::new(1);
    let client = short_ttl_client(&mock).await;
    let registration = client.keep_registered(instance(1)).await.unwrap();
    mock.store().expire(registration.lease_id());
    let successor = mock.client().await;
    successor.register(instance(1)).await.unwrap();
    let mut status = registration.watch_status();
    let replaced = status.wait_for(RegistrationStatus::is_final).await.unwrap().clone();
    let RegistrationStatus::Replaced(error) = replaced else { panic!("{replaced}") };
    assert!(error.is(ErrorReason::StaleIncarnation));
    let renewed = renewals(&mock, registration.lease_id());
    registration.deregister().await.unwrap();
    assert_eq!(mock.store().instances.len(), 1, "the successor stays");
    assert_eq!(renewed, 0);
}

/// The successor is gone too. An owner that knows it was replaced would never deregister a revived instance.
#[tokio::test]
async fn replaced_registration_never_registers_again() {
    let mock = Mock::new(1);
    let client = short_ttl_client(&mock).await;
    let registration = client.keep_registered(instance(1)).await.unwrap();
    mock.store().expire(registration.lease_id());
    let successor = mock.client().await.register(instance(1)).await.unwrap();
    registration.watch_status().wait_for(RegistrationStatus::is_final).await.unwrap();
    mock.store().expire(successor.lease_id);
    let error = registration.set_state(InstanceState::Up).await.unwrap_err();
    assert!(error.is(ErrorReason::StaleIncarnation), "{error}");
    assert!(registration.update(|request| request.weight = Some(7)).await.is_err());
    assert!(mock.store().instances.is_empty());
}

/// Makes the registry apply registrations but report an unknown outcome.
fn lose_responses(mock: &Mock) {
    let unknown = rejection(Code::Unknown, ErrorReason::OutcomeUnknown, "SAME_REQUEST", &[]);
    (0..1_000).for_each(|_| mock.nodes[0].fail("register", Fault::ApplyThenFail(unknown.clone())));
}

#[tokio::test]
async fn lost_response_does_not_cause_self_replacement() {
    let mock = Mock::new(1);
    let client = short_ttl_client(&mock).await.with(CallOptions::new().deadline(Duration::from_millis(300)));
    let registration = client.registration(instance(1)).start_in_background();
    let mut status = registration.watch_status();
    status.wait_for(RegistrationStatus::is_registered).await.unwrap();
    lose_responses(&mock);
    let (lease, failed) = (registration.lease_id(), client.metrics().calls_failed);
    mock.store().expire(lease);
    wait_until("a call has failed", || client.metrics().calls_failed > failed).await;
    mock.nodes[0].recover();
    let now = status.wait_for(|now| now.is_registered() || now.is_final()).await.unwrap().clone();
    assert!(now.is_registered() && registration.lease_id() != lease, "{now}");
}

#[tokio::test]
async fn cancelled_registration_is_resolved_before_the_next_write() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let registration = client.keep_registered(instance(1)).await.unwrap();
    mock.store().expire(registration.lease_id());
    lose_responses(&mock);
    tokio::select! {
        response = registration.set_state(InstanceState::Up) => panic!("{response:?}"),
        () = wait_until("the instance is registered again", || !mock.store().instances.is_empty()) => {}
    }
    mock.nodes[0].recover();
    // The pending registration's request ID stays open without blocking other writes.
    for port in 2..=21 {
        client.register(instance(port)).await.unwrap();
    }
    registration.set_state(InstanceState::Starting).await.unwrap();
    assert_eq!(mock.store().instances["10.0.0.1:1"].instance.state(), InstanceState::Starting);
    assert_eq!(mock.store().violations, Vec::<String>::new());
}

#[tokio::test]
async fn unregistered_owner_does_not_touch_an_existing_instance() {
    let mock = Mock::new(1);
    mock.client().await.register(instance(1)).await.unwrap();
    mock.nodes[0].fail("register", Fault::Reject(disk_full(Duration::from_secs(30))));
    let client = mock.client().await;
    let registration = client.registration(instance(1)).start_in_background();
    wait_until("the status is Postponed", || {
        matches!(registration.status(), RegistrationStatus::Postponed(_))
    })
    .await;
    registration.set_state(InstanceState::Down).await.unwrap();
    registration.drain(Duration::from_secs(1)).await.unwrap();
    assert_eq!(mock.store().instances["10.0.0.1:1"].instance.state(), InstanceState::Up);
    assert_eq!(mock.nodes[0].count("set_instance_state") + mock.nodes[0].count("drain"), 0);
}

#[tokio::test]
async fn registration_is_at_risk_without_a_quorum_and_recovers() {
    let mock = Mock::new(2);
    let client = short_ttl_client(&mock).await;
    let registration = client.keep_registered(instance(1)).await.unwrap();
    mock.store().leader = None;
    let mut status = registration.watch_status();
    status.wait_for(|status| matches!(status, RegistrationStatus::AtRisk)).await.unwrap();
    mock.elect(1);
    status.wait_for(RegistrationStatus::is_registered).await.unwrap();
    assert_eq!(client.metrics().reregistrations, 0);
}

#[tokio::test]
async fn update_keeps_the_lease_and_incarnation() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let registration = client.keep_registered(instance(1)).await.unwrap();
    let (lease, incarnation) = (registration.lease_id(), registration.incarnation());
    registration.update(|request| request.weight = Some(7)).await.unwrap();
    assert_eq!((registration.lease_id(), registration.incarnation()), (lease, incarnation));
    assert_eq!(registration.instance().unwrap().weight, Some(7));
    assert!(registration.update(|request| request.port = 2).await.is_err());
    assert_eq!(mock.store().instances.len(), 1);
}

#[tokio::test]
async fn custom_instance_id_is_used_by_every_write() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let request = ServiceRegisterRequest { instance_id: "pod-7".into(), ..instance(1) };
    let registration = client.keep_registered(request).await.unwrap();
    registration.set_state(InstanceState::Down).await.unwrap();
    assert_eq!(mock.store().instances["pod-7"].instance.state(), InstanceState::Down);
    assert!(registration.drain(Duration::from_secs(1)).await.unwrap().complete);
    registration.deregister().await.unwrap();
    assert!(mock.store().instances.is_empty());
}

#[tokio::test]
async fn drain_and_deregister_update_the_status() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let registration = client.keep_registered(instance(1)).await.unwrap();
    assert!(registration.drain(Duration::from_secs(1)).await.unwrap().complete);
    assert!(matches!(registration.status(), RegistrationStatus::Draining));
    assert_eq!(mock.store().instances["10.0.0.1:1"].instance.state(), InstanceState::Draining);
    let mut status = registration.watch_status();
    registration.deregister().await.unwrap();
    assert!(matches!(*status.borrow_and_update(), RegistrationStatus::Deregistered));
    assert!(mock.store().instances.is_empty());
}

#[tokio::test]
async fn end_drains_then_finishes_then_deregisters() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let registration = client.keep_registered(instance(1)).await.unwrap();
    // Not a whole number of milliseconds, and above the registry's maximum.
    let limit = Duration::from_secs(3_600) + Duration::from_nanos(1);
    let finished = Mutex::new(false);
    let finish = async {
        assert_eq!(mock.store().instances["10.0.0.1:1"].instance.state(), InstanceState::Draining);
        assert_eq!(mock.nodes[0].count("deregister"), 0);
        *finished.lock().unwrap() = true;
    };
    assert!(registration.end(limit, finish).await.unwrap().complete);
    assert!(*finished.lock().unwrap());
    assert!(mock.store().instances.is_empty());

    // A rejected drain does not prevent deregistration.
    let registration = client.keep_registered(instance(2)).await.unwrap();
    let error = rejection(tonic::Code::ResourceExhausted, ErrorReason::QuotaExceeded, "NEVER", &[]);
    mock.nodes[0].fail("drain", Fault::Reject(error));
    assert!(!registration.end(Duration::from_secs(1), async {}).await.unwrap().complete);
    assert!(mock.store().instances.is_empty());
}

#[tokio::test]
async fn drain_falls_back_to_setting_the_state() {
    let mock = Mock::new(1);
    mock.store().behavior.no_drain = true;
    let client = mock.client().await;
    let registration = client.keep_registered(instance(1)).await.unwrap();
    assert!(!registration.drain(Duration::from_millis(1)).await.unwrap().complete);
    assert_eq!(mock.store().instances["10.0.0.1:1"].instance.state(), InstanceState::Draining);
    assert!(matches!(registration.status(), RegistrationStatus::Draining));
}

#[tokio::test]
async fn drop_stops_renewals_without_deregistering() {
    let mock = Mock::new(1);
    let client = short_ttl_client(&mock).await;
    let kept = client.keep_registered(instance(1)).await.unwrap();
    let dropped = client.keep_registered(instance(2)).await.unwrap();
    let lease = dropped.lease_id();
    drop(dropped);
    let before = renewals(&mock, lease);
    let other = renewals(&mock, kept.lease_id());
    wait_until("the other lease is renewed", || renewals(&mock, kept.lease_id()) >= other + 3).await;
    assert_eq!(renewals(&mock, lease), before);
    assert_eq!(mock.nodes[0].count("deregister"), 0);
}

#[tokio::test]
async fn background_registration_waits_for_the_registry() {
    let mock = Mock::new(1);
    mock.net.kill("node-1:8080");
    let client = mock.builder().deadline(Duration::from_millis(100)).build().unwrap();
    let registration = client.registration(instance(1)).start_in_background();
    assert!(matches!(registration.status(), RegistrationStatus::Registering));
    wait_until("a call has failed", || client.metrics().calls_failed > 0).await;
    mock.net.set("node-1:8080", DialMode::Up);
    registration.watch_status().wait_for(RegistrationStatus::is_registered).await.unwrap();
    assert_eq!(mock.store().instances.len(), 1);
}

#[tokio::test]
async fn deregister_removes_an_instance_whose_response_was_lost() {
    let mock = Mock::new(1);
    let client = mock.builder().deadline(Duration::from_millis(300)).build().unwrap();
    lose_responses(&mock);
    let registration = client.registration(instance(1)).start_in_background();
    wait_until("a call has failed", || client.metrics().calls_failed > 0).await;
    assert_eq!((mock.store().instances.len(), registration.lease_id()), (1, 0));
    mock.nodes[0].recover();
    registration.deregister().await.unwrap();
    assert!(mock.store().instances.is_empty());
}

#[tokio::test]
async fn permanent_rejection_fails_the_registration() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let invalid = rejection(tonic::Code::InvalidArgument, ErrorReason::InvalidField, "NEVER", &[]);
    mock.nodes[0].fail("register", Fault::Reject(invalid.clone()));
    assert!(client.keep_registered(instance(1)).await.unwrap_err().is(ErrorReason::InvalidField));
    mock.nodes[0].fail("register", Fault::Reject(no_quorum()));
    mock.nodes[0].fail("register", Fault::Reject(invalid));
    let registration = client.registration(instance(1)).start_in_background();
    let status = registration.watch_status().wait_for(RegistrationStatus::is_final).await.unwrap().clone();
    assert!(matches!(status, RegistrationStatus::Failed(_)), "{status}");
}

#[tokio::test]
async fn full_disk_postpones_registration_by_the_requested_delay() {
    let mock = Mock::new(1);
    let client = short_ttl_client(&mock).await;
    let full = disk_full(Duration::from_secs(1));
    // The retry delay exceeds the call deadline, so the call fails immediately and the registration retries
    // later.
    let client = client.with(CallOptions::new().deadline(Duration::from_millis(500)));
    (0..2).for_each(|_| mock.nodes[0].fail("register", Fault::Reject(full.clone())));
    let started = Instant::now();
    let registration = client.registration(instance(1)).start_in_background();
    wait_until("the status is Postponed", || {
        matches!(registration.status(), RegistrationStatus::Postponed(_))
    })
    .await;
    assert!(registration.status().to_string().contains("the disks are full"));
    wait_until("the instance is registered", || registration.status().is_registered()).await;
    assert!(started.elapsed() >= Duration::from_secs(2), "{:?}", started.elapsed());
    assert_eq!(mock.nodes[0].count("register"), 3);
}
