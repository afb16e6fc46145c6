use super::*;
use crate::cluster::identity::{DataDirLock, MemberId, read};
use crate::process::environment::Environment;

fn open(path: &Path) -> DataDir {
    let lock = DataDirLock::take(path).unwrap();
    DataDir::open(path, lock, "a", Environment::system().random.as_ref()).unwrap()
}

/// Creates a member whose log and snapshot files have distinct contents.
fn member(path: &Path, raft_id: u64) -> DataDir {
    let mut data_dir = open(path);
    data_dir.adopt(MemberId { cluster_id: "c".into(), raft_id }).unwrap();
    data_dir.join().unwrap();
    for data in DATA_DIRECTORIES {
        fs::create_dir(path.join(data)).unwrap();
        fs::write(path.join(data).join("1"), format!("{data} of {raft_id}")).unwrap();
    }
    data_dir
}

fn reset_dir(data_dir: &mut DataDir) {
    data_dir.reset(Environment::system().random.as_ref(), &CrashPoint::default()).unwrap();
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

#[test]
fn reset_archives_the_data_and_creates_a_new_identity() {
    let dir = tempfile::tempdir().unwrap();
    let mut data_dir = member(dir.path(), 3);
    let before = data_dir.identity().clone();
    reset_dir(&mut data_dir);
    assert_ne!(data_dir.identity().disk_id, before.disk_id);
    assert_eq!((&data_dir.identity().member, data_dir.identity().joined), (&None, false));
    assert!(!crate::raft::has_data(dir.path()).unwrap());
    assert_eq!(text(&dir.path().join("lost-3/log/1")), "log of 3");
    assert_eq!(text(&dir.path().join("lost-3/snapshots/1")), "snapshots of 3");
    assert_eq!(read(&dir.path().join("lost-3").join(IDENTITY_FILE)).unwrap().unwrap(), before);
}

#[test]
fn only_the_newest_archive_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let mut data_dir = member(dir.path(), 3);
    reset_dir(&mut data_dir);
    drop(data_dir);
    let mut data_dir = member(dir.path(), 4);
    data_dir.remove(70).unwrap();
    reset_dir(&mut data_dir);
    assert!(!dir.path().join("lost-3").exists());
    assert_eq!(text(&dir.path().join("removed-4/log/1")), "log of 4");
}

#[test]
fn log_without_identity_is_archived_too() {
    let dir = tempfile::tempdir().unwrap();
    drop(member(dir.path(), 3));
    fs::remove_file(dir.path().join(IDENTITY_FILE)).unwrap();
    let mut data_dir = open(dir.path());
    reset_dir(&mut data_dir);
    assert_eq!(text(&dir.path().join("lost-unknown/log/1")), "log of 3");
    assert!(!crate::raft::has_data(dir.path()).unwrap());
}

/// The new identity is written last, so it is never paired with data that could not be moved.
#[test]
fn data_that_cannot_be_moved_keeps_its_identity() {
    for data in DATA_DIRECTORIES {
        let dir = tempfile::tempdir().unwrap();
        let mut data_dir = member(dir.path(), 3);
        let before = data_dir.identity().clone();
        fs::remove_dir_all(dir.path().join(data)).unwrap();
        fs::write(dir.path().join(data), "not a directory").unwrap();
        let failed = data_dir.reset(Environment::system().random.as_ref(), &CrashPoint::default());
        assert!(matches!(failed, Err(IdentityError::Io { .. })), "{data}: {failed:?}");
        assert_eq!(data_dir.identity(), &before, "{data}");
        assert_eq!(read(&dir.path().join(IDENTITY_FILE)).unwrap().unwrap(), before, "{data}");
    }
}

/// From every state that a crash can leave, repeating the reset gives the same result, and a new disk ID is
/// never paired with an old log.
#[test]
fn reset_can_be_repeated_after_a_crash_at_any_step() {
    for steps in 0..=5 {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = member(dir.path(), 3);
        let before = data_dir.identity().clone();
        drop(data_dir);
        let archive = dir.path().join("lost-3");
        let all: [&dyn Fn(); 5] = [
            &|| fs::create_dir(&archive).unwrap(),
            &|| fs::rename(dir.path().join("log"), archive.join("log")).unwrap(),
            // A restart between two attempts recreates the directory.
            &|| fs::create_dir(dir.path().join("log")).unwrap(),
            &|| fs::rename(dir.path().join("snapshots"), archive.join("snapshots")).unwrap(),
            &|| fs::hard_link(dir.path().join(IDENTITY_FILE), archive.join(IDENTITY_FILE)).unwrap(),
        ];
        all[..steps].iter().for_each(|step| step());
        let mut data_dir = open(dir.path());
        assert_eq!(data_dir.identity(), &before, "{steps} steps");
        reset_dir(&mut data_dir);
        assert!(!crate::raft::has_data(dir.path()).unwrap(), "{steps} steps");
        assert_eq!(text(&archive.join("log/1")), "log of 3", "{steps} steps");
        assert_eq!(text(&archive.join("snapshots/1")), "snapshots of 3", "{steps} steps");
        assert_eq!(read(&archive.join(IDENTITY_FILE)).unwrap().unwrap(), before, "{steps} steps");
    }
}
