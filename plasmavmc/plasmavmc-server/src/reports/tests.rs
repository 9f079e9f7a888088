//! Tests of which instance statuses are written, and when.

use metadata_store::EmbeddedStore;
use tempfile::TempDir;
use tokio::{task::yield_now, time::timeout};

use super::*;
use crate::metadata::{NAMESPACE, records::GuestState};

const TIMEOUT: Duration = Duration::from_secs(20);

fn guest(generation: u64, state: GuestState) -> GuestRecord {
    GuestRecord {
        platform: None,
        refusal: None,
        generation,
        state,
        reason: String::new(),
        percent: 0,
        since_unix_ms: 0,
        is_unresponsive: false,
    }
}

#[test]
fn batch_has_only_changes_and_keeps_state_start_time() {
    let id = Uuid::now_v7();
    let removed = Uuid::now_v7();
    let mut stored = StoredStatuses::new();
    let mut latest = LatestStatuses::from([(id, Some(guest(1, GuestState::Running))), (removed, None)]);
    let first = next_batch(&latest, &stored, 1_000);
    assert_eq!(first, [(id, Some(GuestRecord { since_unix_ms: 1_000, ..guest(1, GuestState::Running) }))]);
    mark_stored(&mut stored, first);
    assert!(next_batch(&latest, &stored, 2_000).is_empty());
    latest.insert(id, Some(guest(2, GuestState::Running)));
    let second = next_batch(&latest, &stored, 3_000);
    assert_eq!(second[0].1.as_ref().unwrap().since_unix_ms, 1_000);
    mark_stored(&mut stored, second);
    latest.insert(id, Some(guest(2, GuestState::Off)));
    assert_eq!(next_batch(&latest, &stored, 4_000)[0].1.as_ref().unwrap().since_unix_ms, 4_000);
    latest.insert(id, None);
    assert_eq!(next_batch(&latest, &stored, 5_000), [(id, None)]);
}

/// Waits until the instance's stored status satisfies the predicate.
async fn wait_for_status(store: &ServiceStore, id: Uuid, predicate: impl Fn(Option<GuestRecord>) -> bool) {
    let key = keys::guest("host-1", id);
    while !predicate(photon_records::read(store, &key).await.unwrap().map(|(_, guest)| guest)) {
        yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_is_stored_until_forgotten() {
    let dir = TempDir::new().unwrap();
    let backend = EmbeddedStore::open(&dir.path().join("metadata"), NAMESPACE, TIMEOUT).await;
    let store = ServiceStore::over(Arc::new(backend.unwrap()));
    let reports = Reports::default();
    let id = Uuid::now_v7();
    let shutdown = CancellationToken::new();
    let checks = async {
        reports.set_status(id, guest(1, GuestState::Preparing));
        reports.progress(id, "its image is fetched", 40);
        wait_for_status(&store, id, |guest| guest.is_some_and(|guest| guest.percent == 40)).await;
        reports.set_status(id, guest(1, GuestState::Running));
        wait_for_status(&store, id, |guest| guest.is_some_and(|guest| guest.state == GuestState::Running))
            .await;
        reports.set_unresponsive([(id, "silent")].into());
        let is_silent = |guest: GuestRecord| guest.is_unresponsive && guest.reason == "silent";
        wait_for_status(&store, id, |guest| guest.is_some_and(is_silent)).await;
        reports.set_unresponsive(BTreeMap::new());
        let has_recovered = |guest: GuestRecord| !guest.is_unresponsive && guest.reason.is_empty();
        wait_for_status(&store, id, |guest| guest.is_some_and(has_recovered)).await;
        reports.forget(id);
        wait_for_status(&store, id, |guest| guest.is_none()).await;
        shutdown.cancel();
    };
    let both = async { tokio::join!(reports.run_writer("host-1", &store, &shutdown), checks) };
    timeout(TIMEOUT, both).await.unwrap();
}
