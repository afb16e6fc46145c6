//! Tests of the formats through the crate's public interface.

mod listing;
mod request;
