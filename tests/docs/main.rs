//! Checks that the documentation matches the source tree and the binaries.

mod markdown;
mod references;
mod transcripts;
