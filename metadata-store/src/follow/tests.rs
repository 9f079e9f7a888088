//! Tests of [`Follow`] against a store that returns scripted responses and records its requests.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard},
};

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream;
use tokio::task::yield_now;

use super::*;
use crate::{Commit, Event, Record, Scan};

type Revisions = Vec<Result<Revision, StoreError>>;

#[derive(Default)]
struct ScriptedStore(Mutex<Script>);

#[derive(Default)]
struct Script {
    pages: VecDeque<Result<Page, StoreError>>,
    /// Each watch's revisions, and whether the stream ends after them.
    watches: VecDeque<Result<(Revisions, bool), StoreError>>,
    requests: Vec<String>,
}

impl ScriptedStore {
    fn script(&self) -> MutexGuard<'_, Script> {
        self.0.lock().unwrap()
    }

    fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.script().requests)
    }
}

#[async_trait]
impl MetadataStore for ScriptedStore {
    async fn get(&self, _key: &str, _at_least: Version) -> Result<Option<Record>, StoreError> {
        Ok(None)
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        yield_now().await;
        let from = scan.start(token);
        let mut script = self.script();
        script.requests.push(format!("scan {}", String::from_utf8_lossy(&from)));
        script.pages.pop_front().unwrap_or_else(|| Err(unavailable()))
    }

    async fn commit(&self, _commit: Commit) -> Result<Version, StoreError> {
        Err(unavailable())
    }

    async fn watch(&self, _prefix: &str, from: Version) -> Result<Watch, StoreError> {
        yield_now().await;
        let mut script = self.script();
        script.requests.push(format!("watch {from}"));
        let (revisions, ends) = script.watches.pop_front().unwrap_or_else(|| Ok((Vec::new(), false)))?;
        let revisions = stream::iter(revisions).then(|revision| async {
            yield_now().await;
            revision
        });
        Ok(if ends { revisions.boxed() } else { revisions.chain(stream::pending()).boxed() })
    }
}

fn unavailable() -> StoreError {
    StoreError::unavailable("away")
}

fn too_old() -> StoreError {
    StoreError::TooOld { requested: Version(8), oldest: Version(20) }
}

fn page(revision: u64, next: Option<&str>) -> Page {
    let revision = Version(revision);
    let next = next.map(|start| Token { revision, start: start.into() });
    Page { revision, next, ..Page::default() }
}

fn revision(version: u64) -> Revision {
    let event = Event { key: "/f/a".to_owned(), value: Some(Bytes::new()), previous: Version::ABSENT };
    Revision { version: Version(version), events: vec![event] }
}

fn progress(version: u64) -> Revision {
    Revision { version: Version(version), events: Vec::new() }
}

fn follow(script: Script) -> (Arc<ScriptedStore>, Follow) {
    let store = Arc::new(ScriptedStore(Mutex::new(script)));
    (Arc::clone(&store), Follow::new(store, "/f/"))
}

/// Summarizes the next `count` updates: pages (with `+` if more follow), revisions by number, errors by
/// message.
async fn next_updates(follow: &mut Follow, count: usize) -> Vec<String> {
    let mut summaries = Vec::new();
    for _ in 0..count {
        summaries.push(summarize(&follow.next().await));
    }
    summaries
}

fn summarize(update: &Update) -> String {
    match update {
        Update::Page(page) => format!("page {}{}", page.revision, page.next.as_ref().map_or("", |_| "+")),
        Update::Revision(revision) => format!("revision {}", revision.version),
        Update::Lost(error) => error.to_string(),
    }
}

const UNAVAILABLE: &str = "the metadata store is unavailable";

#[tokio::test]
async fn watch_starts_after_list_revision() {
    let (store, mut follow) = follow(Script {
        pages: [Ok(page(7, Some("/f/b"))), Ok(page(7, None))].into(),
        watches: [Ok((vec![Ok(revision(9))], false))].into(),
        ..Script::default()
    });
    assert_eq!(next_updates(&mut follow, 3).await, ["page 7+", "page 7", "revision 9"]);
    assert_eq!(store.take_requests(), ["scan /f/", "scan /f/b", "watch 8"]);
}

#[tokio::test]
async fn watch_resumes_after_last_delivered_revision() {
    let (store, mut follow) = follow(Script {
        pages: [Ok(page(7, None))].into(),
        watches: [
            Ok((vec![Ok(revision(9)), Ok(progress(12))], true)),
            Err(unavailable()),
            Ok((vec![Err(unavailable())], true)),
            Ok((vec![Ok(revision(13))], false)),
        ]
        .into(),
        ..Script::default()
    });
    let expected =
        ["page 7", "revision 9", "revision 12", "the watch ended", UNAVAILABLE, UNAVAILABLE, "revision 13"];
    assert_eq!(next_updates(&mut follow, expected.len()).await, expected);
    assert_eq!(store.take_requests(), ["scan /f/", "watch 8", "watch 13", "watch 13", "watch 13"]);
}

