//! Auto traits that these types were released with. `parking_lot`'s locks lack them because they do not poison,
//! but the types have always ignored poisoning.

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::api::connection_slots::{ConnectionSlot, ConnectionSlots};
use crate::cluster::state::{IdentityStore, StoppingPeers};
use crate::metrics::security::OpenViolation;
use crate::process::memory::MemoryLimit;
use crate::raft::peers::Hints;
use crate::service::pending::Pending;

impl RefUnwindSafe for ConnectionSlot {}
impl RefUnwindSafe for ConnectionSlots {}
impl RefUnwindSafe for Hints {}
impl RefUnwindSafe for IdentityStore {}
impl RefUnwindSafe for MemoryLimit {}
impl RefUnwindSafe for OpenViolation {}
impl RefUnwindSafe for Pending {}
impl RefUnwindSafe for StoppingPeers {}
impl UnwindSafe for ConnectionSlot {}
impl UnwindSafe for ConnectionSlots {}
impl UnwindSafe for Hints {}
impl UnwindSafe for OpenViolation {}
impl UnwindSafe for Pending {}
