//! The workload of checked runs, on real processes and in simulations: clients that make every kind of
//! [`Call`](crate::check::Call), and watchers that observe the changes.

pub mod clients;
mod crowd;
mod owner;
mod session;
pub mod watchers;
mod worker;
mod writer;

pub use clients::{Clients, Scale, TTL};
pub use watchers::Watchers;
