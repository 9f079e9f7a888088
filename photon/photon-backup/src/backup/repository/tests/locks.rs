//! Locks in restic's format, without the program.

use std::time::Duration;

use super::*;

fn write_lock(repository: &Repository, time: &str, exclusive: bool) -> String {
    let lock = json!({ "time": time, "exclusive": exclusive, "hostname": "laptop", "pid": 7 });
    let data = repository.cipher.encrypt_json(&lock).unwrap();
    let path = format!("locks/{}", id_of(&data).to_hex().as_str());
    repository.files.write(&path, &[data]).unwrap();
    path
}

fn names(repository: &Repository, dir: &str) -> Vec<String> {
    repository.files.list(dir).unwrap().into_iter().map(|(name, _)| format!("{dir}/{name}")).collect()
}

#[test]
fn foreign_lock_conflicts_whatever_its_time() {
    let (_dir, repository) = repository();
    let purposes = [Purpose::Read, Purpose::Verify, Purpose::Write, Purpose::Delete, Purpose::Prune];
    let admitted = || purposes.map(|purpose| repository.lock(purpose).is_ok());
    for time in ["1999-01-01T00:00:00Z", "2999-01-01T00:00:00Z"] {
        let shared = write_lock(&repository, time, false);
        assert_eq!(admitted(), [true, true, true, false, false]);
        repository.files.delete(&shared).unwrap();

        let exclusive = write_lock(&repository, time, true);
        assert_eq!(admitted(), [true, false, false, false, false]);
        repository.files.write(&exclusive, &["damaged".into()]).unwrap();
        assert_eq!(admitted(), [true, false, false, false, false]);
        repository.files.write(&exclusive, &[]).unwrap();
        assert_eq!(admitted(), [true; 5]);
    }
}

#[tokio::test]
async fn foreign_lock_is_removed_after_it_was_seen_for_30_minutes() {
    let (dir, repository) = repository();
    write_lock(&repository, "2999-01-01T00:00:00Z", true);
    assert!(repository.check(Share::NONE).await.unwrap_err().is::<InUse>());
    let note = dir.path().join(&names(&repository, lock::DIR)[0]);
    let first_s: i64 = fs::read_to_string(&note).unwrap().parse().unwrap();

    fs::write(&note, (first_s - 25 * 60).to_string()).unwrap();
    assert!(repository.prune().await.unwrap_err().is::<InUse>());
    fs::write(&note, (first_s - 30 * 60).to_string()).unwrap();
    repository.prune().await.unwrap();

    assert!(names(&repository, "locks").is_empty());
    assert!(!note.exists());
}

#[test]
fn lock_is_refreshed_unless_it_was_lost() {
    let (_dir, repository) = repository();
    let acquire = || Lock::acquire(&repository.files, Some(&repository.cipher), Purpose::Prune).unwrap();
    let lock = acquire();
    let first = names(&repository, "locks");
    lock.advance(Duration::from_secs(5 * 60));
    let second = names(&repository, "locks");
    assert!(second.len() == 1 && second != first);
    lock.ensure_held().unwrap();

    repository.files.delete(&second[0]).unwrap();
    lock.advance(Duration::from_secs(5 * 60));
    assert!(lock.ensure_held().is_err());
    drop(lock);

    let stalled = acquire();
    stalled.advance(Duration::from_secs(25 * 60));
    assert!(stalled.ensure_held().is_err());
}

#[tokio::test]
async fn lock_of_an_earlier_release_is_respected() {
    let (_dir, repository) = repository();
    let _earlier = Lock::acquire(&repository.files, None, Purpose::Write).unwrap();

    assert!(repository.prune().await.unwrap_err().is::<InUse>());
}
