//! Targets, atomic saves, encryption and retention.

use std::fs;
use std::io::Read;
use std::num::NonZeroUsize;
use std::path::Path;

use futures::stream;

use super::*;
use crate::store::{Store, Upload};
use crate::{SaveOptions, Saved, Target, list, save, verify};

fn target(path: &Path) -> Target {
    path.to_str().unwrap().parse().unwrap()
}

fn keep(count: usize) -> SaveOptions {
    SaveOptions { keep: NonZeroUsize::new(count), ..SaveOptions::default() }
}

fn on_day(day: u64) -> Manifest {
    Manifest { revision: day, created_at_unix_ms: day * 86_400_000, ..manifest() }
}

async fn store(manifest: Manifest, target: &Target, options: &SaveOptions) -> Result<Saved, Error> {
    save(stream::iter(chunks(&manifest).into_iter().map(Ok::<_, Error>)), target, options, drop).await
}

async fn revisions(target: &Target) -> Vec<u64> {
    list(target).await.unwrap().iter().map(|entry| entry.revision).collect()
}

#[test]
fn targets_are_parsed() {
    let name = |text: &str| text.parse::<Target>().unwrap().name().map(str::to_owned);
    assert_eq!([name("a/b"), name("a/b/"), name(".")], [Some("b".into()), None, None]);
    #[cfg(feature = "cloud")]
    assert_eq!([name("s3://a/b"), name("gs://a/b/"), name("az://a")], [Some("b".into()), None, None]);
    for text in ["", "ftp://host/file", "s3://", "s3:///key", "s3://user:secret@bucket/key"] {
        assert!(matches!(text.parse::<Target>(), Err(Error::Invalid(_))), "{text}");
    }
}

#[tokio::test]
async fn interrupted_save_keeps_the_previous_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = target(&directory.path().join("backup"));
    let good = store(on_day(1), &file, &keep(0)).await.unwrap().backup;
    let chunks = chunks(&on_day(2));
    for count in 0..chunks.len() {
        for end in [None, Some(Err("connection lost")), Some(Ok(Bytes::from_static(&[0; 36])))] {
            let input = stream::iter(chunks[..count].iter().cloned().map(Ok).chain(end));
            save(input, &file, &keep(0), drop).await.unwrap_err();
            assert_eq!(verify(&file, None, drop).await.unwrap(), good);
            assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
        }
    }
    assert!(matches!(store(on_day(2), &file, &keep(1)).await, Err(Error::Invalid(_))));
}

#[tokio::test]
async fn retention_deletes_only_older_backups_of_the_same_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let all = target(directory.path());
    let foreign = Manifest { cluster_id: uuid::Uuid::nil().to_string(), ..on_day(1) };
    let oldest = store(on_day(2), &all, &keep(0)).await.unwrap().backup.location;
    for manifest in [foreign, on_day(3), on_day(9)] {
        store(manifest, &all, &keep(0)).await.unwrap();
    }
    let (copy, abandoned) =
        (format!("{oldest}.keep"), oldest.replace("/registry-1970", "/.registry-1970") + ".x.partial");
    fs::write(&copy, "").unwrap();
    fs::write(&abandoned, "").unwrap();

    assert_eq!(store(on_day(4), &all, &keep(2)).await.unwrap().pruned, [oldest, abandoned]);
    assert_eq!(revisions(&all).await, [1, 3, 4, 9]);
    assert!(fs::exists(copy).unwrap());
    assert_eq!(verify(&all, None, drop).await.unwrap().manifest, on_day(9));
}

/// Loses the end of every file.
struct Truncating(Box<dyn Store>);

impl Store for Truncating {
    fn create(&self, name: &str) -> Result<Box<dyn Upload>, Error> {
        self.0.create(name)
    }

    fn open(&self, name: &str) -> Result<Box<dyn Read>, Error> {
        Ok(Box::new(self.0.open(name)?.take(100)))
    }

    fn list(&self) -> Result<Vec<(String, u64)>, Error> {
        self.0.list()
    }

    fn delete(&self, name: &str) -> Result<(), Error> {
        self.0.delete(name)
    }
}

#[tokio::test]
async fn failed_verification_prunes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let all = target(directory.path());
    store(on_day(1), &all, &keep(1)).await.unwrap();
    let (file, faulty) = (chunks(&on_day(2)).concat(), Truncating(all.store().unwrap()));
    let error = save::write(&file[..], &faulty, &all, &keep(1), drop).unwrap_err();
    assert!(error.to_string().contains("differs"), "{error}");
    assert_eq!(revisions(&all).await, [1]);
}

#[cfg(feature = "encryption")]
#[tokio::test]
#[allow(deprecated, reason = "age-keygen creates X25519 keys by default")]
async fn encrypted_backup_needs_its_key_except_for_retention() {
    use age::secrecy::ExposeSecret;

    let directory = tempfile::tempdir().unwrap();
    let all = target(directory.path());
    let [(right, recipient), (wrong, _)] = ["right", "wrong"].map(|name| {
        let (path, key) = (directory.path().join(name), age::x25519::Identity::generate());
        fs::write(&path, key.to_string().expose_secret()).unwrap();
        (path, key.to_public().to_string().parse().unwrap())
    });
    let options = SaveOptions { recipients: vec![recipient], ..keep(1) };
    store(on_day(1), &all, &options).await.unwrap();
    let saved = store(on_day(2), &all, &options).await.unwrap().backup;
    assert_eq!(revisions(&all).await, [2]);
    assert_eq!(verify(&all, Some(&right), drop).await.unwrap(), saved);
    for key in [None, Some(wrong.as_path()), Some(Path::new("missing"))] {
        assert!(matches!(verify(&all, key, drop).await, Err(Error::Key(_))));
    }
    let file = fs::read(&saved.location).unwrap();
    for length in [30, file.len() / 2, file.len() - 1] {
        fs::write(&saved.location, &file[..length]).unwrap();
        assert!(matches!(verify(&all, Some(&right), drop).await, Err(Error::Damaged(_))), "{length}");
    }
}
