//! A backup, in parts and as a complete file.

use prost::Message;
use registry_backup::Manifest;

use super::Seed;
use crate::targets::{backup, chunks, state};

pub(super) fn files() -> Vec<Seed> {
    let state = state::load(state::records()).expect("the fixture loads").for_backup();
    let manifest = Manifest::new(&state, "node-1", 1);
    let chunk = |kind: u8, bytes: Vec<u8>| [vec![kind], bytes].concat();
    let records = state.records().map(|record| chunk(b'r', record));
    let parts = [chunk(b'm', manifest.encode_to_vec())].into_iter().chain(records);
    let file = chunk(b'f', backup::pack(&manifest, state.records().collect()));
    vec![("parts".into(), chunks::join(parts)), ("file".into(), chunks::join([file]))]
}
