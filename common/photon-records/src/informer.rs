//! The informer: lists and watches records, and publishes a new data plane plan after each change.
//!
//! While the metadata store is away, the last plan stays, and a restart goes on with the checkpoint; but a machine that starts first gives
//! the store a moment, so that it does not work by what has long changed.

use std::{mem, path::Path, sync::Arc, time::Duration};

use futures::FutureExt as _;
use metadata_store::{Follow, LazyStore, Lost, Page, Update, Version};
use photon_runtime::{Condition, Preparation, StartError, Takeover, errors::chain};
use tokio::{
    sync::{mpsc, watch},
    task::{JoinSet, block_in_place},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{DesiredState, Plan, checkpoint::Checkpoint};

/// How long the store has until the checkpoint counts.
const FRESH_WITHIN: Duration = Duration::from_secs(2);
/// How often changes are saved for a restart.
const SAVE_EVERY: Duration = Duration::from_secs(10);
/// Updates that are there at once and make one plan.
const UPDATES_MAX: usize = 256;

/// Follows the records under a prefix, and hands out a new plan after each change. It begins with a checkpoint while the store is away.
#[derive(Debug)]
pub struct Informer<W, P> {
    store: LazyStore,
    follow: Follow,
    plans: watch::Sender<Arc<P>>,
    condition: Condition,
    checkpoints: Checkpoint,
    /// A list that is not complete.
    listing: W,
    wanted: W,
    /// Whether the plan is behind what is wanted.
    is_due: bool,
    /// Until the records are there, when the checkpoint has to do.
    restore_at: Option<Instant>,
    saved: Version,
    save_at: Instant,
    /// The one save that may be under way.
    saving: JoinSet<()>,
    takeover: Takeover,
    /// The next process begins with the checkpoint, and waits for it.
    preparations: mpsc::Receiver<Preparation>,
}

impl<W: DesiredState, P: Plan<W>> Informer<W, P> {
    /// A feed, and the plans that it makes, beginning with the `first` one. Its checkpoint is in `data_dir`, which is made if it is not there.
    ///
    /// # Errors
    /// When there can be no such folder.
    pub fn new(
        store: LazyStore,
        prefix: &'static str,
        data_dir: &Path,
        first: P,
        condition: Condition,
    ) -> Result<(Self, watch::Receiver<Arc<P>>), StartError> {
        let (plans, receiver) = watch::channel(Arc::new(first));
        let feed = Self {
            follow: Follow::new(Arc::new(store.clone()), prefix),
            store,
            plans,
            condition,
            checkpoints: Checkpoint::open(data_dir, W::FILE)?,
            listing: W::default(),
            wanted: W::default(),
            is_due: false,
            restore_at: Some(Instant::now() + FRESH_WITHIN),
            saved: Version::ABSENT,
            save_at: Instant::now(),
            saving: JoinSet::new(),
            takeover: Takeover::default(),
            preparations: Takeover::default().preparations(),
        };
        Ok((feed, receiver))
    }

    /// Goes on where the old process is at this moment, and has the next one do the same.
    #[must_use]
    pub fn pass_on(mut self, takeover: &Takeover) -> Self {
        (self.takeover, self.preparations) = (takeover.clone(), takeover.preparations());
        if takeover.is_under_way() {
            self.restore_at = Some(Instant::now());
        }
        self
    }

    /// Follows until `stopping`, then saves.
    pub async fn run(mut self, stopping: CancellationToken) {
        while stopping.run_until_cancelled(self.step()).await.is_some() {
            if mem::take(&mut self.is_due) {
                self.publish();
            }
        }
        while self.saving.join_next().await.is_some() {}
        if self.is_unsaved() {
            block_in_place(|| save(&self.checkpoints, &self.wanted));
        }
    }

    /// Waits for something to happen and takes it.
    async fn step(&mut self) {
        let restore_at = self.restore_at;
        let is_unsaved = self.is_unsaved() && self.saving.is_empty();
        tokio::select! {
            update = next(&self.store, &mut self.follow) => self.take(update),
            () = sleep_until(restore_at.unwrap_or(self.save_at)), if restore_at.is_some() => self.restore(),
            () = sleep_until(self.save_at), if is_unsaved => self.save(),
            Some(_saved) = self.saving.join_next() => {}
            Some(ready) = self.preparations.recv() => self.prepare(ready).await,
        }
        for _ in 1..UPDATES_MAX {
            let Some(update) = next(&self.store, &mut self.follow).now_or_never() else { return };
            self.take(update);
        }
    }

    /// Whether there is something new to save. The file is one process's at a time: the old one's until it has nothing more to say.
    fn is_unsaved(&self) -> bool {
        let is_own = !self.takeover.is_under_way() && !self.takeover.is_followed();
        is_own && self.saved != self.wanted.version()
    }

    /// Saves what another process is to begin with.
    async fn prepare(&mut self, ready: Preparation) {
        // One that is under way is older, and would replace this one.
        while self.saving.join_next().await.is_some() {}
        if self.is_unsaved() {
            block_in_place(|| save(&self.checkpoints, &self.wanted));
            self.saved = self.wanted.version();
        }
        drop(ready);
    }

    fn take(&mut self, update: Update) {
        match update {
            Update::Page(page) => self.list(page),
            Update::Revision(revision) => {
                self.is_due |= self.wanted.apply(revision);
                self.condition.ok();
            }
            Update::Lost(lost) => self.note_lost(&lost),
        }
    }

    /// Takes a page of the list. What is wanted is replaced when the list is complete.
    fn list(&mut self, page: Page) {
        let Page { records, revision, next, .. } = page;
        for record in records {
            self.listing.put(&record.key, &record.value);
        }
        if next.is_none() {
            let mut listed = mem::take(&mut self.listing);
            listed.set_version(revision);
            if listed.has_unread() && self.restore_at.is_some() {
                // What this program could read before its start is nowhere else.
                self.wanted = self.recall().unwrap_or_default();
            }
            self.wanted = listed.after(&self.wanted);
            (self.is_due, self.restore_at) = (true, None);
            self.condition.ok();
        }
    }

    fn note_lost(&mut self, lost: &Lost) {
        self.listing = W::default();
        let why = chain(lost).to_string();
        tracing::warn!(error = why, "cannot watch the metadata store; {} as before", W::WORK);
        match self.wanted.version() {
            Version::ABSENT => self.condition.not_ready(why),
            version => self.condition.ok_with(format!("as of revision {version}, because {why}")),
        }
    }

    fn publish(&self) {
        let before = Arc::clone(&self.plans.borrow());
        // Thousands of records take some milliseconds.
        let plan = block_in_place(|| before.next(&self.wanted));
        self.plans.send_replace(Arc::new(plan));
    }

    /// Goes on with what was saved, until the store is there.
    fn restore(&mut self) {
        self.restore_at = None;
        let Some(wanted) = self.recall() else { return };
        let version = wanted.version();
        tracing::warn!(
            version = version.0,
            "{} from the checkpoint until the metadata store is available",
            W::WORK
        );
        self.condition.ok_with(format!("as of revision {version}, from the checkpoint"));
        (self.saved, self.wanted, self.is_due) = (version, wanted, true);
    }

    /// What was saved, if it is there and can be read.
    fn recall(&self) -> Option<W> {
        block_in_place(|| self.checkpoints.load()).unwrap_or_else(|error| {
            tracing::warn!(error = %chain(&error), "the checkpoint is not used");
            None
        })
    }

    fn save(&mut self) {
        (self.saved, self.save_at) = (self.wanted.version(), Instant::now() + SAVE_EVERY);
        let (checkpoints, wanted) = (self.checkpoints.clone(), self.wanted.clone());
        self.saving.spawn_blocking(move || save(&checkpoints, &wanted));
    }
}

/// The next update, once there is a store. One that is dropped loses nothing.
async fn next(store: &LazyStore, follow: &mut Follow) -> Update {
    store.opened().await;
    follow.next().await
}

fn save<W: DesiredState>(checkpoints: &Checkpoint, wanted: &W) {
    if let Err(error) = checkpoints.save(wanted) {
        tracing::error!(error = %chain(&error), "{} are not saved for a restart", W::RECORDS);
    }
}

#[cfg(test)]
mod tests;
