//! Checks of version ordering and read consistency.

use super::case::{Case, CheckResult, Violation, commit, delete, ensure, get, json, put, revision};
use crate::{Commit, Record, StoreError, Version};

/// A version is never reused, even after the key is deleted and recreated.
pub(super) async fn versions_never_repeat(case: &Case<'_>) -> CheckResult {
    let key = case.key("thing");
    let mut last = Version::ABSENT;
    let mut old_versions = Vec::new();
    for round in 0..5 {
        let created = case.put(&key, &format!("created {round}")).await?;
        check_increasing(&mut last, created)?;
        let updated = case.put(&key, &format!("updated {round}")).await?;
        check_increasing(&mut last, updated)?;
        let found = case.get(&key).await?.map(|record| record.version);
        ensure!(found == Some(updated), "written at {updated}, read at {found:?}");
        let deleted = case.write(vec![delete(&key)]).await?;
        check_increasing(&mut last, deleted)?;
        old_versions.extend([created, updated]);
    }
    let recreated = case.put(&key, "again").await?;
    check_increasing(&mut last, recreated)?;
    for old in old_versions {
        let result = commit(case.store.as_ref(), Commit::put(&key, json("stolen"), old)).await;
        ensure!(matches!(result, Err(StoreError::Conflict(_))), "version {old} still matches: {result:?}");
    }
    Ok(())
}

fn check_increasing(last: &mut Version, next: Version) -> CheckResult {
    ensure!(next > *last, "version {next} came after {last}");
    *last = next;
    Ok(())
}

/// An acknowledged write is visible on every connection.
pub(super) async fn reads_see_acknowledged_writes(case: &Case<'_>) -> CheckResult {
    let other = case.connect().await?;
    let key = case.key("thing");
    for round in 0..60 {
        let value = format!("round {round}");
        let version = case.put(&key, &value).await?;
        let expected = Some(Record { key: key.clone(), value: json(&value), version });
        for store in [&other, &case.store] {
            let revision = revision(store.as_ref(), &case.prefix).await?;
            ensure!(revision >= version, "acknowledged {version}, but the revision is {revision}");
            let found = get(store.as_ref(), &key, Version::ABSENT).await?;
            ensure!(found == expected, "acknowledged {expected:?}, read {found:?}");
            let found = get(store.as_ref(), &key, version).await?;
            ensure!(found == expected, "asked for at least {version} and read {found:?}");
            let page = super::case::scan_all(store.as_ref(), &case.prefix, 0).await?;
            ensure!(page.first() == expected.as_ref(), "acknowledged {expected:?}, scanned {page:?}");
        }
    }
    case.write(vec![delete(&key), put(&case.key("zz"), "other")]).await?;
    let record = get(other.as_ref(), &key, Version::ABSENT).await?;
    record.map_or(Ok(()), |found| Err(Violation::new(format!("deleted, but still read: {found:?}"))))
}
