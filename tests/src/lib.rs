//! Harness for tests on real processes.
//!
//! A [`cluster::Cluster`] is a folder, a configuration and three `registry serve` processes on loopback
//! addresses of their own. They take turns ([`turn`]), so that the two cores of a small machine do not make
//! elections of it. Nothing here sleeps for luck: see [`wait`].

pub mod admin;
pub mod api;
pub mod backup;
pub mod binaries;
pub mod charts;
pub mod check;
pub mod cluster;
pub mod counts;
pub mod failover;
pub mod faulty_disk;
pub mod follow;
pub mod honest;
pub mod http2;
pub mod load;
pub mod node;
pub mod owners;
pub mod partition;
pub mod pki;
pub mod ports;
pub mod private_mount;
pub mod python;
pub mod repository;
pub mod s3;
pub mod small_disk;
pub mod storm;
pub mod timing;
pub mod trend;
pub mod turn;
pub mod wait;
pub mod wall_clock;
pub mod web;
pub mod workload;
