//! Builds histories for the checkers' tests by running calls against a minimal, correct in-memory registry. A
//! test then introduces one fault into the history.

use std::collections::BTreeMap;
use std::time::Duration;

use registry_proto::v1::{self, Consistency, EventCause, EventKind, RegisterOutcome, WatchKind};

use super::history::{Call, History, Operation, Outcome, Response, Time, Watch};
use super::key::Key;
use super::timeline::Timeline;
use super::violation::Violation;

/// The service of all examples.
pub const SERVICE: &str = "orders";
/// The TTL of its instances.
pub const TTL: Duration = Duration::from_secs(3);
/// The duration of a call, and of the idle time after it.
pub const TICK: Duration = Duration::from_millis(10);

/// A run in progress.
#[derive(Debug, Clone, Default)]
pub struct Example {
    /// The current time.
    pub now: Time,
    /// The current revision.
    pub revision: u64,
    instances: BTreeMap<Key, (v1::Instance, u64)>,
    groups: Vec<(Time, v1::RevisionChanges)>,
    operations: Vec<Operation>,
}

/// A registration of instance `id`. `mark` distinguishes its content.
pub fn register(id: &str, mark: &str) -> Call {
    Call::Register(v1::ServiceRegisterRequest {
        service_name: SERVICE.into(),
        host: "10.0.0.1".into(),
        port: 80,
        instance_id: id.into(),
        ttl: TTL.try_into().ok(),
        metadata: [("mark".to_owned(), mark.to_owned())].into(),
        ..Default::default()
    })
}

/// A deregistration of instance `id`, fenced by `incarnation` unless that is 0.
pub fn deregister(id: &str, incarnation: u64) -> Call {
    let (service_name, instance_id) = (SERVICE.into(), id.into());
    Call::Deregister(v1::ServiceDeregisterRequest {
        service_name,
        instance_id,
        incarnation,
        ..Default::default()
    })
}

/// A linearizable read.
pub fn discover() -> Call {
    Call::Discover(v1::ServiceDiscoveryRequest { service_name: SERVICE.into(), ..Default::default() })
}

impl Example {
    /// Makes a call that takes effect halfway through. Returns its index in the history.
    pub fn call(&mut self, call: Call) -> usize {
        let invoked = self.now;
        self.now += TICK / 2;
        let outcome = Outcome::Succeeded(self.apply(&call));
        self.now += TICK / 2;
        let ended = Some(self.now);
        self.now += TICK;
        let client = "a".into();
        self.operations.push(Operation { client, session: None, invoked, ended, call, outcome });
        self.operations.len() - 1
    }

    /// Renews the lease of an instance.
    pub fn renew(&mut self, id: &str) -> usize {
        let lease_id = self.instances[&key(id)].1;
        self.call(Call::Renew(v1::HeartbeatRequest { lease_id, ..Default::default() }))
    }

    /// Makes a stale read that returns `shown`, an earlier result of [`read`](Self::read), with staleness
    /// `age`.
    pub fn stale(&mut self, shown: v1::ServiceDiscoveryResponse, age: Duration) -> usize {
        let mut response = shown;
        let header = response.header.as_mut().expect("a header");
        header.staleness = age.try_into().ok();
        let call = Call::Discover(v1::ServiceDiscoveryRequest {
            service_name: SERVICE.into(),
            consistency: Consistency::Stale.into(),
            ..Default::default()
        });
        let at = self.call(call);
        self.operations[at].outcome = Outcome::Succeeded(Response::Discovered(response));
        at
    }

    /// Returns the current state as a read response.
    pub fn read(&self) -> v1::ServiceDiscoveryResponse {
        let instances: Vec<v1::Instance> = self.instances.values().map(|(found, _)| found.clone()).collect();
        let status =
            if instances.is_empty() { v1::ServiceStatus::Empty } else { v1::ServiceStatus::Available };
        let total = u32::try_from(instances.len()).expect("the value fits");
        let counts = Some(v1::InstanceCounts { total, up: total, ..Default::default() });
        v1::ServiceDiscoveryResponse {
            header: self.header(),
            instances,
            status: status.into(),
            counts,
            ..Default::default()
        }
    }

