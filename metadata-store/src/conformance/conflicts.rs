//! Checks of failed compares.

use futures::future::join;

use super::case::{
    Case, CheckResult, Violation, commit, delete, ensure, json, next_item, next_revision, put, unconditional,
    watch,
};
use crate::{Commit, Compare, Conflict, Found, IdempotencyId, Record, StoreError, Version};

async fn expect_conflict(case: &Case<'_>, failing_commit: Commit) -> Result<Conflict, Violation> {
    match commit(case.store.as_ref(), failing_commit).await {
        Err(StoreError::Conflict(conflict)) => Ok(conflict),
        other => Err(Violation::new(format!("a failing compare returned {other:?}"))),
    }
}

/// The conflict lists exactly the failed compares, each with the current record.
pub(super) async fn conflict_reports_actual_records(case: &Case<'_>) -> CheckResult {
    let key1 = case.key("one");
    let key2 = case.key("two");
    let absent = case.key("absent");
    let version = case.write(vec![put(&key1, "first"), put(&key2, "second")]).await?;
    let record = |key: &str, value: &str| Some(Record { key: key.to_owned(), value: json(value), version });
    let create_conflict = expect_conflict(case, Commit::put(&key1, json("x"), Version::ABSENT)).await?;
    let found_existing =
        Found { key: key1.clone(), expected: Version::ABSENT, actual: record(&key1, "first") };
    ensure!(
        create_conflict.found == [found_existing.clone()],
        "found {found_existing:?}, reported {create_conflict:?}"
    );
    let wrong_version = Version(version.0 + 1_000_000);
    let update_conflict = expect_conflict(case, Commit::put(&absent, json("x"), wrong_version)).await?;
    let found_absent = Found { key: absent.clone(), expected: wrong_version, actual: None };
    ensure!(update_conflict.found == [found_absent.clone()], "found nothing, reported {update_conflict:?}");
    let compare = |key: &str, version| Compare { key: key.to_owned(), version };
    let batch = Commit {
        compares: vec![
            compare(&key1, Version::ABSENT),
            compare(&key2, version),
            compare(&absent, wrong_version),
        ],
        writes: vec![put(&absent, "x")],
        idempotency_id: Some(IdempotencyId::random()),
        ..Commit::default()
    };
    let batch_conflict = expect_conflict(case, batch).await?;
    ensure!(
        batch_conflict.found == [found_existing, found_absent],
        "two of three compares did not hold, reported {batch_conflict:?}"
    );
    Ok(())
}

/// A commit whose `nothing_under` prefix is not empty writes nothing and reports the first record.
pub(super) async fn non_empty_prefix_reports_first_record(case: &Case<'_>) -> CheckResult {
    let prefix = case.key("a/");
    let parent = case.key("parent");
    let adjacent_writes = ["a", "a0", "a.", "A/x"].map(|name| put(&case.key(name), "x"));
    case.write(adjacent_writes.into()).await?;
    let put_if_empty =
        |value| Commit { nothing_under: vec![prefix.clone()], ..unconditional(vec![put(&parent, value)]) };
    let version = commit(case.store.as_ref(), put_if_empty("first")).await?;
    let first = case.key("a/1");
    let second = case.key("a/2");
    let child_version = case.write(vec![put(&second, "x"), put(&first, "x")]).await?;
    let actual = Some(Record { key: first.clone(), value: json("x"), version: child_version });
    let expected = Found { key: first.clone(), expected: Version::ABSENT, actual };
    let prefix_conflict = expect_conflict(case, put_if_empty("second")).await?;
    ensure!(
        prefix_conflict.found == [expected.clone()],
        "{prefix} contains {expected:?}, reported {prefix_conflict:?}"
    );
    let found = case.get(&parent).await?.map(|record| record.version);
    ensure!(found == Some(version), "a refused commit wrote {parent} at {found:?}");
    case.write(vec![delete(&first), delete(&second)]).await?;
    commit(case.store.as_ref(), put_if_empty("third")).await?;
    Ok(())
}

/// If deleting a childless parent races with creating a child, exactly one of the commits succeeds.
pub(super) async fn parent_is_not_deleted_while_a_child_is_created(case: &Case<'_>) -> CheckResult {
    for round in 0..20 {
        let parent = case.key(&format!("{round}"));
        let child = case.key(&format!("{round}/child"));
        let version = case.put(&parent, "x").await?;
        let compares = vec![Compare { key: parent.clone(), version }];
        let create = Commit { compares, ..unconditional(vec![put(&child, "x")]) };
        let nothing_under = vec![format!("{parent}/")];
        let delete = Commit { nothing_under, ..Commit::delete(&parent, version) };
        let other = case.connect().await?;
        let (created, deleted) =
            join(commit(case.store.as_ref(), create), commit(other.as_ref(), delete)).await;
        let has_one_winner = matches!((&created, &deleted), (Ok(_), Err(_)) | (Err(_), Ok(_)));
        ensure!(has_one_winner, "created {created:?}, and its parent deleted {deleted:?}");
    }
    Ok(())
}

/// Also covers updates, and deletes of absent keys.
pub(super) async fn delete_of_a_wrong_version_changes_nothing(case: &Case<'_>) -> CheckResult {
    let key = case.key("thing");
    let old = case.put(&key, "old").await?;
    let version = case.put(&key, "new").await?;
    let before = case.get(&key).await?;
    for wrong_version in [old, Version::ABSENT, Version(version.0 + 1)] {
        expect_conflict(case, Commit::delete(&key, wrong_version)).await?;
        expect_conflict(case, Commit::put(&key, json("stolen"), wrong_version)).await?;
        let after = case.get(&key).await?;
        ensure!(
            before == after,
            "a refused write of version {wrong_version} changed {before:?} to {after:?}"
        );
    }
    expect_conflict(case, Commit::delete(&case.key("absent"), version)).await?;
    commit(case.store.as_ref(), Commit::delete(&key, version)).await?;
    let remaining = case.scan_all().await?;
    ensure!(remaining.is_empty(), "deleted at the right version, but found {remaining:?}");
    Ok(())
}

/// Deleting an absent key succeeds and creates no revision.
pub(super) async fn deleting_absent_key_emits_no_event(case: &Case<'_>) -> CheckResult {
    let key = case.key("thing");
    let absent = case.key("absent");
    let first = case.put(&key, "first").await?;
    let mut events = watch(case.store.as_ref(), &case.prefix, first).await?;
    case.write(vec![delete(&absent)]).await?;
    let second = case.write(vec![delete(&absent), put(&key, "second")]).await?;
    let revisions = [next_revision(&mut events).await?, next_revision(&mut events).await?];
    let versions = [revisions[0].version, revisions[1].version];
    ensure!(versions == [first, second], "written at {first} and {second}, watched at {versions:?}");
    ensure!(revisions[1].events.len() == 1, "one record changed, watched {:?}", revisions[1].events);
    let third = case.put(&key, "third").await?;
    let last = next_item(&mut events).await?;
    let is_third = matches!(&last, Some(Ok(revision)) if revision.version == third);
    ensure!(is_third, "written at {third}, watched {last:?}");
    Ok(())
}
