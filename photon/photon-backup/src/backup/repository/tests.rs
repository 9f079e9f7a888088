//! Tests of repositories in a directory.

pub(super) mod faults;
mod locks;
mod restic;
mod upkeep;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use futures::{StreamExt as _, stream};
use rustic_core::repofile::KeyFile;
use serde_json::json;
use tempfile::TempDir;

use super::*;

const MIB: usize = 1 << 20;

/// Creates a repository without the cost of a passphrase.
fn repository() -> (TempDir, Repository) {
    let dir = TempDir::new().unwrap();
    let credentials = Credentials::Masterkey(MasterKey::new());
    let repository = Repository::initialize(Files::Local(dir.path().to_owned()), &credentials).unwrap();
    (dir, repository)
}

fn noise(seed: u64, size: usize) -> Bytes {
    let mut state = seed + 1;
    let mut data = Vec::new();
    while data.len() < size {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        data.extend_from_slice(&state.to_le_bytes());
    }
    data.into()
}

fn label(name: &str) -> Label {
    Label { name: name.to_owned(), ..Label::default() }
}

fn content(data: &'static str) -> Content {
    stream::iter([Ok(Bytes::from(data))]).boxed()
}

fn unreadable() -> Content {
    stream::iter([Err(anyhow!("bad disk"))]).boxed()
}

async fn back_up(repository: &Repository, name: &str, files: &[(&str, &Bytes)]) -> Snapshot {
    let mut writer = repository.begin(label(name)).await.unwrap();
    for (path, data) in files {
        writer.add_bytes(path, Bytes::clone(data)).await.unwrap();
    }
    writer.finish(true).await.unwrap()
}

/// Returns the files of one kind, the largest last.
fn stored(dir: &TempDir, kind: FileType) -> Vec<PathBuf> {
    let mut files = Files::Local(dir.path().to_owned()).list(kind.dirname()).unwrap();
    files.sort_by_key(|(_, size)| *size);
    files.iter().map(|(name, _)| dir.path().join(path_of(kind, &name.parse().unwrap()))).collect()
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut data = fs::read(path).unwrap();
    change(&mut data);
    fs::write(path, data).unwrap();
}

fn flip_bit(path: &Path) {
    edit(path, |data| data[40] ^= 1);
}

/// Adds a key that opens without the usual cost of scrypt.
fn add_cheap_key(repository: &Repository, passphrase: &str) -> Id {
    let mut file = KeyFile {
        hostname: None,
        username: None,
        created: None,
        kdf: "scrypt".to_owned(),
        n: 16,
        r: 1,
        p: 1,
        data: Vec::new(),
        salt: vec![7; 64],
    };
    let parts: [Vec<u8>; 3] = file.kdf_key(&passphrase).unwrap().to_keys().into();
    let cipher = Cipher::new(parts.concat().try_into().unwrap(), false);
    file.data = cipher.encrypt_json(repository.key.as_ref()).unwrap().to_vec();
    let data = serde_json::to_vec(&file).unwrap();
    let id = id_of(&data);
    repository.files.write(&path_of(FileType::Key, &id), &[data.into()]).unwrap();
    id
}

async fn damaged_paths(repository: &Repository) -> Vec<String> {
    let damage = repository.verify(&repository.snapshots().await.unwrap()).await.unwrap();
    damage.iter().map(|damage| format!("{}:{}", damage.backup, damage.path)).collect()
}

#[tokio::test]
async fn only_files_with_a_new_version_are_read() {
    let (_dir, repository) = repository();
    let mut writer = repository.begin(Label { created_unix_ms: 9_000, ..label("first, é") }).await.unwrap();
    for (path, version) in [("a/changed", Some("1")), ("a/same", Some("1")), ("a.plain", None)] {
        writer.add(path, 3, version, content("old")).await.unwrap();
    }
    writer.finish(true).await.unwrap();

    let mut writer = repository.begin(label("second")).await.unwrap();
    let entry = writer.parent().unwrap().entry("a/same").await.unwrap().unwrap();
    assert_eq!(entry.version.as_deref(), Some("1"));
    writer.add("a/changed", 3, Some("2"), content("new")).await.unwrap();
    assert_eq!(writer.flush().await.unwrap(), []);
    writer.add("a/same", 3, Some("1"), unreadable()).await.unwrap();
    writer.add("a.plain", 3, None, content("new")).await.unwrap();
    let reader = repository.read(&writer.finish(true).await.unwrap()).await.unwrap();

    for (path, expected) in [("a/changed", "new"), ("a/same", "old"), ("a.plain", "new")] {
        assert_eq!(reader.bytes(path).await.unwrap(), expected);
    }
    let names: Vec<_> =
        repository.snapshots().await.unwrap().into_iter().map(|found| found.label.name).collect();
    assert_eq!(names, ["first, é", "second"]);
}

