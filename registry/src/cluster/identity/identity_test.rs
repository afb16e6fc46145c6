use super::*;
use crate::process::environment::Environment;

fn open(path: &Path, node_id: &str) -> Result<DataDir, IdentityError> {
    let lock = DataDirLock::take(path)?;
    DataDir::open(path, lock, node_id, Environment::system().random.as_ref())
}

fn member(cluster: &str, raft_id: u64) -> MemberId {
    MemberId { cluster_id: cluster.to_owned(), raft_id }
}

#[test]
fn directory_keeps_its_disk_id_and_member_id() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("deep/data");
    let mut data_dir = open(&path, "a").unwrap();
    let disk_id = data_dir.identity().disk_id.clone();
    assert_eq!(data_dir.identity().member, None);
    data_dir.prepare(member("c", 2)).unwrap();
    data_dir.join().unwrap();
    drop(data_dir);
    let data_dir = open(&path, "a").unwrap();
    assert_eq!(data_dir.identity().disk_id, disk_id);
    assert_eq!(data_dir.identity().member, Some(member("c", 2)));
    assert!(data_dir.identity().joined);
}

#[test]
fn directories_have_distinct_disk_ids() {
    let dir = tempfile::tempdir().unwrap();
    let one = open(&dir.path().join("1"), "a").unwrap();
    let two = open(&dir.path().join("2"), "a").unwrap();
    assert_ne!(one.identity().disk_id, two.identity().disk_id);
}

#[test]
fn lock_is_exclusive_until_released() {
    let dir = tempfile::tempdir().unwrap();
    let first = open(dir.path(), "a").unwrap();
    let error = open(dir.path(), "a").unwrap_err().to_string();
    assert!(error.contains(&dir.path().display().to_string()), "{error}");
    assert!(error.contains(&format!("(pid {})", std::process::id())), "{error}");
    drop(first);
    open(dir.path(), "a").unwrap();
}

#[test]
fn directory_of_another_node_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path(), "a").unwrap());
    let error = open(dir.path(), "b").unwrap_err();
    assert!(matches!(error, IdentityError::OtherNode { .. }));
    assert!(!error.to_string().contains('\n'));
}

#[test]
fn member_id_can_change_until_joined() {
    let dir = tempfile::tempdir().unwrap();
    let mut data_dir = open(dir.path(), "a").unwrap();
    data_dir.prepare(member("one", 1)).unwrap();
    data_dir.prepare(member("two", 3)).unwrap();
    data_dir.join().unwrap();
    data_dir.prepare(member("two", 3)).unwrap();
    assert!(matches!(data_dir.prepare(member("two", 4)), Err(IdentityError::Taken { .. })));
    assert!(matches!(data_dir.prepare(member("one", 3)), Err(IdentityError::Taken { .. })));
}

#[test]
fn adopted_member_id_is_final() {
    let dir = tempfile::tempdir().unwrap();
    let mut data_dir = open(dir.path(), "a").unwrap();
    data_dir.prepare(member("abandoned", 1)).unwrap();
    data_dir.adopt(member("c", 4)).unwrap();
    data_dir.adopt(member("c", 4)).unwrap();
    assert!(data_dir.identity().admitted && !data_dir.identity().joined);
    assert!(matches!(data_dir.prepare(member("abandoned", 1)), Err(IdentityError::Taken { .. })));
    assert!(matches!(data_dir.adopt(member("c", 5)), Err(IdentityError::Taken { .. })));
    drop(data_dir);
    let data_dir = open(dir.path(), "a").unwrap();
    assert!(data_dir.identity().admitted, "the admitted flag survives a restart");
}

#[test]
fn removal_is_persisted_with_its_first_index() {
    let dir = tempfile::tempdir().unwrap();
    let mut data_dir = open(dir.path(), "a").unwrap();
    data_dir.adopt(member("c", 4)).unwrap();
    data_dir.join().unwrap();
    data_dir.remove(70).unwrap();
    data_dir.remove(80).unwrap();
    drop(data_dir);
    assert_eq!(open(dir.path(), "a").unwrap().identity().removed_at, Some(70));
}

