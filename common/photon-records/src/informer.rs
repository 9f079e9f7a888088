//! The informer: lists and watches records, and publishes a new data plane plan after each change.
//!
//! While the metadata store is unavailable, the last plan stays in effect, and a restarted process uses the
//! checkpoint. At startup the informer first waits briefly for the store, to avoid applying a long outdated
//! checkpoint.

use std::{mem, path::Path, sync::Arc, time::Duration};

use futures::FutureExt as _;
use metadata_store::{Follow, LazyStore, Lost, Page, Update, Version};
use photon_runtime::{Condition, Preparation, StartError, Takeover, errors::chain};
use tokio::{
    sync::{Notify, mpsc, watch},
    task::{JoinSet, block_in_place},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{DesiredState, Plan, checkpoint::Checkpoint};

/// How long to wait for the store at startup before falling back to the checkpoint.
const INITIAL_LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum time between checkpoints.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of ready updates that are batched into one plan.
const UPDATES_MAX: usize = 256;

/// Watches the records under a prefix and publishes a new plan after each change. Starts from a checkpoint if
/// the store is unavailable.
#[derive(Debug)]
pub struct Informer<W, P> {
    store: LazyStore,
    follow: Follow,
    plans: watch::Sender<Arc<P>>,
    condition: Condition,
    checkpoint: Checkpoint,
    /// The pages received so far of a list in progress.
    listing: W,
    desired: W,
    /// True if the desired state has changed since the last plan was published.
    is_plan_stale: bool,
    /// The latest revision from the store, even if it changed nothing in the desired state.
    watched_version: Version,
    progress: watch::Sender<Version>,
    /// When to fall back to the checkpoint. `None` after the first list or the fallback.
    restore_at: Option<Instant>,
    saved_version: Version,
    save_at: Instant,
    /// The checkpoint write in flight, if any.
    saving: JoinSet<()>,
    takeover: Takeover,
    /// Requests to write a checkpoint before a takeover. The new process waits for it and starts from it.
    preparations: mpsc::Receiver<Preparation>,
    replan: Arc<Notify>,
}

impl<W: DesiredState, P: Plan<W>> Informer<W, P> {
    /// Creates an informer and a receiver for its plans, starting with `initial_plan`. The checkpoint is
    /// stored in `data_dir`.
    ///
    /// # Errors
    /// If `data_dir` cannot be created.
    pub fn new(
        store: LazyStore,
        prefix: &'static str,
        data_dir: &Path,
        initial_plan: P,
        condition: Condition,
    ) -> Result<(Self, watch::Receiver<Arc<P>>), StartError> {
        let (plans, receiver) = watch::channel(Arc::new(initial_plan));
        let informer = Self {
            follow: Follow::new(Arc::new(store.clone()), prefix),
            store,
            plans,
            condition,
            checkpoint: Checkpoint::open(data_dir, W::FILE)?,
            listing: W::default(),
            desired: W::default(),
            is_plan_stale: false,
            watched_version: Version::ABSENT,
            progress: watch::Sender::new(Version::ABSENT),
            restore_at: Some(Instant::now() + INITIAL_LIST_TIMEOUT),
            saved_version: Version::ABSENT,
            save_at: Instant::now(),
            saving: JoinSet::new(),
            takeover: Takeover::default(),
            preparations: Takeover::default().preparations(),
            replan: Arc::default(),
        };
        Ok((informer, receiver))
    }

    /// Enables takeover: the informer resumes from the old process's checkpoint immediately, and writes one
    /// for its own successor.
    #[must_use]
    pub fn with_takeover(mut self, takeover: &Takeover) -> Self {
        self.takeover = takeover.clone();
        self.preparations = takeover.preparations();
        if takeover.is_in_progress() {
            self.restore_at = Some(Instant::now());
        }
        self
    }

    /// Returns a function that requests a new plan, for inputs other than the records.
    pub fn replanner(&self) -> impl Fn() + Send + Sync + use<W, P> {
        let replan = Arc::clone(&self.replan);
        move || replan.notify_one()
    }

    /// Returns a receiver for the revision up to which the latest plan is complete. Read it before the plan.
    ///
    /// Plans' own versions do not tell which node is behind: a node that has just listed the records has a
    /// higher one than its peers, until the next change.
    pub fn progress(&self) -> watch::Receiver<Version> {
        self.progress.subscribe()
    }

    /// Runs until `shutdown` is cancelled, then writes a final checkpoint.
    pub async fn run(mut self, shutdown: CancellationToken) {
        while shutdown.run_until_cancelled(self.step()).await.is_some() {
            if mem::take(&mut self.is_plan_stale) {
                self.publish();
            }
            self.progress.send_replace(self.watched_version);
        }
        while self.saving.join_next().await.is_some() {}
        if self.needs_save() {
            block_in_place(|| save(&self.checkpoint, &self.desired));
        }
    }

    /// Handles the next event, then any further updates that are already available.
    async fn step(&mut self) {
        let restore_at = self.restore_at;
        let should_save = self.needs_save() && self.saving.is_empty();
        tokio::select! {
            update = next_update(&self.store, &mut self.follow) => self.apply_update(update),
            () = sleep_until(restore_at.unwrap_or(self.save_at)), if restore_at.is_some() => self.restore(),
            () = sleep_until(self.save_at), if should_save => self.save_in_background(),
            () = self.replan.notified() => self.is_plan_stale |= self.desired.version() != Version::ABSENT,
            Some(_saved) = self.saving.join_next() => {}
            Some(preparation) = self.preparations.recv() => self.prepare_takeover(preparation).await,
        }
        for _ in 1..UPDATES_MAX {
            let Some(update) = next_update(&self.store, &mut self.follow).now_or_never() else { return };
            self.apply_update(update);
        }
    }

    /// Whether the checkpoint is outdated and this process may write it. During a takeover, the old process
    /// owns the file until it hands over.
    fn needs_save(&self) -> bool {
        let owns_file = !self.takeover.is_in_progress() && !self.takeover.is_superseded();
        owns_file && self.saved_version != self.desired.version()
    }

    /// Writes the checkpoint that the successor process will start from.
    async fn prepare_takeover(&mut self, preparation: Preparation) {
        // A save in flight holds older state and would overwrite this checkpoint.
        while self.saving.join_next().await.is_some() {}
        if self.needs_save() {
            block_in_place(|| save(&self.checkpoint, &self.desired));
            self.saved_version = self.desired.version();
        }
        drop(preparation);
    }

    fn apply_update(&mut self, update: Update) {
        match update {
            Update::Page(page) => self.apply_page(page),
            Update::Revision(revision) => {
                self.watched_version = revision.version;
                self.is_plan_stale |= self.desired.apply(revision);
                self.condition.ok();
            }
            Update::Lost(lost) => self.handle_watch_lost(&lost),
        }
    }

    /// Adds a page to the list in progress. The last page replaces the desired state.
    fn apply_page(&mut self, page: Page) {
        let Page { records, revision, next, .. } = page;
        for record in records {
            self.listing.put(&record.key, &record.value);
        }
        if next.is_none() {
            let mut state = mem::take(&mut self.listing);
            state.set_version(revision);
            self.watched_version = revision;
            if state.has_unread() && self.restore_at.is_some() {
                // Only the checkpoint has the last readable values from before the restart.
                self.desired = self.load_checkpoint().unwrap_or_default();
            }
            self.desired = state.after(&self.desired);
            self.is_plan_stale = true;
            self.restore_at = None;
            self.condition.ok();
        }
    }

    fn handle_watch_lost(&mut self, lost: &Lost) {
        self.listing = W::default();
        let reason = chain(lost).to_string();
        tracing::warn!(error = reason, "cannot watch the metadata store; {} as before", W::WORK);
        match self.desired.version() {
            Version::ABSENT => self.condition.not_ready(reason),
            version => self.condition.ok_with(format!("as of revision {version}, because {reason}")),
        }
    }

    fn publish(&self) {
        let previous = Arc::clone(&self.plans.borrow());
        // Planning blocks for several milliseconds with thousands of records.
        let plan = block_in_place(|| previous.next(&self.desired));
        self.plans.send_replace(Arc::new(plan));
    }

    /// Uses the checkpoint as the desired state until the store is available.
    fn restore(&mut self) {
        self.restore_at = None;
        let Some(desired) = self.load_checkpoint() else { return };
        let version = desired.version();
        tracing::warn!(
            version = version.0,
            "{} from the checkpoint until the metadata store is available",
            W::WORK
        );
        self.condition.ok_with(format!("as of revision {version}, from the checkpoint"));
        self.saved_version = version;
        self.desired = desired;
        self.is_plan_stale = true;
    }

    /// Returns `None` if the checkpoint is missing or unreadable.
    fn load_checkpoint(&self) -> Option<W> {
        block_in_place(|| self.checkpoint.load()).unwrap_or_else(|error| {
            tracing::warn!(error = %chain(&error), "ignoring an unreadable checkpoint");
            None
        })
    }

    fn save_in_background(&mut self) {
        self.saved_version = self.desired.version();
        self.save_at = Instant::now() + CHECKPOINT_INTERVAL;
        let checkpoint = self.checkpoint.clone();
        let desired = self.desired.clone();
        self.saving.spawn_blocking(move || save(&checkpoint, &desired));
    }
}

/// Waits for the store to open, then for the next update. Cancel-safe.
async fn next_update(store: &LazyStore, follow: &mut Follow) -> Update {
    store.opened().await;
    follow.next().await
}

fn save<W: DesiredState>(checkpoint: &Checkpoint, desired: &W) {
    if let Err(error) = checkpoint.save(desired) {
        tracing::error!(error = %chain(&error), "could not save the {} to the checkpoint", W::RECORDS);
    }
}

#[cfg(test)]
mod tests;