#[tokio::test]
async fn unreadable_files_are_reported_and_never_skipped_silently() {
    let (_dir, repository) = repository();
    let mut writer = repository.begin(label("silent")).await.unwrap();
    writer.add("a", 3, None, unreadable()).await.unwrap();
    assert_eq!(writer.finish(true).await.unwrap_err().to_string(), "cannot back up a: bad disk");
    assert!(repository.snapshots().await.unwrap().is_empty());

    let mut writer = repository.begin(label("reported")).await.unwrap();
    for (path, size) in [("long", 2), ("right", 3), ("short", 4)] {
        writer.add(path, size, None, content("abc")).await.unwrap();
    }
    for path in ["before", "short", "short/below", "z/../a", "z//a", "z z"] {
        assert!(writer.add_bytes(path, Bytes::new()).await.is_err(), "{path}");
    }
    assert_eq!(writer.flush().await.unwrap().len(), 2);
    let reader = repository.read(&writer.finish(false).await.unwrap()).await.unwrap();
    let names: Vec<_> = reader.list("").await.unwrap().into_iter().map(|entry| entry.name).collect();
    assert_eq!(names, ["right"]);
}

#[tokio::test]
async fn damage_is_named_and_the_next_backup_heals_it() {
    let truncate = |path: &Path| fs::write(path, [0; 50]).unwrap();
    let remove = |path: &Path| fs::remove_file(path).unwrap();
    for (harm, needs_repair) in [(flip_bit as fn(&Path), true), (truncate, false), (remove, false)] {
        let (dir, repository) = repository();
        let files = [("a/small", &noise(1, 64)), ("b/large", &noise(2, 50_000))];
        back_up(&repository, "first", &files[..1]).await;
        back_up(&repository, "second", &files).await;
        harm(stored(&dir, FileType::Pack).last().unwrap());

        assert_eq!(damaged_paths(&repository).await, ["second:b/large"]);
        if needs_repair {
            assert_eq!(repository.repair().await.unwrap(), 1);
        }
        assert!(repository.prune().await.is_err());
        back_up(&repository, "third", &files).await;
        assert!(damaged_paths(&repository).await.is_empty());
    }
}

#[tokio::test]
async fn backup_does_not_refer_to_lost_directories_of_its_parent() {
    let (dir, repository) = repository();
    let files = [("a/same", &noise(1, 50_000)), ("b", &noise(2, 64))];
    back_up(&repository, "first", &files[..1]).await;
    let directories = stored(&dir, FileType::Pack).remove(0);
    back_up(&repository, "second", &files).await;
    fs::remove_file(directories).unwrap();

    back_up(&repository, "third", &files).await;

    assert_eq!(damaged_paths(&repository).await, ["first:"]);
}

#[tokio::test]
async fn damaged_index_or_snapshot_leaves_other_backups_readable() {
    let (dir, repository) = repository();
    let data = noise(1, 1_000);
    let first = back_up(&repository, "first", &[("file", &data)]).await;
    let second = back_up(&repository, "second", &[("file", &data)]).await;
    let index = stored(&dir, FileType::Index);
    flip_bit(&index[0]);
    flip_bit(&dir.path().join("snapshots").join(&second.id));

    assert_eq!(repository.read(&first).await.unwrap().bytes("file").await.unwrap(), data);
    assert_eq!(damaged_paths(&repository).await, [format!("{}:snapshots/{}", &second.id[..8], second.id)]);
    assert_eq!(stored(&dir, FileType::Index), index);
    assert!(repository.prune().await.is_err());
}

