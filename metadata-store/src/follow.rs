//! List and watch: the stream of updates that keeps a copy of a prefix in sync with the store.
//!
//! [`Follow`] lists the records, then watches from the list's revision. It reports errors and retries with
//! exponential backoff, resuming the watch after the last delivered revision. It relists if that revision was
//! compacted, the store was rolled back, or the namespace was temporarily missing. The caller interprets the
//! records and decides what to serve meanwhile, so `Follow` buffers at most one page.

use std::{fmt, sync::Arc, time::Duration};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::{MetadataStore, Page, Revision, StoreError, Token, Version, Watch};

/// The initial and maximum retry delay.
const BACKOFF_MS: (u64, u64) = (50, 2_000);

/// Backends send a progress notification every few seconds, so a watch that is idle this long is considered
/// dead.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// An update to the records under the prefix.
#[derive(Debug)]
pub enum Update {
    /// The next page of a list. A page without `next` completes the list, which replaces all earlier records.
    /// A new list starts with the very first page, and with the first page after [`Update::Lost`] or
    /// [`Follow::relist`]. The caller must then discard any incomplete list.
    Page(Page),
    /// The next whole revision after a complete list, or a progress notification. Versions never decrease.
    Revision(Revision),
    /// The list or watch failed. It is retried automatically after a delay.
    Lost(Lost),
}

/// The reason that a list or watch was interrupted.
#[derive(Debug, thiserror::Error)]
pub enum Lost {
    /// The store returned an error.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The store closed the watch.
    #[error("the watch ended")]
    Ended,
    /// The watch delivered nothing, not even progress, within the idle timeout.
    #[error("the watch timed out")]
    Silent,
}

/// Lists and watches a prefix of a store, retrying after errors.
pub struct Follow {
    store: Arc<dyn MetadataStore>,
    prefix: Arc<str>,
    /// The last delivered revision, or `None` until a list completes.
    version: Option<Version>,
    step: Step,
    backoff_ms: u64,
    idle_timeout: Duration,
}

/// The pending operation. Storing it here makes [`Follow::next`] cancel safe.
enum Step {
    Listing(BoxFuture<'static, Result<Page, StoreError>>),
    Opening(BoxFuture<'static, Result<Watch, StoreError>>),
    /// Holds the time at which the wait for the next revision began, so that a slow caller causes no idle
    /// timeout.
    Watching(Watch, Option<Instant>),
    /// Waiting until this time before retrying.
    BackingOff(Instant),
}

impl fmt::Debug for Follow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Follow { prefix, version, backoff_ms, .. } = self;
        let mut debug = f.debug_struct("Follow");
        debug.field("prefix", prefix).field("version", version).field("backoff_ms", backoff_ms);
        debug.finish_non_exhaustive()
    }
}

/// The result of a completed [`Step`].
enum StepOutput {
    Page(Page),
    Watch(Watch),
    Revision(Revision),
    BackoffElapsed,
}

impl Follow {
    /// Follows `prefix`, which must end with `/`. No request is sent before the first [`Follow::next`].
    pub fn new(store: Arc<dyn MetadataStore>, prefix: impl Into<Arc<str>>) -> Follow {
        let prefix = prefix.into();
        let step = list(Arc::clone(&store), Arc::clone(&prefix), None);
        Follow { store, prefix, version: None, step, backoff_ms: BACKOFF_MS.0, idle_timeout: IDLE_TIMEOUT }
    }

    /// The watched prefix.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Waits for the next update. The stream never ends, and this method is cancel safe.
    pub async fn next(&mut self) -> Update {
        loop {
            match self.step.wait(self.idle_timeout).await {
                Ok(output) => {
                    if let Some(update) = self.advance(output) {
                        return update;
                    }
                }
                Err(lost) => return self.handle_failure(lost),
            }
        }
    }

    /// Restarts with a full list after a delay. Call it if an update could not be applied.
    pub fn relist(&mut self) {
        self.version = None;
        self.back_off();
    }

    fn advance(&mut self, output: StepOutput) -> Option<Update> {
        match output {
            StepOutput::Page(page) => {
                self.version = page.next.is_none().then_some(page.revision);
                self.step = self.next_step(page.next.clone());
                Some(Update::Page(page))
            }
            StepOutput::Watch(watch) => {
                self.step = Step::Watching(watch, None);
                None
            }
            StepOutput::Revision(mut revision) => {
                // A lagging replica may report progress at an older revision.
                revision.version = self.version.map_or(revision.version, |known| known.max(revision.version));
                self.version = Some(revision.version);
                self.backoff_ms = BACKOFF_MS.0;
                Some(Update::Revision(revision))
            }
            StepOutput::BackoffElapsed => {
                self.step = self.next_step(None);
                None
            }
        }
    }

    /// Watches from the last delivered revision or, if there is no complete list, reads the page at `token`.
    fn next_step(&self, token: Option<Token>) -> Step {
        let store = Arc::clone(&self.store);
        let prefix = Arc::clone(&self.prefix);
        match self.version {
            Some(version) => watch(store, prefix, version.next()),
            None => list(store, prefix, token),
        }
    }

    fn handle_failure(&mut self, lost: Lost) -> Update {
        // A missing namespace returns only by being recreated or restored, so it needs a new list too.
        if let Lost::Store(StoreError::TooOld { .. } | StoreError::NotFound { .. }) = lost {
            self.version = None;
        }
        self.back_off();
        Update::Lost(lost)
    }

    fn back_off(&mut self) {
        self.step = Step::BackingOff(Instant::now() + Duration::from_millis(self.backoff_ms));
        self.backoff_ms = (self.backoff_ms * 2).min(BACKOFF_MS.1);
    }
}

impl Step {
    /// Waits for the step to complete. Cancel safe, but a completed step must be replaced before the next
    /// call.
    async fn wait(&mut self, idle_timeout: Duration) -> Result<StepOutput, Lost> {
        match self {
            Step::Listing(page) => Ok(StepOutput::Page(page.await?)),
            Step::Opening(watch) => Ok(StepOutput::Watch(watch.await?)),
            Step::Watching(watch, idle_since) => {
                let deadline = *idle_since.get_or_insert_with(Instant::now) + idle_timeout;
                let revision = timeout_at(deadline, watch.next()).await.map_err(|_elapsed| Lost::Silent)?;
                *idle_since = None;
                Ok(StepOutput::Revision(revision.ok_or(Lost::Ended)??))
            }
            Step::BackingOff(until) => {
                sleep_until(*until).await;
                Ok(StepOutput::BackoffElapsed)
            }
        }
    }
}

fn list(store: Arc<dyn MetadataStore>, prefix: Arc<str>, token: Option<Token>) -> Step {
    Step::Listing(async move { store.scan(&prefix, 0, token.as_ref()).await }.boxed())
}

fn watch(store: Arc<dyn MetadataStore>, prefix: Arc<str>, from: Version) -> Step {
    Step::Opening(async move { store.watch(&prefix, from).await }.boxed())
}

#[cfg(test)]
mod tests;
