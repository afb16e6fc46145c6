//! Renders the messages of a watch.

use std::time::Duration;

use registry_proto::v1;

use super::human::{self, Round};
use super::style::Tone;
use super::text::clean;
use super::{Format, Rendering, message};
use crate::error::Error;

const NAME: &str = "registry.v1.WatchResponse";

/// Renders one message. The result is empty if the format omits it.
pub(crate) fn render(response: &v1::WatchResponse, rendering: Rendering) -> Result<String, Error> {
    match rendering.format {
        Format::Json => message::json_line(NAME, response),
        Format::Yaml => Ok(format!("---\n{}", message::yaml(NAME, response)?)),
        Format::Name => Ok(names(response)),
        Format::Table => Ok(lines(response, rendering, false)),
        Format::Wide => Ok(lines(response, rendering, true)),
    }
}

fn kind(response: &v1::WatchResponse) -> v1::WatchKind {
    v1::WatchKind::try_from(response.kind).unwrap_or(v1::WatchKind::Unspecified)
}

/// `NAMESPACE/SERVICE/INSTANCE`.
fn path(instance: &v1::Instance) -> String {
    clean(&format!("{}/{}/{}", instance.namespace, instance.service_name, instance.instance_id))
}

fn events(response: &v1::WatchResponse) -> impl Iterator<Item = (u64, &v1::InstanceEvent)> {
    response.changes.iter().flat_map(|change| change.events.iter().map(|event| (change.revision, event)))
}

/// The paths of the instances in a snapshot or in changes.
fn names(response: &v1::WatchResponse) -> String {
    let changed = events(response).filter_map(|(_, event)| event.instance.as_ref());
    super::text::lines(response.instances.iter().chain(changed).map(path))
}

fn lines(response: &v1::WatchResponse, rendering: Rendering, wide: bool) -> String {
    let revision = response.revision;
    let remark = |word: &str, text: String| format!("{word:<9} {text}\n");
    match kind(response) {
        v1::WatchKind::Snapshot => {
            response.instances.iter().map(|instance| present(instance, rendering, wide)).collect()
        }
        v1::WatchKind::Synced => {
            remark("SYNCED", format!("up to revision {revision}{}", age(response, wide)))
        }
        v1::WatchKind::Changes => {
            events(response).map(|(revision, event)| changed(revision, event, rendering, wide)).collect()
        }
        v1::WatchKind::Bookmark if wide => {
            remark("BOOKMARK", format!("no changes up to revision {revision}{}", age(response, wide)))
        }
        v1::WatchKind::Bookmark => String::new(),
        v1::WatchKind::Compacted => {
            let oldest = response.oldest_revision;
            remark(
                "COMPACTED",
                format!("changes before revision {oldest} were compacted; a new snapshot follows"),
            )
        }
        v1::WatchKind::EpochChanged => {
            remark("EPOCH", "the epoch changed; a new snapshot follows".to_owned())
        }
        v1::WatchKind::Resync => {
            remark("RESYNC", format!("the watcher fell behind; resuming at revision {revision}"))
        }
        v1::WatchKind::Closing => remark(
            "CLOSING",
            format!("the node is shutting down; resuming on another node at revision {revision}"),
        ),
        v1::WatchKind::Unspecified => String::new(),
    }
}

/// Nodes refresh the age of their data once a second, so a lower age is normal.
const NORMAL_AGE: Duration = Duration::from_secs(2);

/// Describes the age of the data if it is unusual, or always with `-o wide`.
fn age(response: &v1::WatchResponse, wide: bool) -> String {
    let Some(header) = &response.header else { return String::new() };
    let age = header.staleness.as_ref().map(human::std_duration);
    match (header.staleness_unknown, age) {
        (false, Some(age)) if wide || age >= NORMAL_AGE => {
            format!(", at most {} old", human::duration(age, Round::Fine))
        }
        (true, Some(age)) => format!(", no leader contact for {} or more", human::duration(age, Round::Fine)),
        (true, None) => ", of unknown age".to_owned(),
        (false, _) => String::new(),
    }
}

fn present(instance: &v1::Instance, rendering: Rendering, wide: bool) -> String {
    let word = rendering.style.tone(Tone::Plain, &format!("{:<9}", "PRESENT"));
    format!("{word} {}  {}\n", path(instance), summary(instance, rendering, wide))
}

fn changed(revision: u64, event: &v1::InstanceEvent, rendering: Rendering, wide: bool) -> String {
    let (word, tone) = human::event_kind(event.kind);
    let word = rendering.style.tone(tone, &format!("{word:<9}"));
    let instance = event.instance.clone().unwrap_or_default();
    let before = match &event.previous {
        Some(previous) if previous.state != instance.state => {
            format!("{} -> ", human::state(previous.state).0)
        }
        _ => String::new(),
    };
    let cause = human::cause(event.cause);
    let summary = summary(&instance, rendering, wide);
    format!("{word} {}  {before}{summary}  revision {revision}, {cause}\n", path(&instance))
}

/// The state and the other fields that matter to a client that sends requests.
fn summary(instance: &v1::Instance, rendering: Rendering, wide: bool) -> String {
    let (state, tone) = human::state(instance.state);
    let mut text = rendering.style.tone(tone, state);
    let weight = instance.weight.unwrap_or(100);
    if wide || weight != 100 {
        text.push_str(&format!(" weight={weight}"));
    }
    if instance.instance_id != crate::args::instance::instance_id(&instance.host, instance.port) {
        let address = crate::args::instance::instance_id(&instance.host, instance.port);
        text.push_str(&format!(" at={}", clean(&address)));
    }
    if wide {
        if !instance.zone.is_empty() {
            text.push_str(&format!(" zone={}", clean(&instance.zone)));
        }
        if !instance.tags.is_empty() {
            text.push_str(&format!(" tags={}", clean(&instance.tags.join(","))));
        }
        text.push_str(&format!(" incarnation={}", instance.incarnation));
    }
    if instance.operator_override.is_some() {
        text.push_str(" (override)");
    }
    if instance.protection.is_some() {
        text.push_str(" (protected)");
    }
    text
}
