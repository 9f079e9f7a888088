//! Snapshots: what disks are at one moment is kept in the disks themselves, by the guest's process while it runs, and by their files
//! otherwise.

use futures::future::{join_all, try_join_all};
use uuid::Uuid;

use super::{Job, changed, done};
use crate::{
    editor::{EndSnapshot, ForgetSnapshot},
    images::files::apart,
    reconciler::{
        backoff::Failure,
        journal::{History, Journal},
        observed::{Made, Mark},
    },
    volumes::{VolumeError, Volumes},
};

impl Job<'_> {
    /// Takes a snapshot, or says why not. An earlier attempt may have left one by half, of which nobody knows.
    pub(super) async fn take_snapshot(self, id: Uuid) -> Result<(), String> {
        if self.keep(id).await.is_ok() {
            return Ok(());
        }
        // If this fails as well, the next attempt says why.
        drop(self.clear(id).await);
        let kept = self.keep(id).await;
        if kept.is_err() {
            drop(self.clear(id).await);
        }
        kept.map_err(|failure| failure.why)
    }

    /// Keeps how all disks are now.
    async fn keep(self, id: Uuid) -> Result<(), Failure> {
        if self.observed.run.is_some() {
            let guest = self.guest()?;
            if self.instance()?.snapshots.get(&id).is_some_and(|snapshot| snapshot.is_temporary) {
                guest.freeze().await?;
            }
            let taken = guest.snapshot(id).await;
            guest.thaw().await;
            return Ok(taken?);
        }
        let disks = self.instance()?.record().disks.iter();
        try_join_all(disks.map(async |disk| self.tools.volumes.snapshot(disk.volume, id).await)).await?;
        Ok(())
    }

    /// Takes a snapshot out of all disks that have it: by the guest if it runs with them. Another instance may have one of them by now;
    /// that keeps it until the volume goes.
    async fn clear(self, id: Uuid) -> Result<(), Failure> {
        let (instance, run) = (self.instance()?, self.observed.run.as_ref());
        if run.is_some() {
            self.guest()?.delete_snapshot(id).await?;
        }
        let Some(snapshot) = instance.snapshots.get(&id) else { return Ok(()) };
        let is_free = |volume: &Uuid| {
            let is_open = run.is_some_and(|run| run.disks.contains(volume));
            let owner = instance.volumes.get(volume).and_then(|record| record.instance);
            !is_open && owner.is_none_or(|owner| owner == instance.id)
        };
        let here = self.tools.volumes.present().await?;
        for volume in snapshot.volumes.intersection(&here).copied().filter(is_free) {
            self.tools.volumes.delete_snapshot(volume, id).await?;
        }
        Ok(())
    }

    pub(super) async fn end_snapshot(self, id: Uuid) -> Result<Made, Failure> {
        let Some(Mark::Taken(outcome)) = self.observed.snapshots.get(&id) else { return Err(changed()) };
        let change = EndSnapshot { id, outcome: outcome.clone() };
        self.tools.editor.edit(self.instance()?.project(), &self.tools.author, &change).await?;
        Ok(Made::Done)
    }

    pub(super) async fn drop_snapshot(self, id: Uuid) -> Result<Made, Failure> {
        done(self.clear(id).await)
    }

    pub(super) async fn forget_snapshot(self, id: Uuid) -> Result<Made, Failure> {
        let change = ForgetSnapshot { id };
        self.tools.editor.edit(self.instance()?.project(), &self.tools.author, &change).await?;
        Ok(Made::Done)
    }

    /// Whether every disk has a snapshot, before the guest or any of them is touched.
    pub(super) async fn check_restore(self, snapshot: Uuid) -> Result<Made, Failure> {
        for id in self.instance()?.record().disks.iter().map(|disk| disk.volume) {
            if !self.tools.volumes.has_snapshot(id, snapshot).await? {
                return Ok(Made::Snapshot(Err(format!(
                    "volume {id} has no snapshot {snapshot}; nothing was changed"
                ))));
            }
        }
        Ok(Made::Done)
    }

    /// Takes all disks back to a snapshot. No guest runs.
    pub(super) async fn restore(self, snapshot: Uuid) -> Result<Made, Failure> {
        let (instance, tools) = (self.instance()?, self.tools);
        let disks: Vec<Uuid> = instance.record().disks.iter().map(|disk| disk.volume).collect();
        for id in &disks {
            // Copies do not go back.
            if self.observed.copies.counts(instance, *id) {
                self.count(*id, None).await?;
            }
        }
        let restores = instance.record().restore.map_or(0, |restore| restore.count);
        let past = History { restores, is_clean: false, ..self.observed.past.clone() };
        take_back(&tools.volumes, (&disks, snapshot), &tools.diary, (self.id, past)).await?;
        Ok(Made::Done)
    }
}

/// Takes disks back to a snapshot, and writes down what was done. Before that, no guest may write to them: a new process would take them back once more,
/// and what was written since would be lost.
async fn take_back(
    volumes: &Volumes,
    (disks, snapshot): (&[Uuid], Uuid),
    diary: &Journal,
    (instance, past): (Uuid, History),
) -> Result<(), Failure> {
    // None is broken off because another one has failed.
    let taken = join_all(disks.iter().map(|disk| volumes.restore(*disk, snapshot))).await;
    taken.into_iter().collect::<Result<(), VolumeError>>()?;
    let diary = diary.clone();
    Ok(apart(move || diary.write(instance, &past)).await?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::*;

    #[tokio::test]
    #[ignore = "needs qemu-img"]
    async fn disks_are_back_only_when_a_new_process_will_know_that() {
        let place = TempDir::new().unwrap();
        let volumes = Volumes::new(place.path()).unwrap();
        let diary = Journal::open(place.path()).unwrap();
        let [instance, disk, snapshot] = [(); 3].map(|()| Uuid::now_v7());
        volumes.ready(disk, 1 << 20, None).await.unwrap();
        volumes.snapshot(disk, snapshot).await.unwrap();
        let (disks, past) = ([disk], History { restores: 1, ..History::default() });
        let take = || take_back(&volumes, (&disks, snapshot), &diary, (instance, past.clone()));
        // As good as a disk that is full.
        fs::remove_dir(place.path().join("instances")).unwrap();
        take().await.unwrap_err();
        Journal::open(place.path()).unwrap();
        take().await.unwrap();
        assert_eq!(diary.read(instance), Some(past));
    }
}