    /// Expires an instance.
    pub fn expire(&mut self, id: &str) {
        let (instance, _) = self.instances.remove(&key(id)).expect("the instance exists");
        self.change(EventKind::Removed, EventCause::Expired, vec![(instance, None)]);
        self.now += TICK;
    }

    /// Advances the clock.
    pub fn wait(&mut self, time: Duration) {
        self.now += time;
    }

    /// Applies a call now, without recording it.
    pub fn apply(&mut self, call: &Call) -> Response {
        match call {
            Call::Register(request) => self.register(request),
            Call::Deregister(request) => {
                let present = self.instances.get(&key(&request.instance_id));
                let matches = present
                    .is_some_and(|(present, _)| [0, present.incarnation].contains(&request.incarnation));
                if matches && let Some((instance, _)) = self.instances.remove(&key(&request.instance_id)) {
                    self.change(EventKind::Removed, EventCause::Deregistered, vec![(instance, None)]);
                }
                let header = self.header();
                Response::Deregistered(v1::ServiceDeregisterResponse { header, removed: matches.into() })
            }
            Call::SetState(request) => {
                self.update(&request.instance_id, EventCause::StateReported, |now| now.state = request.state);
                let header = self.header();
                Response::StateSet(v1::SetInstanceStateResponse { header, changed: 1, overridden: 0 })
            }
            Call::SetOverride(request) => {
                let given = request.operator_override.clone().unwrap_or_default();
                let set = v1::InstanceOverride { revision: self.revision + 1, ..given };
                self.update(&request.instance_id, EventCause::OverrideSet, |now| {
                    now.reported = Some(v1::ReportedStatus { state: now.state, weight: now.weight });
                    now.weight = set.weight;
                    now.operator_override = Some(set.clone());
                });
                let (header, operator_override) = (self.header(), Some(set));
                Response::OverrideSet(v1::SetInstanceOverrideResponse {
                    header,
                    operator_override,
                    registered: true,
                })
            }
            Call::ClearOverride(request) => {
                self.update(&request.instance_id, EventCause::OverrideCleared, |now| {
                    now.weight = now.reported.take().and_then(|reported| reported.weight);
                    now.operator_override = None;
                });
                let header = self.header();
                Response::OverrideCleared(v1::ClearInstanceOverrideResponse { header, cleared: true })
            }
            Call::Renew(request) => Response::Renewed(v1::HeartbeatResponse {
                header: self.header(),
                lease_id: request.lease_id,
                ..Default::default()
            }),
            Call::Discover(_) => Response::Discovered(self.read()),
            other => unreachable!("no example makes {other:?}"),
        }
    }

    fn register(&mut self, request: &v1::ServiceRegisterRequest) -> Response {
        let key = key(&request.instance_id);
        let present = self.instances.get(&key).cloned();
        let (outcome, incarnation, lease_id) = match &present {
            Some((found, lease)) if found.metadata == request.metadata => {
                (RegisterOutcome::Renewed, found.incarnation, *lease)
            }
            Some((found, lease)) => (RegisterOutcome::Updated, found.incarnation, *lease),
            None => (RegisterOutcome::Created, self.revision + 1, 1_000 + self.revision),
        };
        let mut instance = v1::Instance {
            instance_id: key.instance_id.clone(),
            host: request.host.clone(),
            port: request.port,
            state: v1::InstanceState::Up.into(),
            weight: Some(100),
            metadata: request.metadata.clone(),
            namespace: key.namespace.clone(),
            service_name: key.service.clone(),
            revision: self.revision + 1,
            incarnation,
            ttl: request.ttl,
            ..Default::default()
        };
        // A registration keeps the administrator's override.
        if let Some(set) = present.as_ref().and_then(|(found, _)| found.operator_override.clone()) {
            instance.reported = Some(v1::ReportedStatus { state: instance.state, weight: instance.weight });
            instance.weight = set.weight.or(instance.weight);
            instance.operator_override = Some(set);
        }
        if outcome == RegisterOutcome::Renewed {
            instance = present.expect("the instance exists").0;
        } else {
            self.instances.insert(key, (instance.clone(), lease_id));
            let kind = if present.is_some() { EventKind::Updated } else { EventKind::Added };
            let before = present.map(|(before, _)| before);
            self.change(kind, EventCause::Registered, vec![(instance.clone(), before)]);
        }
        let instance = Some(instance);
        let (header, outcome) = (self.header(), outcome.into());
        Response::Registered(v1::ServiceRegisterResponse { header, instance, lease_id, incarnation, outcome })
    }

