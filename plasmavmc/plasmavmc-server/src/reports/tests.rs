//! What is written of instances, and when.

use metadata_store::EmbeddedStore;
use tempfile::TempDir;
use tokio::{task::yield_now, time::timeout};

use super::*;
use crate::metadata::{NAMESPACE, records::GuestState};

const TIMEOUT: Duration = Duration::from_secs(20);

fn guest(generation: u64, state: GuestState) -> GuestRecord {
    GuestRecord { refusal: None, generation, state, reason: String::new(), percent: 0, since_unix_ms: 0 }
}

#[test]
fn only_what_is_new_is_written_and_a_state_keeps_its_time() {
    let (id, gone) = (Uuid::now_v7(), Uuid::now_v7());
    let mut written = Written::new();
    let mut news = News::from([(id, Some(guest(1, GuestState::Running))), (gone, None)]);
    let first = batch(&news, &written, 1_000);
    assert_eq!(first, [(id, Some(GuestRecord { since_unix_ms: 1_000, ..guest(1, GuestState::Running) }))]);
    note(&mut written, first);
    assert!(batch(&news, &written, 2_000).is_empty());
    news.insert(id, Some(guest(2, GuestState::Running)));
    let second = batch(&news, &written, 3_000);
    assert_eq!(second[0].1.as_ref().unwrap().since_unix_ms, 1_000);
    note(&mut written, second);
    news.insert(id, Some(guest(2, GuestState::Off)));
    assert_eq!(batch(&news, &written, 4_000)[0].1.as_ref().unwrap().since_unix_ms, 4_000);
    news.insert(id, None);
    assert_eq!(batch(&news, &written, 5_000), [(id, None)]);
}

/// Waits until the store has this of an instance.
async fn until(store: &ServiceStore, id: Uuid, is_so: impl Fn(Option<GuestRecord>) -> bool) {
    let key = keys::guest("host-1", id);
    while !is_so(photon_records::read(store, &key).await.unwrap().map(|(_, guest)| guest)) {
        yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_told_is_in_the_store_until_it_is_forgotten() {
    let folder = TempDir::new().unwrap();
    let backend = EmbeddedStore::open(&folder.path().join("metadata"), NAMESPACE, TIMEOUT).await;
    let store = ServiceStore::over(Arc::new(backend.unwrap()));
    let (reports, id, leaving) = (Reports::default(), Uuid::now_v7(), CancellationToken::new());
    let looks = async {
        reports.tell(id, guest(1, GuestState::Preparing));
        reports.progress(id, "its image is fetched", 40);
        until(&store, id, |guest| guest.is_some_and(|guest| guest.percent == 40)).await;
        reports.tell(id, guest(1, GuestState::Running));
        until(&store, id, |guest| guest.is_some_and(|guest| guest.state == GuestState::Running)).await;
        reports.forget(id);
        until(&store, id, |guest| guest.is_none()).await;
        leaving.cancel();
    };
    let all = async { tokio::join!(reports.write("host-1", &store, &leaving), looks) };
    timeout(TIMEOUT, all).await.unwrap();
}
