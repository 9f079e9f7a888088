//! Injected watch bugs.

use async_trait::async_trait;
use futures::{Stream, StreamExt as _, future::ready, stream};
use metadata_store::{MetadataStore, Revision, StoreError, Version, Watch};

use super::{Bug, CallCounter, detection_tests};

detection_tests! {
    detects_dropped_event: DroppedEvent => watch_delivers_revisions_once_in_order,
    detects_dropped_revision: DroppedRevision::default() => watch_delivers_revisions_once_in_order,
    detects_duplicate_revision: DoubledRevision => watch_delivers_revisions_once_in_order,
    detects_reordered_revisions: Reordered => watch_delivers_revisions_once_in_order,
    detects_split_revision: Split => watch_delivers_revisions_once_in_order,
    detects_missing_delete_event: SilentDelete => watch_delivers_revisions_once_in_order,
    detects_repeat_on_resume: OneTooEarly => watch_resumes_without_gaps_or_repeats,
    detects_gap_on_resume: OneTooLate => watch_resumes_without_gaps_or_repeats,
    detects_accepted_compacted_revision: RestartedWatch => watch_from_compacted_revision_fails,
    detects_accepted_future_revision: RestartedWatch => watch_from_future_revision_fails,
    detects_replayed_history: FromTheStart => watch_from_now_sees_only_new_writes,
}

type Item = Result<Revision, StoreError>;

/// Implements a bug that transforms a correct watch stream.
macro_rules! watch_bug {
    ($(#[$about:meta])* $bug:ident, |$bug_self:ident, $watch:ident| $body:expr) => {
        #[async_trait]
        impl Bug for $bug {
            async fn watch(
                &self,
                store: &dyn MetadataStore,
                prefix: &str,
                from: Version,
            ) -> Result<Watch, StoreError> {
                let $bug_self = self;
                let $watch = store.watch(prefix, from).await?;
                Ok($body.boxed())
            }
        }
    };
}

/// Drops the last event of each revision that has several.
struct DroppedEvent;

watch_bug!(DroppedEvent, |_bug, watch| watch.map(|item| {
    item.map(|mut revision| {
        revision.events.truncate(revision.events.len().max(2) - 1);
        revision
    })
}));

/// Drops every seventh revision.
#[derive(Default)]
struct DroppedRevision(std::sync::Arc<CallCounter>);

watch_bug!(DroppedRevision, |bug, watch| {
    let counter = std::sync::Arc::clone(&bug.0);
    watch.filter(move |_item| ready(!counter.every_nth(7)))
});

/// Delivers each revision twice.
struct DoubledRevision;

watch_bug!(DoubledRevision, |_bug, watch| watch.flat_map(|item| {
    let duplicate = item.as_ref().ok().cloned().map(Ok);
    stream::iter(std::iter::once(item).chain(duplicate))
}));

/// Swaps the third and fourth revisions.
struct Reordered;

watch_bug!(Reordered, |_bug, watch| {
    let changes =
        watch.filter(|item| ready(item.as_ref().map_or(true, |revision| !revision.events.is_empty())));
    changes
        .enumerate()
        .scan(None, |held, (number, item): (usize, Item)| {
            let out = match number {
                2 => {
                    *held = Some(item);
                    Vec::new()
                }
                _ => std::iter::once(item).chain(held.take()).collect(),
            };
            ready(Some(stream::iter(out)))
        })
        .flatten()
});

/// Delivers each event as a separate revision.
struct Split;

fn split(item: Item) -> impl Stream<Item = Item> {
    let parts: Vec<Item> = match item {
        Ok(Revision { version, events }) => {
            events.into_iter().map(|event| Ok(Revision { version, events: vec![event] })).collect()
        }
        error => vec![error],
    };
    stream::iter(parts)
}

watch_bug!(Split, |_bug, watch| watch.flat_map(split));

/// Omits delete events.
struct SilentDelete;

watch_bug!(SilentDelete, |_bug, watch| watch.map(|item| {
    item.map(|mut revision| {
        revision.events.retain(|event| event.value.is_some());
        revision
    })
}));

/// Implements a bug that starts the watch at the wrong revision.
macro_rules! wrong_start {
    ($bug:ident, |$from:ident| $wrong:expr) => {
        #[async_trait]
        impl Bug for $bug {
            async fn watch(
                &self,
                store: &dyn MetadataStore,
                prefix: &str,
                $from: Version,
            ) -> Result<Watch, StoreError> {
                store.watch(prefix, $wrong).await
            }
        }
    };
}

/// Treats `from` as exclusive.
struct OneTooLate;

wrong_start!(OneTooLate, |from| if from == Version(0) { from } else { from.next() });

/// Starts one revision before `from`.
struct OneTooEarly;

wrong_start!(OneTooEarly, |from| Version(from.0.saturating_sub(1)));

/// Replays the whole history when `from` is 0.
struct FromTheStart;

wrong_start!(FromTheStart, |from| Version(from.0.max(1)));

/// Starts at the current revision instead of failing with `TooOld`.
struct RestartedWatch;

#[async_trait]
impl Bug for RestartedWatch {
    async fn watch(
        &self,
        store: &dyn MetadataStore,
        prefix: &str,
        from: Version,
    ) -> Result<Watch, StoreError> {
        match store.watch(prefix, from).await {
            Err(StoreError::TooOld { .. }) => store.watch(prefix, Version(0)).await,
            other => other,
        }
    }
}
