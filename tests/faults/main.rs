//! Real processes under faults and load, verified by the checkers of `registry_tests::check`.
//!
//! All tests are ignored by default. Run them as root: `cargo test --workspace --test faults -- --ignored
//! --skip soak`.
//!
//! Except for `soak`, each test takes at most a minute. Variables extend it with more rounds, each on a new
//! cluster, and `tests/faults/campaign` repeats the tests that check a history. `FAULT_SEED` repeats the
//! order of faults and calls, as far as real processes allow.
//!
//! | Module | Scenario | Extend with |
//! |---|---|---|
//! | `mixed` | every kind of fault, on three nodes | `FAULT_SECONDS=3600` |
//! | `compaction` | a thousand watchers of a constantly compacted history | `WATCH_SECONDS=600` |
//! | `expiry` | twenty thousand owners and the leader fail together | |
//! | `churn` | members are added, removed and wiped | `CHURN_CHANGES=500` |
//! | `installs` | crashes during a snapshot install | |
//! | `power_loss` | power losses that discard unsynced data | `POWER_LOSSES=500` |
//! | `failing_disks` | failing, slow and full disks | |
//! | `fsync_spikes` | 200 ms fsyncs on all nodes at once | `SPIKE_SECONDS=120` |
//! | `floods`, `abuse` | clients that violate HTTP/2, or demand too many resources | |
//! | `soak` | steady load, under which no resource may grow | `SOAK_MINUTES=60` |

mod abuse;
mod churn;
mod compaction;
mod expiry;
mod failing_disks;
mod floods;
mod fsync_spikes;
mod installs;
mod machines;
mod mixed;
mod nemesis;
mod power_loss;
mod run;
mod soak;
mod watchers;