    /// Adds a revision that updates one instance.
    pub fn update(&mut self, id: &str, cause: EventCause, change: impl FnOnce(&mut v1::Instance)) {
        let (instance, _) = self.instances.get_mut(&key(id)).expect("the instance exists");
        let before = instance.clone();
        instance.revision = self.revision + 1;
        change(instance);
        let changes = vec![(instance.clone(), Some(before))];
        self.change(EventKind::Updated, cause, changes);
    }

    /// Adds a revision. Each change is an instance and, for an update, its previous value.
    pub fn change(
        &mut self,
        kind: EventKind,
        cause: EventCause,
        changes: Vec<(v1::Instance, Option<v1::Instance>)>,
    ) {
        self.revision += 1;
        let events = changes.into_iter().map(|(instance, previous)| {
            let (kind, cause) = (kind.into(), cause.into());
            v1::InstanceEvent { kind, instance: Some(instance), previous, cause }
        });
        let (revision, events) = (self.revision, events.collect());
        self.groups.push((self.now, v1::RevisionChanges { revision, events, more: false }));
    }

    /// A response header at the current revision.
    pub fn header(&self) -> Option<v1::ResponseHeader> {
        let (revision, epoch, node_id) = (self.revision, 7, "registry-node-1".to_owned());
        Some(v1::ResponseHeader { revision, epoch, node_id, ..Default::default() })
    }

    /// Returns the history, with a global watch from revision 0 and a service watch resumed at revision
    /// `resumed`.
    pub fn history(&self, resumed: u64) -> History {
        let everything = v1::WatchRequest { all_namespaces: true, ..Default::default() };
        let resume = Some(v1::Position { epoch: 7, revision: resumed });
        let service = v1::WatchRequest { service_name: SERVICE.into(), resume, ..Default::default() };
        let watches = vec![self.watch(everything, 0), self.watch(service, resumed)];
        let operations = self.operations.clone();
        History { operations, watches, end: self.now, ..Default::default() }
    }

    /// A watch that receives every revision above `after`.
    fn watch(&self, request: v1::WatchRequest, after: u64) -> Watch {
        let first = self.groups.iter().find(|(_, group)| group.revision > after);
        let opened = first.map_or(self.now, |(at, _)| *at - Duration::from_millis(1));
        let header = Some(v1::ResponseHeader { revision: after, epoch: 7, ..Default::default() });
        let synced = v1::WatchResponse { header, revision: after, ..message(WatchKind::Synced) };
        let mut messages = vec![(opened, synced)];
        for (at, group) in self.groups.iter().filter(|(_, group)| group.revision > after) {
            let (changes, revision) = (vec![group.clone()], group.revision);
            messages.push((
                *at + TICK / 4,
                v1::WatchResponse { changes, revision, ..message(WatchKind::Changes) },
            ));
        }
        let (watcher, node) = ("w".into(), "registry-node-1".into());
        Watch { watcher, node, request, opened, messages, closed: None, error: None }
    }
}

/// An empty watch message of this kind.
pub fn message(kind: WatchKind) -> v1::WatchResponse {
    v1::WatchResponse { kind: kind.into(), ..Default::default() }
}

/// The key of an instance of the service.
pub fn key(id: &str) -> Key {
    Key::named("", SERVICE, id, "", 0)
}

/// The timeline of a history whose global watches are consistent.
pub fn timeline(history: &History) -> Timeline {
    Timeline::of(history).expect("the global watches agree")
}

/// Asserts that there is exactly one violation, of `invariant`, and that its text contains `words`.
pub fn assert_one(violations: &[Violation], invariant: &str, words: &str) {
    let [violation] = violations else { panic!("expected one violation, got {violations:#?}") };
    assert_eq!(violation.invariant, invariant, "{violation}");
    assert!(violation.detail.contains(words), "{violation}");
}
