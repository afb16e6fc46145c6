use super::*;

#[test]
fn rotation_keeps_one_old_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.log");
    let mut file = RotatingFile::open(path.clone(), 10).unwrap();
    for line in ["first line\n", "second line\n", "third\n"] {
        file.write_all(line.as_bytes()).unwrap();
    }
    let old = dir.path().join("node.log.1");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "third\n");
    assert_eq!(std::fs::read_to_string(&old).unwrap(), "second line\n");
    drop(file);
    // A restarted process appends to the existing file.
    RotatingFile::open(path.clone(), 10).unwrap().write_all(b"more\n").unwrap();
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "third\nmore\n");
}

#[test]
fn invalid_filter_is_quoted_in_the_error() {
    let error = init(LogFormat::Text, "info,=[", None).unwrap_err();
    assert!(error.contains("REGISTRY_LOG = info,=["), "{error}");
}
