//! Released names of renamed methods. Renamed types and constants keep an alias in their own module.

use std::time::Duration;

use registry_state::GuardSettings;

use crate::api::grpc::admin::BootstrapRequest;
use crate::config::ValidConfig;
use crate::lease::guard::Census;
use crate::lease::table::Table;
use crate::lease::wheel::Wheel;
use crate::service::admission::{Admission, Class};
use crate::watch::Subscription;

impl BootstrapRequest {
    #[doc(hidden)]
    #[deprecated(note = "use `submit`")]
    pub fn give(&self, cluster_id: &str) {
        self.submit(cluster_id);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `is_requested`")]
    pub fn is_given(&self) -> bool {
        self.is_requested()
    }
}

impl ValidConfig {
    #[doc(hidden)]
    #[deprecated(note = "use `bootstraps`")]
    pub fn founds(&self) -> bool {
        self.bootstraps()
    }
}

impl Census {
    #[doc(hidden)]
    #[deprecated(note = "use `meets_threshold`")]
    pub fn is_mass(&self, guard: &GuardSettings) -> bool {
        self.meets_threshold(guard)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `allows_rearming`")]
    pub fn is_calm(&self) -> bool {
        self.allows_rearming()
    }
}

impl Table {
    #[doc(hidden)]
    #[deprecated(note = "use `set_releasing`")]
    pub fn let_go(&mut self, releasing: bool) {
        self.set_releasing(releasing);
    }
}

impl Wheel {
    #[doc(hidden)]
    #[deprecated(note = "use `schedule`")]
    pub fn file(&mut self, id: u64, deadline: Duration) -> u64 {
        self.schedule(id, deadline)
    }
}

impl Admission {
    #[doc(hidden)]
    #[deprecated(note = "use `in_flight`")]
    pub fn under_way(&self) -> impl Iterator<Item = (Class, usize)> + '_ {
        self.in_flight()
    }
}

impl Subscription {
    #[doc(hidden)]
    #[deprecated(note = "use `mark_new`")]
    pub fn begins_anew(&self) {
        self.mark_new();
    }
}
