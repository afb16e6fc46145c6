//! Real processes under faults and load, judged by the checkers of `registry_tests::check`.
//!
//! All are ignored by default: `cargo test --workspace --test faults -- --ignored --skip soak`, as root.
//!
//! Except for `soak`, each test takes a minute at most; variables make it longer, in rounds with a new cluster each, and
//! `tests/faults/campaign` runs those that judge a history for as long as wanted. `FAULT_SEED` repeats the order of faults and
//! calls of a run, as far as real processes repeat anything.
//!
//! | Module | | Longer by |
//! |---|---|---|
//! | `promises` | every kind of fault against three nodes | `FAULT_SECONDS=3600` |
//! | `compaction` | a thousand watchers of a history that is gone as soon as it is written | `WATCH_SECONDS=600` |
//! | `expiry` | twenty thousand owners that die at once, and the leader with them | |
//! | `churn` | members that come, go and lose their disks | `CHURN_CHANGES=500` |
//! | `installs` | deaths while a snapshot is installed | |
//! | `power_loss` | machines that lose power, and what was not synced | `POWER_LOSSES=500` |
//! | `failing_disks` | disks that fail, are slow or full | |
//! | `fsync_spikes` | 200 ms fsyncs on all nodes at once | `SPIKE_SECONDS=120` |
//! | `floods`, `abuse` | callers that break the rules of HTTP/2, or keep them and ask for too much | |
//! | `soak` | nothing but load, and nothing may grow | `SOAK_MINUTES=60` |

mod abuse;
mod churn;
mod compaction;
mod crowd;
mod expiry;
mod failing_disks;
mod floods;
mod fsync_spikes;
mod installs;
mod machines;
mod nemesis;
mod power_loss;
mod promises;
mod run;
mod soak;
