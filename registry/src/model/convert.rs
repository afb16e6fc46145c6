//! Validation and conversion between API messages and state machine types.
//!
//! Validation reports all invalid fields at once (API/G2).

mod check;
mod filter;
mod health;
mod instance;
mod operator;
mod read;
mod register;
mod reply;
mod target;

pub use check::duration_ms;
pub use filter::Filter;
pub use health::{delete_check, put_check, report_check, set_maintenance};
pub use instance::{
    counts, duration, encode_instance, event, instance, operator_override, protection, timestamp_ms,
};
pub use operator::{clear_override, end_protection, set_override};
pub use read::{
    ChangesQuery, Consistency, DiscoverQuery, Freshness, ListQuery, OverridesQuery, Scope, WatchQuery, can_i,
    discover, list_changes, list_overrides, list_services, watch,
};
pub use register::{agent_register, batch_register, register};
pub use reply::{
    batch_response, cleared_response, deregister_response, drained, override_response,
    protection_ended_response, refusal, register_response, state_response,
};
pub use target::{Checked, deregister, drain, heartbeat, set_state};
