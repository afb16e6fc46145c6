//! `settings get|set`

use registry_proto::internal as api;

use crate::admin::settings::{KEYS, Key};
use crate::output::Rendering;
use crate::output::table::{Cell, Table};
use crate::output::text::lines;
use crate::output::view::View;

/// All or selected settings. JSON and YAML always contain all of them.
pub(crate) struct SettingsView {
    pub(crate) response: api::GetSettingsResponse,
    /// The settings to show.
    pub(crate) keys: Vec<&'static Key>,
}

impl View for SettingsView {
    type Message = api::GetSettingsResponse;
    const NAME: &'static str = "registry.internal.v1.GetSettingsResponse";

    fn message(&self) -> &Self::Message {
        &self.response
    }

    fn table(&self, rendering: Rendering, wide: bool) -> String {
        let settings = self.response.settings.unwrap_or_default();
        let mut table = Table::new(["SETTING", "VALUE"].into_iter().chain(wide.then_some("MEANING")));
        for key in &self.keys {
            let row = [key.name.to_owned(), key.show(&settings)];
            table.row(row.iter().map(Cell::from).chain(wide.then(|| Cell::from(key.meaning))).collect());
        }
        table.render(rendering.style)
    }

    fn names(&self) -> Vec<String> {
        self.keys.iter().map(|key| key.name.to_owned()).collect()
    }

    fn remarks(&self, _: Rendering) -> Vec<String> {
        vec![format!("version {}", self.response.settings.as_ref().map_or(0, |settings| settings.version))]
    }
}

/// The result of `settings set`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct SettingsChange {
    /// The settings before the change.
    pub(crate) before: api::ClusterSettings,
    pub(crate) response: api::UpdateSettingsResponse,
}

impl SettingsChange {
    /// The name, old value and new value of each changed setting.
    fn changes(&self) -> Vec<[String; 3]> {
        let after = self.response.settings.unwrap_or_default();
        KEYS.iter()
            .map(|key| [key.name.to_owned(), key.show(&self.before), key.show(&after)])
            .filter(|[_, before, after]| before != after)
            .collect()
    }
}

impl View for SettingsChange {
    type Message = api::UpdateSettingsResponse;
    const NAME: &'static str = "registry.internal.v1.UpdateSettingsResponse";

    fn message(&self) -> &Self::Message {
        &self.response
    }

    fn table(&self, rendering: Rendering, _: bool) -> String {
        let changes = self.changes();
        if changes.is_empty() {
            return lines(["no settings changed"]);
        }
        let mut table = Table::new(["SETTING", "BEFORE", "AFTER"]);
        for change in changes {
            table.row(change.iter().map(Cell::from).collect());
        }
        table.render(rendering.style)
    }

    fn names(&self) -> Vec<String> {
        self.changes().into_iter().map(|[name, ..]| name).collect()
    }

    fn remarks(&self, _: Rendering) -> Vec<String> {
        vec![format!("version {}", self.response.settings.as_ref().map_or(0, |settings| settings.version))]
    }
}
