//! Descriptions of backups. As in proto3 JSON, 64-bit integers are strings.

use indicatif::BinaryBytes;
use registry_backup::{Backup, Entry, Saved};
use serde_json::{Value, json};

use super::message::failed;
use super::table::Table;
use super::text::{clean, count, lines, yes_no};
use super::{Format, Rendering, human};
use crate::error::Error;

pub(crate) fn saved(saved: &Saved, rendering: Rendering) -> Result<String, Error> {
    let mut value = describe(&saved.backup);
    value["pruned"] = json!(saved.pruned);
    let deleted = lines(saved.pruned.iter().map(|location| format!("deleted {}", clean(location))));
    render(value, [&saved.backup.location], summary("saved", &saved.backup) + &deleted, rendering)
}

pub(crate) fn verified(backup: &Backup, rendering: Rendering) -> Result<String, Error> {
    render(describe(backup), [&backup.location], summary("verified", backup), rendering)
}

pub(crate) fn inspected(backup: &Backup, rendering: Rendering) -> Result<String, Error> {
    let manifest = &backup.manifest;
    let contents = [
        count(manifest.services, "service", "services"),
        count(manifest.instances, "instance", "instances"),
        count(manifest.leases, "lease", "leases"),
        count(manifest.overrides, "override", "overrides"),
        count(manifest.policies, "policy", "policies"),
        count(manifest.tokens, "token", "tokens"),
    ];
    let text = [
        format!("Location   {}", backup.location),
        format!("Created    {} on {}", time(manifest.created_at_unix_ms), manifest.node_id),
        format!(
            "Cluster    {}, epoch {}, revision {}",
            manifest.cluster_id, manifest.epoch, manifest.revision
        ),
        format!(
            "Version    {}, feature level {}, format {}",
            manifest.version, manifest.feature_level, backup.format
        ),
        format!("Contents   {}", contents.join(", ")),
        format!("Size       {}", size(backup.size_bytes)),
        format!("Encrypted  {}", yes_no(backup.encrypted)),
        format!("Checksum   {}", backup.checksum),
    ];
    render(describe(backup), [&backup.location], lines(text.map(|line| clean(&line))), rendering)
}

pub(crate) fn listed(entries: &[Entry], rendering: Rendering) -> Result<String, Error> {
    let mut table = Table::new(["CREATED", "CLUSTER", "REVISION", "SIZE", "ENCRYPTED", "LOCATION"]);
    let mut backups = Vec::new();
    for entry in entries {
        table.row(vec![
            time(entry.created_at_unix_ms).into(),
            entry.cluster_id.as_str().into(),
            entry.revision.to_string().into(),
            size(entry.size_bytes).into(),
            yes_no(entry.encrypted).into(),
            entry.location.as_str().into(),
        ]);
        backups.push(json!({
            "clusterId": entry.cluster_id,
            "createdAt": time(entry.created_at_unix_ms),
            "encrypted": entry.encrypted,
            "location": entry.location,
            "revision": entry.revision.to_string(),
            "sizeBytes": entry.size_bytes.to_string(),
        }));
    }
    let names = entries.iter().map(|entry| &entry.location);
    render(json!({ "backups": backups }), names, table.render(rendering.style), rendering)
}

pub(crate) fn size(bytes: u64) -> String {
    BinaryBytes(bytes).to_string()
}

fn time(unix_ms: u64) -> String {
    human::timestamp((unix_ms / 1000).cast_signed())
}

fn summary(verb: &str, backup: &Backup) -> String {
    format!(
        "{verb} {}: revision {}, {}, {}{}\n",
        clean(&backup.location),
        backup.manifest.revision,
        count(backup.manifest.instances, "instance", "instances"),
        size(backup.size_bytes),
        if backup.encrypted { ", encrypted" } else { "" }
    )
}

fn describe(backup: &Backup) -> Value {
    let manifest = &backup.manifest;
    json!({
        "location": backup.location,
        "createdAt": time(manifest.created_at_unix_ms),
        "nodeId": manifest.node_id,
        "clusterId": manifest.cluster_id,
        "epoch": manifest.epoch.to_string(),
        "revision": manifest.revision.to_string(),
        "version": manifest.version,
        "featureLevel": manifest.feature_level,
        "format": backup.format,
        "services": manifest.services.to_string(),
        "instances": manifest.instances.to_string(),
        "leases": manifest.leases.to_string(),
        "overrides": manifest.overrides.to_string(),
        "policies": manifest.policies.to_string(),
        "tokens": manifest.tokens.to_string(),
        "sizeBytes": backup.size_bytes.to_string(),
        "encrypted": backup.encrypted,
        "checksum": backup.checksum,
    })
}

fn render<'a>(
    mut value: Value,
    names: impl IntoIterator<Item = &'a String>,
    table: String,
    rendering: Rendering,
) -> Result<String, Error> {
    // The order must not depend on the features of serde_json.
    value.sort_all_objects();
    match rendering.format {
        Format::Json => Ok(format!("{value:#}\n")),
        Format::Yaml => serde_saphyr::to_string(&value).map_err(failed),
        Format::Name => Ok(lines(names.into_iter().map(|name| clean(name)))),
        Format::Table | Format::Wide => Ok(table),
    }
}
