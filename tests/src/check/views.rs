//! Final views (API/W3): applying the messages that a watcher received must yield the final state.

use std::collections::BTreeMap;

use registry_proto::v1::{self, EventKind};

use super::history::History;
use super::key::Key;
use super::stream::{self, Step};
use super::violation::Violation;
use super::watches::covers;

/// Compares each watcher's final view with `state`, which must be read after all watchers have caught up.
pub fn check(history: &History, state: &BTreeMap<Key, v1::Instance>) -> Vec<Violation> {
    let mut views: BTreeMap<&str, (&v1::WatchRequest, BTreeMap<Key, &v1::Instance>)> = BTreeMap::new();
    for watch in &history.watches {
        let (_, view) = views.entry(&watch.watcher).or_insert((&watch.request, BTreeMap::new()));
        for step in stream::read(watch).steps {
            match step {
                Step::Snapshot { instances, .. } => *view = instances,
                Step::Group { events, .. } => events.into_iter().for_each(|event| apply(view, event)),
                // The old view stays valid until a new snapshot replaces it.
                Step::Progress { .. } | Step::Restart { .. } => {}
            }
        }
    }
    let mut violations = Vec::new();
    for (watcher, (request, view)) in views {
        let expected = state.iter().filter(|(key, _)| covers(request, key));
        if !view.iter().map(|(key, instance)| (key, *instance)).eq(expected.clone()) {
            let expected: Vec<_> = expected.collect();
            violations
                .push(Violation::new("I6", format!("{watcher} ends with {view:?} instead of {expected:?}")));
        }
    }
    violations
}

fn apply<'a>(view: &mut BTreeMap<Key, &'a v1::Instance>, event: &'a v1::InstanceEvent) {
    let Some(instance) = &event.instance else { return };
    if event.kind() == EventKind::Removed {
        view.remove(&Key::of(instance));
    } else {
        view.insert(Key::of(instance), instance);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::example::{Example, assert_one, deregister, register};

    #[test]
    fn detects_watcher_that_missed_a_removal() {
        let mut run = Example::default();
        run.call(register("a", "1"));
        run.call(register("b", "1"));
        run.call(deregister("b", 0));
        let state = run.read().instances.into_iter().map(|instance| (Key::of(&instance), instance)).collect();
        let mut history = run.history(0);
        history.watches[1].watcher = "other".into();
        assert_eq!(check(&history, &state), []);
        history.watches[1].messages.pop();
        assert_one(&check(&history, &state), "I6", "other ends with");
    }
}