#[tokio::test]
async fn prune_frees_only_unused_data_and_respects_readers() {
    let (dir, repository) = repository();
    let files = [("kept", &noise(1, 1_000)), ("old", &noise(2, MIB))];
    let first = back_up(&repository, "first", &files).await;
    let second = back_up(&repository, "second", &files[..1]).await;
    repository.delete(&[first]).await.unwrap();
    let reader = repository.read(&second).await.unwrap();
    assert!(repository.prune().await.unwrap_err().to_string().contains("in use"));
    drop(reader);

    repository.prune().await.unwrap();

    assert!(stored(&dir, FileType::Pack).iter().all(|pack| fs::metadata(pack).unwrap().len() < 2_000));
    assert!(damaged_paths(&repository).await.is_empty());
}

#[tokio::test]
async fn writer_needs_the_lock_and_breaks_a_stale_one() {
    let (dir, repository) = repository();
    let locks = dir.path().join(lock::DIR);
    fs::write(locks.join("lost-host.write"), "").unwrap();
    let mut writer = repository.begin(label("slow")).await.unwrap();
    writer.add_bytes("file", noise(1, 64)).await.unwrap();
    assert!(repository.begin(label("rival")).await.err().unwrap().to_string().contains("in use"));

    fs::rename(&locks, dir.path().join("broken")).unwrap();

    assert!(writer.finish(true).await.unwrap_err().to_string().contains("was lost"));
    assert!(repository.snapshots().await.unwrap().is_empty());
}

#[tokio::test]
async fn repository_that_lost_its_config_is_not_replaced() {
    let (dir, repository) = repository();
    back_up(&repository, "first", &[("file", &noise(1, 64))]).await;
    fs::remove_file(dir.path().join("config")).unwrap();

    let error = Repository::create(&Location::Local(dir.path().to_owned()), b"passphrase").await.unwrap_err();

    assert!(format!("{error:#}").contains("`config` is missing"), "{error:#}");
}

#[tokio::test]
async fn key_change_removes_only_the_old_key_after_the_new_one_exists() {
    let (dir, repository) = repository();
    add_cheap_key(&repository, "old");
    let other = add_cheap_key(&repository, "other");
    let change = repository.plan_key_change("old", "new").await.unwrap();
    assert!(repository.remove_keys(change.old.clone(), change.new).await.is_err());

    repository.add_key(&change).await.unwrap();
    repository.remove_keys(change.old, change.new).await.unwrap();

    let expected = [other, change.new].map(|id| dir.path().join(path_of(FileType::Key, &id)));
    assert_eq!(stored(&dir, FileType::Key), expected);
}

#[test]
fn schedule_of_a_copy_is_hidden_from_earlier_releases() {
    for writer in [None, Some("copy".to_owned())] {
        let label = Label { writer, schedule: Some("nightly".to_owned()), ..label("backup") };
        let mut file = SnapshotFile::default();
        label.apply(&mut file, 1).unwrap();

        assert_eq!(file.tags.iter().any(|tag| tag == "schedule=nightly"), label.writer.is_none());
        assert_eq!(Snapshot::parse(Id::default(), &file).unwrap().unwrap().label, label);
    }
}

#[test]
fn any_text_becomes_one_path_component() {
    for text in ["", ".", "..", "%", "%2E", "a/b", "é \0\n,="] {
        let component = escape(text);
        assert!(writer::is_valid_name(&component), "{component}");
        assert_eq!(unescape(&component), text);
    }
}

#[tokio::test]
#[ignore = "needs restic"]
async fn restic_checks_and_reads_a_backup() {
    let dir = TempDir::new().unwrap();
    let location = Location::Local(dir.path().join("new"));
    let repository = Repository::create(&location, "pass phrasé".as_bytes()).await.unwrap();
    let data = noise(1, MIB);
    let mut writer = repository.begin(label("first")).await.unwrap();
    writer.add_bytes("a/b/data", data.clone()).await.unwrap();
    writer.add("empty", 0, Some("1"), content("")).await.unwrap();
    writer.finish(true).await.unwrap();
    let restic = |arguments: &[&str]| {
        let mut command = Command::new("restic");
        command.args(["--no-cache", "--repo", &location.to_string()]).args(arguments);
        let output = command.env("RESTIC_PASSWORD", "pass phrasé").output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    };

    restic(&["check", "--read-data"]);
    assert!(restic(&["dump", "latest", "/a/b/data"]) == data);
    let error = Repository::open(&location, b"another").await.unwrap_err();
    assert!(error.to_string().starts_with("wrong passphrase"), "{error}");
}
