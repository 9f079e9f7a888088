//! The copies of an instance's disks at another machine.

use plasmavmc_proto::v1::OpenCopyRequest;
use uuid::Uuid;

use super::{Job, changed};
use crate::{
    editor::{CountCopy, PlaceCopy, Stored},
    hypervisor::{MirrorState, MirrorTarget},
    metadata::{keys::Kind, records::VolumeRecord},
    reconciler::{backoff::Failure, observed::Made, steps::Step},
};

impl Job<'_> {
    /// Has a copy get all that the guest writes from now on. It is the same as the disk still, so nothing has to be copied.
    pub(super) async fn join_copy(self, id: Uuid) -> Result<Made, Failure> {
        let twin = self.instance()?.volumes.get(&id).and_then(|volume| volume.copies.first());
        let joined = async {
            let way = self.way(id, twin.ok_or_else(changed)?, false).await?;
            Ok::<_, Failure>(self.guest()?.join(id, Some(way)).await?)
        };
        match joined.await {
            Ok(()) => self.copy(id, true, twin.cloned()).await,
            Err(Failure { why, .. }) => {
                tracing::warn!(instance = %self.id, volume = %id, %why, "a disk's copy was abandoned, and will be rebuilt");
                self.part_copy(id).await
            }
        }
    }

    /// Gives a copy up that does not get what the guest writes. Everybody knows that before the guest goes on.
    pub(super) async fn part_copy(self, id: Uuid) -> Result<Made, Failure> {
        self.count(id, None).await?;
        self.guest()?.part(id).await?;
        self.copy(id, false, None).await
    }

    /// Gives a disk more room, if it has less. A copy is as large as the disk, or there is none.
    pub(super) async fn grow_disk(self, id: Uuid) -> Result<Made, Failure> {
        let (instance, guest) = (self.instance()?, self.guest()?);
        let bytes = instance.volumes.get(&id).ok_or_else(changed)?.size_bytes;
        if !guest.lacks_room(id, bytes).await? {
            return Ok(Made::Done);
        }
        let is_alone = self.observed.copies.pair(instance, id) == MirrorState::Alone;
        let made = if is_alone { Made::Done } else { self.part_copy(id).await? };
        guest.grow_disk(id, bytes).await?;
        Ok(made)
    }

    /// Begins to fill a copy at another machine.
    pub(super) async fn fill_copy(self, id: Uuid) -> Result<Made, Failure> {
        let (instance, machine) = (self.instance()?, self.tools.machine.as_str());
        let others = instance.record().disks.iter().map(|disk| disk.volume).filter(|other| *other != id);
        let mut twins = others.filter_map(|other| instance.volumes.get(&other)?.twin.as_deref());
        let near = instance.record().destination.as_deref().or_else(|| twins.next());
        let change = PlaceCopy { id, machine, near };
        let (placed, _) = self.tools.editor.edit(instance.project(), &self.tools.author, &change).await?;
        let twin = placed.twin.ok_or_else(changed)?;
        let way = self.way(id, &twin, true).await?;
        self.guest()?.fill(id, way).await?;
        self.copy(id, false, Some(twin)).await
    }

    /// Has a copy count that was filled.
    pub(super) async fn count_copy(self, id: Uuid) -> Result<Made, Failure> {
        let twin = self.instance()?.volumes.get(&id).and_then(|volume| volume.twin.clone());
        // An earlier attempt may have come any way, and what counts already must not be taken apart.
        match self.guest()?.pairs().await?.get(&id) {
            Some(MirrorState::Filled) => self.guest()?.join(id, None).await?,
            Some(MirrorState::Joined) => {}
            _ => return Err(changed()),
        }
        self.count(id, twin.as_deref()).await?;
        self.copy(id, true, twin).await
    }

    /// Makes sure that it is known whether the copies of all disks count, before a guest begins or goes on: what it writes has to get there, or they do
    /// not any more. The copy of the records may be older than what was said last.
    pub(super) async fn ensure_counts_are_known(self) -> Result<(), Failure> {
        let instance = self.instance()?;
        for (id, volume) in &instance.volumes {
            if !instance.record().recovers && volume.twin.is_none() {
                continue;
            }
            let stored: Stored<VolumeRecord> =
                self.tools.editor.get(Kind::Volume, instance.project(), *id).await?;
            if stored.record.copies.is_empty() == self.observed.copies.counts(instance, *id) {
                return Err(changed());
            }
        }
        Ok(())
    }

    /// Says which machine has a copy of a volume with all that is acknowledged, if any has.
    pub(super) async fn count(self, id: Uuid, copy: Option<&str>) -> Result<(), Failure> {
        let change = CountCopy { id, machine: &self.tools.machine, copy };
        self.tools.editor.edit(self.instance()?.project(), &self.tools.author, &change).await?;
        Ok(())
    }

    /// Has another machine close its copy of a volume that nobody uses any more. If that does not answer, the copy stays open until it is deleted, or
    /// opened for somebody else.
    pub(super) async fn close_copy(self, id: Uuid) -> Result<(), Failure> {
        let volume = self.instance()?.volumes.get(&id);
        let Some(twin) = volume.and_then(|volume| volume.twin.as_deref()) else { return Ok(()) };
        if let Err(status) = self.tools.ways.close(twin, id.to_string()).await {
            tracing::info!(volume = %id, machine = twin, why = status.message(), "the copy of a volume stays open for a while");
        }
        Ok(())
    }

    /// Opens the way to a copy, and closes it for all who had one before.
    async fn way(self, id: Uuid, twin: &str, is_new: bool) -> Result<MirrorTarget, Failure> {
        let request = OpenCopyRequest {
            volume_id: id.to_string(),
            instance_id: self.id.to_string(),
            epoch: self.instance()?.record().epoch,
            machine: self.tools.machine.clone(),
            key: Vec::new(),
            is_new,
            keeps_snapshots: self
                .observed
                .done
                .contains(&Step::SendSnapshots(id, self.instance()?.record().generation)),
        };
        Ok(self.tools.ways.open(twin, request).await?)
    }

    /// How the copy of a disk is doing after all that.
    async fn copy(self, id: Uuid, counts: bool, machine: Option<String>) -> Result<Made, Failure> {
        let pairs = self.guest()?.pairs().await?;
        Ok(Made::Copy { id, is_at: (counts, machine), pairs })
    }
}
