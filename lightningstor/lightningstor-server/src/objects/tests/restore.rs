//! Tests restoring saved versions into a live bucket.

use super::*;
use crate::objects::{Restored, Saved};

async fn start() -> (TestCluster, Objects) {
    let cluster = TestCluster::new(1, ErasureCode::Copies).await;
    let objects = cluster.objects();
    objects.create_bucket(DEFAULT_PROJECT, BUCKET, false).await.unwrap();
    (cluster, objects)
}

async fn restore(objects: &Objects, key: &str, head: &Head, is_current: bool) -> Restored {
    objects.restore_version(bucket(objects).await, Saved { key, head, is_current }, None).await.unwrap()
}

async fn check_round_trip(before: Vec<Step>, after: Vec<Step>) {
    let (_cluster, objects) = start().await;
    let mut model = Model::default();
    let history = [Step::Put(0, 1), Step::Configure(Versioning::Enabled)].into_iter().chain(before);
    for step in history {
        apply_step(&objects, &mut model, step).await;
    }
    let source = bucket(&objects).await;
    let mut passes = [Vec::new(), Vec::new(), Vec::new()];
    for (key, (version, content), is_latest) in model.all() {
        let head = objects.find_version(&source, &key, version).await.unwrap().unwrap().record.1;
        let pass = if content.is_none() { 1 } else { usize::from(!is_latest) * 2 };
        passes[pass].insert(0, (key, head, pass == 0));
    }
    for (key, (version, _), _) in model.all() {
        objects.delete_version(&source, &key, version, false, &Condition::None).await.unwrap();
    }

    for is_repeated in [false, true] {
        for pass in &passes {
            let restores =
                pass.iter().map(|(key, head, is_current)| restore(&objects, key, head, *is_current));
            for outcome in join_all(restores).await {
                assert_eq!(matches!(outcome, Restored::Present { .. }), is_repeated, "{outcome:?}");
            }
        }
        check(&objects, &model, 100).await;
    }
    for step in after {
        apply_step(&objects, &mut model, step).await;
    }
    check(&objects, &model, 100).await;
}

proptest! {
    #![proptest_config(ProptestConfig { cases: photon_testkit::cases(4, 40), ..ProptestConfig::default() })]

    #[test]
    fn restored_history_matches_model(
        before in prop::collection::vec(step(), 20..60),
        after in prop::collection::vec(step(), 20),
    ) {
        tokio::runtime::Runtime::new().unwrap().block_on(check_round_trip(before, after));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn saved_version_never_hides_a_later_write() {
    let (_cluster, objects) = start().await;
    set_versioning(&objects, Versioning::Enabled).await;
    put(&objects, "a", 1).await;
    let live = objects.head(&bucket(&objects).await, "a").await.unwrap();
    for (sequence, is_marker) in [(1, false), (2, false), (5, false), (2, true)] {
        let summary =
            HeadSummary { sequence, is_marker, nonce: 7, modified_unix_ms: 1, ..live.summary.clone() };
        let saved = Head { summary, ..live.clone() };

        assert_eq!(restore(&objects, "a", &saved, !is_marker).await, Restored::Superseded);
    }
    assert_eq!(objects.head(&bucket(&objects).await, "a").await.unwrap(), live);
}
