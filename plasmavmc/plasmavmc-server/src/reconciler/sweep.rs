//! Deletes the files of volumes as it was ordered, and finds what is left of instances that are not there any more: deleted while the machine was
//! away, or never come to be.
//!
//! Nothing goes because a copy of the records does not have it: the store itself has to say so.

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use metadata_store::{MetadataStore as _, Page, Scan, StoreError, Version};
use photon_records::unix_ms;
use tokio::{
    sync::{mpsc, watch},
    time::{MissedTickBehavior, interval},
};
use uuid::Uuid;

use super::{backoff::Failure, job::Tools};
use crate::{
    copies::Released,
    deletions,
    metadata::{
        ServiceStore,
        keys::{self, Kind},
    },
    plan::Plan,
};

/// Between two looks at everything. A port without an instance may be as old.
const SWEEP_EVERY: Duration = Duration::from_millis(SWEEP_EVERY_MS);
const SWEEP_EVERY_MS: u64 = 600 * 1_000;
/// Between two looks at the trash, and for orphans.
const REVIEW_EVERY: Duration = Duration::from_secs(5);
/// So long after its order, others finish a deletion whose machine is dead. One that only starts again is back by then.
const DELETED_WITHIN_MS: u64 = 3_600 * 1_000;
/// So many looks after an image was used the last time, it goes.
const IMAGES_STAY: u32 = 6;

/// Looks for what is left.
pub(super) struct Sweeper {
    tools: Arc<Tools>,
    plans: watch::Receiver<Arc<Plan>>,
    /// Who gets the instances that were found and are not in the plan.
    strays: mpsc::Sender<BTreeSet<Uuid>>,
    /// Images that were used since the last ones have gone.
    images: BTreeSet<Uuid>,
    looks: u32,
    /// Volumes that nobody knows. The log has them already.
    unknown: BTreeSet<Uuid>,
}

impl Sweeper {
    pub(super) fn new(
        tools: Arc<Tools>,
        plans: watch::Receiver<Arc<Plan>>,
        strays: mpsc::Sender<BTreeSet<Uuid>>,
    ) -> Self {
        Self { tools, plans, strays, images: BTreeSet::new(), looks: 0, unknown: BTreeSet::new() }
    }

    /// Goes on for as long as it is polled.
    pub(super) async fn run(mut self) {
        self.tools.editor.store().opened().await;
        drop(self.plans.wait_for(|plan| plan.version > Version::ABSENT).await);
        let mut ticks = interval(SWEEP_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (mut ordered, mut released, mut reviews) =
            (BTreeSet::new(), Released::new(), interval(REVIEW_EVERY));
        reviews.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_time = tokio::select! {
                _ = ticks.tick() => true,
                _ = reviews.tick() => {
                    self.review(&mut released).await;
                    false
                }
                changed = self.plans.changed() => match changed {
                    Ok(()) => false,
                    Err(_ending) => return,
                },
            };
            let plan = Arc::clone(&self.plans.borrow_and_update());
            // What was deleted takes room until its files are gone.
            if is_time || !plan.deletions.is_subset(&ordered) {
                for id in &plan.deletions {
                    self.note("volumes", self.tools.copies.discard(*id).await.map_err(Failure::from));
                }
            }
            ordered.clone_from(&plan.deletions);
            if is_time {
                self.note("instances", self.instances(&plan).await);
                self.note("ports", self.ports().await);
                self.note("instances of dead nodes", self.deletions().await);
                let images = self.images(&plan).await;
                self.note("images", images);
            }
        }
    }

    /// Looks after the trash, and for orphans.
    async fn review(&mut self, released: &mut Released) {
        self.note("trash", self.tools.copies.review_trash(released).await.map_err(Failure::from));
        let plan = Arc::clone(&self.plans.borrow());
        self.note("incoming guests", self.tools.clear_incoming(&plan).await);
        self.note("temporary snapshots", self.tools.clear_temporary_snapshots(&plan).await);
        let unknown = self.unknown(&plan).await;
        self.note("unknown volumes", unknown);
    }

    fn note(&self, what: &str, swept: Result<(), Failure>) {
        if let Err(Failure { why, .. }) = swept {
            tracing::warn!(
                what,
                %why,
                "garbage collection failed, and will be retried"
            );
        }
    }

    /// Tells of volumes that have files here and no record, once of each. They stay, as somebody may need them.
    async fn unknown(&mut self, plan: &Plan) -> Result<(), Failure> {
        let known = plan.volumes.keys().copied().collect();
        let unknown = self.tools.copies.unknown(&known).await?;
        for id in unknown.difference(&self.unknown) {
            tracing::warn!(volume = %id, "a volume has files here, but no record, and their deletion was not requested; see `photon vm orphan list`");
        }
        self.tools.tally.found_unknown(unknown.len());
        self.unknown = unknown;
        Ok(())
    }

