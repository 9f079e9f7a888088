//! Rollbacks, and the commit-time checks of append-only keys.

use super::*;
use crate::{
    objects::{Actor, Rollback},
    s3::Identity,
    test_cluster::wait_for,
};

/// Returns a time after all earlier writes and before all later ones.
async fn mark_time() -> u64 {
    let unix_ms = clock::latest_unix_ms();
    wait_for("the next millisecond", || clock::latest_unix_ms() > unix_ms).await;
    unix_ms
}

/// Runs a whole rollback, and returns the restored and the deleted keys.
async fn roll_back(objects: &Objects, mut rollback: Rollback) -> [Vec<String>; 2] {
    let mut restored = Vec::new();
    let mut deleted = Vec::new();
    loop {
        let page = objects.roll_back(bucket(objects).await, &rollback).await.unwrap();
        restored.extend(page.restored);
        deleted.extend(page.deleted);
        rollback.start_after = page.next;
        if rollback.start_after.is_none() {
            return [restored, deleted];
        }
    }
}

async fn contents(objects: &Objects) -> Vec<Option<u8>> {
    let bucket = bucket(objects).await;
    let heads = join_all(["a", "b", "c", "d", "e"].map(|key| objects.head(&bucket, key))).await;
    heads.into_iter().map(|head| head.ok().map(|head| head.inline[0])).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_restores_the_earlier_state_and_can_be_undone() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    put(&objects, "a", 1).await;
    set_versioning(&objects, Versioning::Enabled).await;
    for key in ["b", "c", "e"] {
        put(&objects, key, 1).await;
    }
    objects.delete(bucket(&objects).await, "c", &Condition::None).await.unwrap();
    let good = Rollback { unix_ms: mark_time().await, ..Rollback::default() };

    objects.delete(bucket(&objects).await, "a", &Condition::None).await.unwrap();
    // More versions than one page holds.
    for _ in 0..1_001 {
        put(&objects, "b", 2).await;
    }
    put(&objects, "c", 2).await;
    put(&objects, "d", 2).await;
    let bad = Rollback { unix_ms: mark_time().await, ..Rollback::default() };
    let damaged = contents(&objects).await;

    let changes = [["a", "b"], ["c", "d"]];
    assert_eq!(roll_back(&objects, Rollback { is_dry_run: true, ..good.clone() }).await, changes);
    let limited = Rollback { is_dry_run: true, keeps_newer: true, prefix: "d".to_owned(), ..good.clone() };
    assert!(roll_back(&objects, limited).await.concat().is_empty());
    assert_eq!(contents(&objects).await, damaged);

    assert_eq!(roll_back(&objects, good.clone()).await, changes);
    assert_eq!(contents(&objects).await, [Some(1), Some(1), None, None, Some(1)]);
    assert!(roll_back(&objects, good).await.concat().is_empty());

    roll_back(&objects, bad).await;
    assert_eq!(contents(&objects).await, damaged);
}

#[tokio::test(flavor = "multi_thread")]
async fn append_only_write_fails_if_versioning_is_suspended_meanwhile() {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    put(&objects, "a", 1).await;
    set_versioning(&objects, Versioning::Enabled).await;
    let actor = Actor { identity: Identity::append_only(BUCKET), ..Actor::default() };
    let authorized = Bucket { actor, ..bucket(&objects).await };
    set_versioning(&objects, Versioning::Suspended).await;

    let result = objects.delete(authorized, "a", &Condition::None).await;

    assert!(matches!(result, Err(ObjectError::VersionsNotKept)), "{result:?}");
    assert_eq!(contents(&objects).await[0], Some(1));
}
