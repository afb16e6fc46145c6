//! Tests against third-party programs. `tests/interop/run` installs the programs and runs the tests.

mod clients;
mod console;
mod monitoring;
mod s3;
mod tls;
