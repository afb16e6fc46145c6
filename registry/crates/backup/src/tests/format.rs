//! Compatibility and damage detection.

use registry_state::FEATURE_LEVEL;

use super::*;
use crate::format::FORMAT;

/// `REWRITE=1` adds the fixture of a new format. Existing fixtures never change.
#[test]
fn fixture_of_every_format_loads() {
    for format in 1..=FORMAT {
        let path = format!("{}/testdata/format-{format}.backup", env!("CARGO_MANIFEST_DIR"));
        if std::env::var_os("REWRITE").is_some() && !std::fs::exists(&path).unwrap() {
            std::fs::write(&path, chunks(&manifest()).concat()).unwrap();
        }
        let file = std::fs::read(path).unwrap();
        assert_eq!(load(&file).unwrap().state_hash(), state().for_backup().state_hash());
        let stored = Reader::new(&file[..]).unwrap().manifest().clone();
        assert_eq!(
            stored,
            Manifest { version: stored.version.clone(), policies: 1, tokens: 1, ..manifest() }
        );
    }
}

#[test]
fn every_truncation_and_changed_byte_is_detected() {
    let file = chunks(&manifest()).concat();
    load(&file).unwrap();
    for at in 0..file.len() {
        assert_eq!(load(&file[..at]).err(), Some(Error::Damaged("the file is truncated".into())));
        let mut changed = file.clone();
        changed[at] ^= 1 << (at % 8);
        let error = load(&changed).unwrap_err();
        let is_format_number = (8..12).contains(&at);
        assert!(matches!(error, Error::Damaged(_)) || is_format_number, "byte {at}: {error}");
    }
    assert!(matches!(load(&[&file[..], b"x"].concat()), Err(Error::Damaged(_))));
}

#[test]
fn newer_format_or_feature_level_is_rejected() {
    let mut file = chunks(&manifest()).concat();
    file[8] += 1;
    assert!(matches!(load(&file), Err(Error::TooNew(_))));
    let file = chunks(&Manifest { feature_level: FEATURE_LEVEL + 1, ..manifest() }).concat();
    assert!(matches!(load(&file), Err(Error::TooNew(_))));
}

#[test]
fn inconsistent_manifest_is_rejected() {
    for manifest in
        [Manifest { cluster_id: "../x".into(), ..manifest() }, Manifest { instances: 0, ..manifest() }]
    {
        assert!(matches!(load(&chunks(&manifest).concat()), Err(Error::Damaged(_))));
    }
}
