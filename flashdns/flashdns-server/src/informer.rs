//! The informer: watches the metadata store and publishes a catalog after each revision.
//!
//! The catalog is a function of the records, computed by [`state`]; this module only drives the I/O. Each
//! revision and each full listing is published atomically. While the store is unreachable, the last catalog
//! stays in service and [`ServingStatus`] reports its age. It also stays in service until a relist is
//! complete. A checkpoint is saved periodically after changes, and at shutdown.

pub(crate) mod publisher;
mod serving;
pub(crate) mod state;

use std::{
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::OptionFuture;
use metadata_store::{Follow, Lost, Page, Revision, Update, Version};
use photon_runtime::errors::chain;
use tokio::{
    sync::Notify,
    task::{JoinError, JoinSet, block_in_place},
};
use tokio_util::sync::CancellationToken;

use self::{
    publisher::{Publisher, SigningResult},
    state::{Loading, Merged, State},
};
use crate::{
    checkpoint::{Checkpoint, CheckpointError, CheckpointStore},
    clock,
    metadata::{ServiceStore, keys},
    serving_status::ServingStatus,
};

/// Keeps the data plane in sync with the metadata store.
#[derive(Debug)]
pub(crate) struct Informer {
    store: ServiceStore,
    follow: Follow,
    publisher: Publisher,
    serving_status: ServingStatus,
    checkpoints: CheckpointStore,
    checkpoint_interval: Duration,
    /// The listing in progress. It is not served until it is complete.
    loading: Loading,
    state: Option<State>,
    merges: JoinSet<Merged>,
    /// The running checkpoint save, if any. It returns the saved revision.
    saving: JoinSet<Result<Version, CheckpointError>>,
    saved_revision: Version,
    save_due: Instant,
    /// A zone was signed since the last save began.
    has_new_signatures: bool,
    /// A node that was off may read a DNSSEC key before it has the key that sealed it.
    pub(crate) sealing_keys_changed: Arc<Notify>,
}

/// An event for the informer's main loop.
enum InformerEvent {
    Update(Update),
    Merged(Result<Merged, JoinError>),
    Saved(Result<Result<Version, CheckpointError>, JoinError>),
    SaveDue,
    SealingKeysChanged,
    Signed(Box<SigningResult>),
}

impl Informer {
    pub(crate) fn new(
        store: ServiceStore,
        publisher: Publisher,
        serving_status: ServingStatus,
        checkpoints: CheckpointStore,
        checkpoint_interval: Duration,
    ) -> Informer {
        Informer {
            follow: Follow::new(Arc::new(store.clone()), keys::PREFIX),
            store,
            publisher,
            serving_status,
            checkpoints,
            checkpoint_interval,
            loading: Loading::default(),
            state: None,
            merges: JoinSet::new(),
            saving: JoinSet::new(),
            saved_revision: Version(0),
            save_due: Instant::now(),
            has_new_signatures: false,
            sealing_keys_changed: Arc::default(),
        }
    }

    /// Serves a checkpoint until the store is reachable.
    pub(crate) fn restore(&mut self, checkpoint: Checkpoint) {
        let age = u64::try_from(clock::unix_ms() - checkpoint.written_unix_ms).unwrap_or(0);
        let revision = checkpoint.revision;
        let state = State::restore(checkpoint);
        self.publisher.restore(&state);
        self.serving_status.record_checkpoint(revision, Duration::from_millis(age));
        tracing::info!(
            revision = revision.0,
            age_ms = age,
            "serving from the checkpoint until the metadata store is reachable"
        );
    }

    /// Watches the store until `shutdown`, then saves a checkpoint.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) {
        if shutdown.run_until_cancelled(self.store.opened()).await.is_none() {
            return;
        }
        while let Some(event) = shutdown.run_until_cancelled(self.next_event()).await {
            self.handle(event);
        }
        self.save_last().await;
    }

    async fn next_event(&mut self) -> InformerEvent {
        let wants_save = self.saving.is_empty() && self.needs_save();
        let save_due = tokio::time::Instant::from_std(self.save_due);
        let save_due: OptionFuture<_> = wants_save.then(|| tokio::time::sleep_until(save_due)).into();
        tokio::select! {
            update = self.follow.next() => InformerEvent::Update(update),
            Some(merged) = self.merges.join_next() => InformerEvent::Merged(merged),
            Some(save_result) = self.saving.join_next() => InformerEvent::Saved(save_result),
            Some(signed) = self.publisher.next_signed() => InformerEvent::Signed(Box::new(signed)),
            () = self.sealing_keys_changed.notified() => InformerEvent::SealingKeysChanged,
            Some(()) = save_due => InformerEvent::SaveDue,
        }
    }

    fn handle(&mut self, event: InformerEvent) {
        match event {
            InformerEvent::Update(Update::Page(page)) => self.load(page),
            InformerEvent::Update(Update::Revision(revision)) => self.apply(&revision),
            InformerEvent::Update(Update::Lost(lost)) => self.on_watch_lost(&lost),
            InformerEvent::Merged(Ok(merged)) => self.finish_merge(merged),
            InformerEvent::Merged(Err(error)) => {
                tracing::error!(%error, "merging a zone failed; it is served unmerged")
            }
            InformerEvent::Saved(save_result) => self.on_save_finished(save_result),
            InformerEvent::SaveDue => self.begin_save(),
            InformerEvent::SealingKeysChanged => {
                if let Some(state) = &self.state {
                    self.publisher.sign_again(state);
                }
            }
            InformerEvent::Signed(signed) => {
                self.publisher.finish(*signed);
                self.has_new_signatures = true;
            }
        }
    }

    /// Adds a page of the listing, and publishes the whole listing after its last page.
    fn load(&mut self, page: Page) {
        let Page { records, revision, next, .. } = page;
        block_in_place(|| records.into_iter().for_each(|record| self.loading.add(record)));
        if next.is_none() {
            let listing = mem::take(&mut self.loading);
            self.replace(block_in_place(|| listing.finish(revision)));
        }
    }

    fn replace(&mut self, state: State) {
        // Discard merges that belong to the previous state.
        self.merges = JoinSet::new();
        self.publisher.replace(&state);
        self.serving_status.record_loaded(state.version());
        let revision = state.version().0;
        let zones = self.serving_status.zone_count();
        tracing::info!(revision, zones, "zones loaded from the metadata store");
        self.state = Some(state);
    }

    fn on_watch_lost(&mut self, lost: &Lost) {
        tracing::warn!(error = %chain(lost), "lost the watch on the metadata store; serving the last known zones");
        self.serving_status.record_error(chain(lost).to_string());
        self.loading = Loading::default();
    }

    fn apply(&mut self, revision: &Revision) {
        let Some(state) = &mut self.state else { return };
        let touched = match state.is_heavy(revision) {
            true => block_in_place(|| state.apply(revision)),
            false => state.apply(revision),
        };
        for merge in state.begin_merges(&touched) {
            self.merges.spawn_blocking(|| merge.run());
        }
        let version = state.version();
        self.publisher.update(state, touched);
        self.serving_status.record_applied(version);
    }

    fn finish_merge(&mut self, merged: Merged) {
        if let Some(state) = &mut self.state {
            let touched = state.finish_merge(merged);
            self.publisher.update(state, touched);
        }
    }

    fn needs_save(&self) -> bool {
        self.has_new_signatures
            || self.state.as_ref().is_some_and(|state| state.version() != self.saved_revision)
    }

    fn begin_save(&mut self) {
        let Some(state) = &self.state else { return };
        self.save_due = Instant::now() + self.checkpoint_interval;
        self.has_new_signatures = false;
        let zones = self.publisher.zones();
        let version = state.version();
        let checkpoints = self.checkpoints.clone();
        self.saving.spawn_blocking(move || {
            checkpoints.save_zones(version, clock::unix_ms(), &zones)?;
            Ok(version)
        });
    }

    fn on_save_finished(&mut self, save_result: Result<Result<Version, CheckpointError>, JoinError>) {
        // Reset this first, so that a failed save is retried.
        self.saved_revision = Version::ABSENT;
        match save_result {
            Ok(Ok(version)) => {
                self.saved_revision = version;
                self.serving_status.record_saved(version);
            }
            Ok(Err(error)) => tracing::error!(error = %chain(&error), "could not save the checkpoint"),
            Err(error) => tracing::error!(%error, "could not save the checkpoint"),
        }
    }

    async fn save_last(&mut self) {
        while let Some(save_result) = self.saving.join_next().await {
            self.on_save_finished(save_result);
        }
        if self.needs_save() {
            self.begin_save();
        }
        while let Some(save_result) = self.saving.join_next().await {
            self.on_save_finished(save_result);
        }
    }
}