/// Covers every disk state after a power loss during the replacement: the new file is empty, truncated at any
/// byte, complete but not renamed, or renamed.
#[test]
fn crash_while_writing_leaves_the_old_or_the_new_identity() {
    let dir = tempfile::tempdir().unwrap();
    let mut data_dir = open(dir.path(), "a").unwrap();
    let old = data_dir.identity().clone();
    data_dir.prepare(member("c", 2)).unwrap();
    drop(data_dir);
    let file = dir.path().join(IDENTITY_FILE);
    let new_text = fs::read(&file).unwrap();
    let new = read(&file).unwrap().unwrap();
    let old_text = serde_json::to_vec_pretty(&old).unwrap();

    for cut in 0..=new_text.len() {
        fs::write(&file, &old_text).unwrap();
        fs::write(dir.path().join(TEMPORARY_FILE), &new_text[..cut]).unwrap();
        assert_eq!(open(dir.path(), "a").unwrap().identity(), &old, "cut at {cut}");
    }
    fs::rename(dir.path().join(TEMPORARY_FILE), &file).unwrap();
    assert_eq!(open(dir.path(), "a").unwrap().identity(), &new);
}

#[test]
fn corrupt_identity_is_rejected_and_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path(), "a").unwrap());
    let file = dir.path().join(IDENTITY_FILE);
    let good = fs::read_to_string(&file).unwrap();
    let bad_joined = good.replace("\"joined\": false", "\"joined\": true");
    for text in ["", "{", "[]", &good.replace("\"format\": 1", "\"format\": 0"), &bad_joined] {
        fs::write(&file, text).unwrap();
        let error = open(dir.path(), "a").unwrap_err();
        assert!(matches!(error, IdentityError::Unreadable { .. }), "{text}: {error}");
        assert_eq!(fs::read_to_string(&file).unwrap(), text);
    }
}

#[test]
fn creation_error_names_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("file"), "x").unwrap();
    let path = dir.path().join("file/data");
    let error = open(&path, "a").unwrap_err().to_string();
    assert!(error.contains(&path.display().to_string()), "{error}");
}

#[tokio::test(start_paused = true)]
async fn acquire_waits_for_the_lock_until_the_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let held = DataDirLock::take(dir.path()).unwrap();
    assert!(matches!(DataDirLock::acquire(dir.path()).await, Err(IdentityError::Locked { .. })));
    tokio::spawn(async move {
        sleep(LOCK_TIMEOUT / 2).await;
        drop(held);
    });
    DataDirLock::acquire(dir.path()).await.unwrap();
}

#[test]
fn stored_feature_level_starts_at_one_and_never_decreases() {
    let dir = tempfile::tempdir().unwrap();
    let mut data_dir = open(dir.path(), "a").unwrap();
    assert_eq!(data_dir.identity().feature_level(), 1);
    data_dir.store_feature_level(FEATURE_LEVEL).unwrap();
    data_dir.store_feature_level(1).unwrap();
    data_dir.adopt(member("c", 4)).unwrap();
    drop(data_dir);
    assert_eq!(open(dir.path(), "a").unwrap().identity().feature_level(), FEATURE_LEVEL);
}

#[test]
fn newer_format_is_reported_before_unknown_fields() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join(IDENTITY_FILE);
    let text = serde_json::json!({ "added_later": true, "format": FEATURE_LEVEL + 1 }).to_string();
    fs::write(&file, &text).unwrap();
    let error = open(dir.path(), "a").unwrap_err().to_string();
    assert!(error.contains("newer release") && !error.contains("move the directory"), "{error}");
    assert_eq!(fs::read_to_string(&file).unwrap(), text);
}