    /// Has somebody look after all instances of which there is something here, and which the plan does not have.
    async fn instances(&self, plan: &Plan) -> Result<(), Failure> {
        let mut found = self.tools.hypervisor.present().await?;
        found.extend(self.tools.diary.all()?);
        found.extend(ids(self.tools.editor.store(), &keys::guests(&self.tools.machine)).await?);
        found.retain(|id| !plan.instances.contains_key(id) && !self.tools.templates.is_booting(*id));
        found.retain(|id| !self.tools.hypervisor.is_incoming(*id));
        if !found.is_empty() {
            // Nobody is there any more when the process ends.
            drop(self.strays.send(found).await);
        }
        Ok(())
    }

    /// Deletes images that nobody has used here for some time. What volumes go on from stays in any case.
    async fn images(&mut self, plan: &Plan) -> Result<(), Failure> {
        self.images.extend(plan.instances.values().flat_map(|instance| instance.images.keys().copied()));
        self.images.extend(plan.templates.values().map(|mold| mold.template.image));
        self.looks += 1;
        if self.looks.is_multiple_of(IMAGES_STAY) {
            // What a disk goes on from, its folder says. Where that is not mounted, it could be any of them.
            for id in plan.volumes.keys() {
                if self.tools.volumes.has_lost(*id)? {
                    return Ok(());
                }
            }
            self.tools.images.keep_only(&mem::take(&mut self.images)).await?;
        }
        Ok(())
    }

    /// Deletes ports that were made for instances which have never come to be. The machines take turns.
    async fn ports(&self) -> Result<(), Failure> {
        if !self.has_turn().await? {
            return Ok(());
        }
        let made = self.tools.networks.made_before(unix_ms().saturating_sub(SWEEP_EVERY_MS)).await?;
        if made.is_empty() {
            return Ok(());
        }
        let instances = ids(self.tools.editor.store(), &keys::all(Kind::Instance, None)).await?;
        for left in made.iter().filter(|left| !instances.contains(&left.instance)) {
            tracing::info!(instance = %left.instance, "a port goes, as its instance has never come to be");
            self.tools.networks.clear(left).await?;
        }
        Ok(())
    }

    /// Finishes what dead machines were to delete long ago. The machines take turns.
    async fn deletions(&self) -> Result<(), Failure> {
        let Tools { editor, networks, author, .. } = &*self.tools;
        let hosts = editor.hosts().all().await?;
        let dead = hosts.iter().filter(|(_, host)| host.is_dead);
        let dead: Vec<String> = dead.map(|(machine, _)| machine.clone()).collect();
        if dead.is_empty() || !self.has_turn().await? {
            return Ok(());
        }
        let ordered_unix_ms = unix_ms().saturating_sub(DELETED_WITHIN_MS);
        for machine in &dead {
            deletions::finish((editor, networks), author, (machine, ordered_unix_ms)).await?;
        }
        Ok(())
    }

    /// Whether it is this machine that looks after what belongs to none.
    async fn has_turn(&self) -> Result<bool, StoreError> {
        let machines = names(self.tools.editor.store(), keys::MACHINES).await?;
        Ok(is_turn(&machines, &self.tools.machine, unix_ms() / SWEEP_EVERY_MS))
    }
}

/// Whether it is a machine's turn, of all that there are. One that is away misses its own.
fn is_turn(machines: &[String], own: &str, turn: u64) -> bool {
    let count = u64::try_from(machines.len()).unwrap_or(u64::MAX).max(1);
    let index = usize::try_from(turn % count).unwrap_or_default();
    machines.get(index).is_none_or(|name| name == own)
}

/// The last parts of all keys under a prefix.
async fn names(store: &ServiceStore, prefix: &str) -> Result<Vec<String>, StoreError> {
    let scan = Scan { value_bytes_max: Some(0), ..Scan::under(prefix) };
    let (mut names, mut token) = (Vec::new(), None);
    loop {
        let Page { records, next, .. } = store.page(&scan, token.as_ref()).await?;
        let last = |key: &str| key.rsplit('/').next().unwrap_or_default().to_owned();
        names.extend(records.iter().map(|found| last(&found.key)));
        token = next;
        if token.is_none() {
            return Ok(names);
        }
    }
}

/// The same of keys that end with ids.
async fn ids(store: &ServiceStore, prefix: &str) -> Result<BTreeSet<Uuid>, StoreError> {
    Ok(names(store, prefix).await?.iter().filter_map(|name| name.parse().ok()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_take_turns() {
        let machines = ["a", "b", "c"].map(str::to_owned);
        for own in &machines {
            assert_eq!((0..6).filter(|turn| is_turn(&machines, own, *turn)).count(), 2);
        }
        for turn in 0..6 {
            assert_eq!(machines.iter().filter(|own| is_turn(&machines, own, turn)).count(), 1);
            assert!(is_turn(&[], "a", turn), "the only one may not have said yet that it is there");
        }
    }
}
