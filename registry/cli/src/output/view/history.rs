//! The recent changes of a service.

use registry_proto::v1;

use super::{View, staleness};
use crate::args::instance::instance_id;
use crate::output::table::{Cell, Table};
use crate::output::text::clean;
use crate::output::{Rendering, human};

impl View for v1::ListChangesResponse {
    type Message = Self;
    const NAME: &'static str = "registry.v1.ListChangesResponse";

    fn message(&self) -> &Self {
        self
    }

    fn table(&self, rendering: Rendering, wide: bool) -> String {
        let head =
            ["REVISION", "CHANGE", "INSTANCE", "STATE", "CAUSE", "ADDRESS", "INCARNATION", "OVERRIDDEN-BY"];
        let columns = if wide { head.len() } else { 5 };
        let mut table = Table::new(head.into_iter().take(columns).chain(["TIME", "DETAIL"]));
        for change in &self.changes {
            let Some(event @ v1::InstanceEvent { instance: Some(instance), .. }) = &change.event else {
                continue;
            };
            let (kind, kind_tone) = human::event_kind(event.kind);
            let (state, tone) = human::state(instance.state);
            let state = match event.previous.as_ref().filter(|previous| previous.state != instance.state) {
                Some(previous) => format!("{} -> {state}", human::state(previous.state).0),
                None => state.to_owned(),
            };
            let mut row = vec![
                change.revision.to_string().into(),
                Cell::toned(kind, kind_tone),
                instance.instance_id.as_str().into(),
                Cell::toned(state, tone),
                human::cause(event.cause).into(),
                instance_id(&instance.host, instance.port).into(),
                instance.incarnation.to_string().into(),
                instance.operator_override.as_ref().map_or("", |set| &set.actor).into(),
            ];
            row.truncate(columns);
            row.push(change.time.map(|time| human::timestamp(time.seconds)).unwrap_or_default().into());
            row.push(super::check::problems(instance).join("; ").into());
            table.row(row);
        }
        table.render(rendering.style)
    }

    fn names(&self) -> Vec<String> {
        let events = self.changes.iter().flat_map(|change| &change.event);
        events.flat_map(|event| &event.instance).map(|instance| clean(&instance.instance_id)).collect()
    }

    fn remarks(&self, _: Rendering) -> Vec<String> {
        let omitted = if self.truncated {
            Some("older changes were omitted; increase --limit, or select an instance with --id".to_owned())
        } else {
            (self.oldest_revision > 0)
                .then(|| format!("the history starts after revision {}", self.oldest_revision))
        };
        omitted.into_iter().chain(staleness(self.header.as_ref())).collect()
    }
}
