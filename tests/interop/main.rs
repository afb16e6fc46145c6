//! Tests against third-party programs. `tests/interop/run` installs the programs and runs the tests.

mod s3;
mod tls;
