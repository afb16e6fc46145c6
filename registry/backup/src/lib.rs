//! The backup file format and its storage targets.
