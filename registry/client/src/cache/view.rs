//! Immutable cache views and instance selection.

use std::sync::Arc;

use imbl::Vector;
use rand::RngExt as _;
use registry_proto::v1::{EventKind, Instance, InstanceEvent, InstanceState, Position};

/// An immutable view of a service at one revision. Successive views share unchanged instances.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct View {
    /// Sorted by key. The vector is persistent, so that a change does not copy the whole service and a
    /// subscriber that lags by 1,024 views does not retain 1,024 copies.
    instances: Vector<Arc<Instance>>,
    position: Option<Position>,
}

type Key<'a> = (&'a str, &'a str, &'a str);

fn key(instance: &Instance) -> Key<'_> {
    (&instance.namespace, &instance.service_name, &instance.instance_id)
}

impl View {
    pub(crate) fn new(instances: Vec<Instance>, position: Position) -> Self {
        let mut instances: Vec<_> = instances.into_iter().map(Arc::new).collect();
        instances.sort_by(|a, b| key(a).cmp(&key(b)));
        Self { instances: instances.into(), position: Some(position) }
    }

    /// Returns the view after applying the events of one revision.
    pub(crate) fn with_events(&self, events: &[InstanceEvent], position: Position) -> Self {
        let mut instances = self.instances.clone();
        for event in events {
            let Some(instance) = &event.instance else { continue };
            let index = instances.binary_search_by(|other| key(other).cmp(&key(instance)));
            match (event.kind(), index) {
                (EventKind::Removed, Ok(index)) => {
                    instances.remove(index);
                }
                (EventKind::Removed, Err(_)) => {}
                (_, Ok(index)) => {
                    instances.set(index, Arc::new(instance.clone()));
                }
                (_, Err(index)) => instances.insert(index, Arc::new(instance.clone())),
            }
        }
        Self { instances, position: Some(position) }
    }

    /// Returns the same instances at a later position.
    pub(crate) fn with_position(&self, position: Position) -> Self {
        Self { instances: self.instances.clone(), position: Some(position) }
    }

    /// Whether both views hold the same instances by pointer identity, regardless of their positions.
    pub(crate) fn has_same_instances(&self, other: &Self) -> bool {
        let pairs = || self.instances.iter().zip(&other.instances);
        self.position.is_some() == other.position.is_some()
            && self.instances.len() == other.instances.len()
            && (self.instances.ptr_eq(&other.instances) || pairs().all(|(a, b)| Arc::ptr_eq(a, b)))
    }

    /// The instances in every state, sorted by namespace, service and ID.
    pub fn instances(&self) -> impl ExactSizeIterator<Item = &Arc<Instance>> + DoubleEndedIterator {
        self.instances.iter()
    }

    /// The number of instances in every state.
    pub fn len(&self) -> usize {
        self.instances.len()
    }

    /// Whether the view has no instances.
    pub fn is_empty(&self) -> bool {
        self.instances.is_empty()
    }

    /// The instances whose effective state is UP.
    pub fn up(&self) -> impl Iterator<Item = &Arc<Instance>> {
        self.instances.iter().filter(|instance| instance.state() == InstanceState::Up)
    }

    /// The position of the view, or `None` before the first snapshot.
    pub fn position(&self) -> Option<Position> {
        self.position
    }

    /// Picks a random UP instance by weight. Prefers instances in `zone`, and uses instances under
    /// mass-expiry protection last. Returns `None` if no UP instance has a positive weight.
    ///
    /// Call it for every request, so that draining instances stop receiving traffic.
    pub fn pick(&self, zone: Option<&str>) -> Option<Arc<Instance>> {
        let weight = |instance: &Instance| u64::from(instance.weight.unwrap_or(100));
        let rank = |instance: &Instance| {
            (instance.protection.is_some(), zone.is_some_and(|zone| zone != instance.zone))
        };
        let usable = || self.up().filter(|instance| weight(instance) > 0);
        let best = usable().map(|instance| rank(instance)).min()?;
        let candidates = || usable().filter(|instance| rank(instance) == best);
        let total: u64 = candidates().map(|instance| weight(instance)).sum();
        let mut drawn = rand::rng().random_range(0..total);
        for instance in candidates() {
            match drawn.checked_sub(weight(instance)) {
                Some(rest) => drawn = rest,
                None => return Some(instance.clone()),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use registry_proto::v1::Protection;

    use super::*;

    fn instance(id: &str) -> Instance {
        Instance {
            instance_id: id.into(),
            state: InstanceState::Up.into(),
            weight: Some(100),
            ..Default::default()
        }
    }

    fn event(kind: EventKind, instance: Instance) -> InstanceEvent {
        InstanceEvent { kind: kind.into(), instance: Some(instance), ..Default::default() }
    }

    fn ids(view: &View) -> Vec<&str> {
        view.instances().map(|instance| instance.instance_id.as_str()).collect()
    }

    #[test]
    fn events_produce_a_new_view_and_keep_the_old_one() {
        let at = |revision| Position { epoch: 1, revision };
        let first = View::new(vec![instance("c"), instance("a")], at(1));
        let changed = Instance { zone: "z".into(), ..instance("c") };
        let events = [
            event(EventKind::Added, instance("b")),
            event(EventKind::Updated, changed),
            event(EventKind::Removed, instance("a")),
            event(EventKind::Removed, instance("never there")),
        ];
        let second = first.with_events(&events, at(2));
        assert_eq!((ids(&first), ids(&second)), (vec!["a", "c"], vec!["b", "c"]));
        assert_eq!(second.instances[1].zone, "z");
        assert_eq!(second.position(), Some(at(2)));
    }

    #[test]
    fn pick_prefers_unprotected_up_instances_in_the_zone() {
        let down = Instance { state: InstanceState::Draining.into(), ..instance("down") };
        let zero_weight = Instance { weight: Some(0), ..instance("none") };
        let protected = Instance {
            protection: Some(Protection::default()),
            zone: "here".into(),
            ..instance("protected")
        };
        let far = Instance { zone: "there".into(), ..instance("far") };
        let near = Instance { zone: "here".into(), ..instance("near") };
        let position = Position { epoch: 1, revision: 1 };
        let view = |instances: &[&Instance]| {
            View::new(instances.iter().map(|instance| (*instance).clone()).collect(), position)
        };
        let pick = |instances: &[&Instance], zone| {
            view(instances).pick(zone).map(|instance| instance.instance_id.clone())
        };
        assert_eq!(pick(&[&down, &zero_weight], None), None);
        assert_eq!(pick(&[&down, &zero_weight, &protected], None).as_deref(), Some("protected"));
        for _ in 0..50 {
            assert_eq!(pick(&[&down, &protected, &far, &near], Some("here")).as_deref(), Some("near"));
            assert_eq!(pick(&[&down, &protected, &far], Some("here")).as_deref(), Some("far"));
        }
    }
}
