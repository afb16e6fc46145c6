//! UpdateSettings: a compare-and-set on the settings version (P/S1).

use std::sync::Arc;

use crate::command::UpdateSettings;
use crate::reply::{Reason, Rejection, Reply};
use crate::settings::ClusterSettings;
use crate::state::State;

impl State {
    /// Lower history limits take effect at the next revision. Lower quotas apply only to growth.
    pub(super) fn update_settings(&mut self, command: &UpdateSettings) -> Result<Reply, Rejection> {
        let version = self.settings.version;
        if command.expected_version != version {
            return Err(Reason::SettingsChanged { version }.into());
        }
        let requested = command.settings.as_ref().map(|settings| ClusterSettings { version, ..*settings });
        match requested {
            Some(requested) if requested != *self.settings => {
                let version = version.saturating_add(1);
                self.settings = Arc::new(ClusterSettings { version, ..requested });
                Ok(Reply::SettingsUpdated { version })
            }
            _ => Ok(Reply::SettingsUpdated { version }),
        }
    }
}