#[tokio::test]
async fn compacted_revision_triggers_relist() {
    let (store, mut follow) = follow(Script {
        pages: [Ok(page(7, None)), Ok(page(20, Some("/f/b"))), Err(too_old()), Ok(page(30, None))].into(),
        watches: [Err(too_old()), Ok((vec![Ok(revision(31))], false))].into(),
        ..Script::default()
    });
    let error = too_old().to_string();
    let expected = ["page 7", &error, "page 20+", &error, "page 30", "revision 31"];
    assert_eq!(next_updates(&mut follow, expected.len()).await, expected);
    assert_eq!(
        store.take_requests(),
        ["scan /f/", "watch 8", "scan /f/", "scan /f/b", "scan /f/", "watch 31"]
    );
}

#[tokio::test]
async fn missing_namespace_triggers_relist() {
    let not_found = || StoreError::NotFound { key: "the namespace".to_owned() };
    let (store, mut follow) = follow(Script {
        pages: [Ok(page(7, None)), Err(not_found()), Ok(page(3, None))].into(),
        watches: [Ok((vec![Ok(revision(8)), Err(not_found())], true)), Ok((vec![Ok(revision(4))], false))]
            .into(),
        ..Script::default()
    });
    let error = not_found().to_string();
    let expected = ["page 7", "revision 8", &error, &error, "page 3", "revision 4"];
    assert_eq!(next_updates(&mut follow, expected.len()).await, expected);
    assert_eq!(store.take_requests(), ["scan /f/", "watch 8", "scan /f/", "scan /f/", "watch 4"]);
}

#[tokio::test]
async fn relist_restarts_after_backoff() {
    let (store, mut follow) = follow(Script {
        pages: [Ok(page(7, None)), Ok(page(9, None))].into(),
        watches: [Ok((vec![Ok(revision(9))], false))].into(),
        ..Script::default()
    });
    assert_eq!(next_updates(&mut follow, 2).await, ["page 7", "revision 9"]);
    follow.relist();
    assert!(matches!(follow.step, Step::BackingOff(_)));
    assert_eq!(next_updates(&mut follow, 1).await, ["page 9"]);
    assert_eq!(store.take_requests(), ["scan /f/", "watch 8", "scan /f/"]);
}

#[tokio::test]
async fn idle_timeout_runs_only_while_polled() {
    let (store, mut follow) = follow(Script {
        pages: [Ok(page(7, None))].into(),
        watches: [Ok((vec![Ok(revision(8)), Ok(revision(9))], false))].into(),
        ..Script::default()
    });
    assert_eq!(next_updates(&mut follow, 2).await, ["page 7", "revision 8"]);
    assert!(matches!(follow.step, Step::Watching(_, None)), "the idle timer is not running");
    assert_eq!(next_updates(&mut follow, 1).await, ["revision 9"]);
    follow.idle_timeout = Duration::from_millis(20);
    assert_eq!(next_updates(&mut follow, 1).await, ["the watch timed out"]);
    assert_eq!(store.take_requests(), ["scan /f/", "watch 8"]);
}

#[tokio::test]
async fn backoff_grows_until_a_revision_arrives() {
    let (_store, mut follow) = follow(Script {
        pages: [Err(unavailable()), Err(unavailable()), Ok(page(7, None))].into(),
        watches: [Ok((vec![Ok(revision(8))], false))].into(),
        ..Script::default()
    });
    let mut delays_ms = Vec::new();
    for expected in [UNAVAILABLE, UNAVAILABLE, "page 7", "revision 8"] {
        assert_eq!(next_updates(&mut follow, 1).await, [expected]);
        delays_ms.push(follow.backoff_ms);
    }
    assert_eq!(delays_ms, [100, 200, 200, 50]);
    (0..20).for_each(|_| follow.back_off());
    assert_eq!(follow.backoff_ms, BACKOFF_MS.1);
}

#[tokio::test]
async fn stale_progress_does_not_lower_version() {
    let (_store, mut follow) = follow(Script {
        pages: [Ok(page(7, None))].into(),
        watches: [Ok((vec![Ok(progress(5)), Ok(progress(8)), Ok(progress(6))], true))].into(),
        ..Script::default()
    });
    let expected = ["page 7", "revision 7", "revision 8", "revision 8", "the watch ended"];
    assert_eq!(next_updates(&mut follow, expected.len()).await, expected);
}

#[tokio::test]
async fn next_is_cancel_safe() {
    let (store, mut follow) = follow(Script {
        pages: [Ok(page(7, Some("/f/b"))), Ok(page(7, None))].into(),
        watches: [Ok((vec![Ok(revision(8))], true)), Ok((vec![Ok(revision(9))], false))].into(),
        ..Script::default()
    });
    let expected = ["page 7+", "page 7", "revision 8", "the watch ended", "revision 9"];
    let mut summaries = Vec::new();
    let mut dropped = 0;
    while summaries.len() < expected.len() {
        match follow.next().now_or_never() {
            Some(update) => summaries.push(summarize(&update)),
            None => dropped += 1,
        }
        yield_now().await;
    }
    assert_eq!(summaries, expected);
    assert!(dropped >= expected.len());
    assert_eq!(store.take_requests(), ["scan /f/", "scan /f/b", "watch 8", "watch 9"]);
}
