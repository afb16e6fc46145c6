//! The possible and impossible effects of a power loss.

use std::collections::BTreeSet;

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::Loss;
use super::content::PAGE;
use super::volume::{DirEntry, ROOT, Volume};

/// Enough to reach every outcome for a few pages.
const SEEDS: u64 = 300;

fn at(name: &str) -> DirEntry {
    (ROOT, name.into())
}

fn bytes(volume: &Volume, name: &str) -> Option<Vec<u8>> {
    let number = volume.find(&at(name)).ok()?;
    Some(volume.read(number, 0, 1 << 20).unwrap())
}

/// The distinct results of `inspect` after `prepare` and a random power loss.
fn outcomes<T: Ord>(prepare: impl Fn(&mut Volume), inspect: impl Fn(&Volume) -> T) -> BTreeSet<T> {
    let outcome = |seed| {
        let mut volume = Volume::new(1 << 20);
        prepare(&mut volume);
        volume.lose_power(Loss::Part, &mut StdRng::seed_from_u64(seed));
        inspect(&volume)
    };
    (0..SEEDS).map(outcome).collect()
}

/// A synced file with one page of ones.
fn ones(volume: &mut Volume) -> u64 {
    let file = volume.create(at("file"), false).unwrap();
    volume.write(file, 0, &[1; PAGE as usize]).unwrap();
    volume.sync(file, false);
    file
}

#[test]
fn synced_pages_survive_and_others_are_lost_in_any_order() {
    let prepare = |volume: &mut Volume| {
        let file = ones(volume);
        volume.write(file, PAGE, &[2; 2 * PAGE as usize]).unwrap();
    };
    let found = outcomes(prepare, |volume| {
        let bytes = bytes(volume, "file").unwrap();
        bytes
            .chunks(PAGE as usize)
            .map(|page| {
                assert!(page.iter().all(|byte| *byte == page[0]), "a page of new blocks is never torn");
                page[0]
            })
            .collect::<Vec<_>>()
    });
    let expected: [&[u8]; 7] = [&[1], &[1, 0], &[1, 2], &[1, 0, 0], &[1, 0, 2], &[1, 2, 0], &[1, 2, 2]];
    assert_eq!(found, expected.into_iter().map(<[u8]>::to_vec).collect());
}

#[test]
fn overwritten_page_may_be_torn() {
    let prepare = |volume: &mut Volume| {
        let file = ones(volume);
        volume.write(file, 0, &[2; PAGE as usize]).unwrap();
    };
    let found = outcomes(prepare, |volume| {
        let bytes = bytes(volume, "file").unwrap();
        (bytes[0], bytes[PAGE as usize - 1])
    });
    assert_eq!(found, [(1, 1), (1, 2), (2, 1), (2, 2)].into());
}

#[test]
fn directory_changes_survive_in_order() {
    let prepare = |volume: &mut Volume| {
        volume.create(at("a"), false).unwrap();
        volume.create(at("b"), false).unwrap();
        volume.rename(at("a"), at("c")).unwrap();
    };
    let names = |volume: &Volume| -> Vec<String> {
        volume.list(ROOT).into_iter().map(|(_, name)| name.to_string_lossy().into_owned()).collect()
    };
    let expected: [&[&str]; 4] = [&[], &["a"], &["a", "b"], &["c", "b"]];
    let expected = expected.into_iter().map(|names| names.iter().map(|name| (*name).to_owned()).collect());
    assert_eq!(outcomes(prepare, names), expected.collect());
}

#[test]
fn fsync_persists_a_rename_but_fdatasync_does_not() {
    let has_new_name = |sync: fn(&mut Volume, u64)| {
        let prepare = |volume: &mut Volume| {
            let file = ones(volume);
            volume.rename(at("file"), at("renamed")).unwrap();
            volume.write(file, 0, &[2]).unwrap();
            sync(volume, file);
        };
        outcomes(prepare, |volume| bytes(volume, "renamed").is_some())
    };
    assert_eq!(has_new_name(|volume, file| volume.sync(file, true)), [false, true].into());
    assert_eq!(has_new_name(|volume, file| volume.sync(file, false)), [true].into());
    assert_eq!(has_new_name(|volume, _| volume.sync(ROOT, false)), [true].into());
}

#[test]
fn lost_truncation_restores_the_old_file() {
    let prepare = |volume: &mut Volume| {
        let file = ones(volume);
        volume.resize(file, 0).unwrap();
        volume.write(file, 0, &[2; 10]).unwrap();
    };
    let found = outcomes(prepare, |volume| bytes(volume, "file").unwrap());
    assert_eq!(found, [vec![1; PAGE as usize], vec![], vec![0; 10], vec![2; 10]].into());
}

#[test]
fn sync_does_not_retry_the_pages_of_a_failed_sync() {
    let prepare = |volume: &mut Volume| {
        let file = ones(volume);
        volume.write(file, 0, &[2; PAGE as usize]).unwrap();
        volume.fail_sync(file);
        volume.sync(file, false);
    };
    assert_eq!(outcomes(prepare, |volume| bytes(volume, "file").unwrap()), [vec![1; PAGE as usize]].into());
}

#[test]
fn power_loss_reports_changed_files() {
    let changed = |loss| {
        let mut volume = Volume::new(1 << 20);
        let file = ones(&mut volume);
        assert!(volume.dirty().is_empty());
        volume.write(file, 0, &[2]).unwrap();
        assert_eq!(volume.dirty(), [file]);
        volume.lose_power(loss, &mut StdRng::seed_from_u64(0)) == [file]
    };
    assert!(changed(Loss::All) && !changed(Loss::Nothing));
}

#[test]
fn full_disk_allows_overwrites_but_not_growth() {
    let mut volume = Volume::new(PAGE);
    let file = ones(&mut volume);
    volume.write(file, 10, &[2; 10]).unwrap();
    assert_eq!(volume.write(file, PAGE, &[2]), Err(fuser::Errno::ENOSPC));
    assert_eq!(volume.grow(file, PAGE + 1), Err(fuser::Errno::ENOSPC));
    volume.resize(file, 10).unwrap();
    assert_eq!((volume.used(), volume.size(file)), (10, Ok(Some(10))));
}
