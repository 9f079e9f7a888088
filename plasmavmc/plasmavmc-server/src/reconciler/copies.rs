//! Plans the steps for an instance's disk replicas. Pure.
//!
//! Before a guest writes anything, either its copies get that too, or everybody knows that they do not count any more. Whatever else is done for them
//! is done beside, and keeps the instance from nothing.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use uuid::Uuid;

use super::{run::Run, steps::Step};
use crate::{hypervisor::MirrorState, plan::Instance};

/// After a copy could not be filled, or has failed.
const AGAIN_AFTER: Duration = Duration::from_secs(30);

/// What is known of the copies of an instance's disks.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// As the guest's process has them.
    pub(super) pairs: BTreeMap<Uuid, MirrorState>,
    /// They may be otherwise by now: something was not done, or not all of it.
    is_unsure: bool,
    /// At which machines they are, as far as this process has begun with them.
    machines: BTreeMap<Uuid, String>,
    /// Whether they count, as was said last. The records know that in a moment.
    counted: BTreeMap<Uuid, bool>,
    /// Why there is none, and when that was.
    failed: Option<(String, Instant)>,
}

impl Copies {
    /// How the copy of a disk is doing. One that is at another machine than it should be is of no use.
    pub(super) fn pair(&self, instance: &Instance, disk: Uuid) -> MirrorState {
        let pair = self.pairs.get(&disk).copied().unwrap_or(MirrorState::Alone);
        let twin = instance.volumes.get(&disk).and_then(|volume| volume.twin.as_ref());
        let is_right = match self.machines.get(&disk) {
            Some(machine) => Some(machine) == twin,
            // Another process has begun with it. If it counts, it is where the records say.
            None => self.counts(instance, disk),
        };
        if pair == MirrorState::Alone || is_right { pair } else { MirrorState::Failed }
    }

    /// Whether a copy would do in place of the disk if this machine were lost.
    pub(super) fn counts(&self, instance: &Instance, disk: Uuid) -> bool {
        let is_said = || instance.volumes.get(&disk).is_some_and(|volume| !volume.copies.is_empty());
        self.counted.get(&disk).copied().unwrap_or_else(is_said)
    }

    /// Whether somebody has to look how they are doing.
    pub(super) fn are_changing(&self) -> bool {
        self.is_unsure
            || self.pairs.values().any(|pair| !matches!(pair, MirrorState::Alone | MirrorState::Joined))
    }

    /// Somebody has looked.
    pub(super) fn see(&mut self, pairs: BTreeMap<Uuid, MirrorState>) {
        (self.pairs, self.is_unsure) = (pairs, false);
    }

    pub(super) fn doubt(&mut self) {
        self.is_unsure = true;
    }

    /// How far the slowest copy is that is being filled.
    pub(super) fn percent(&self) -> u8 {
        self.pairs
            .values()
            .filter_map(|pair| if let MirrorState::Filling(done) = pair { Some(*done) } else { None })
            .min()
            .unwrap_or(0)
    }

    pub(super) fn is_filling(&self) -> bool {
        self.pairs.values().any(|pair| matches!(pair, MirrorState::Filling(_)))
    }

    /// How a copy is doing by now, whether it counts, and at which machine it is.
    pub(super) fn take(
        &mut self,
        disk: Uuid,
        (counts, machine): (bool, Option<String>),
        pairs: BTreeMap<Uuid, MirrorState>,
    ) {
        self.counted.insert(disk, counts);
        self.machines.remove(&disk);
        self.machines.extend(machine.map(|machine| (disk, machine)));
        self.see(pairs);
        self.failed = None;
    }

    /// The process of another guest has them.
    pub(super) fn begin(&mut self, pairs: BTreeMap<Uuid, MirrorState>) {
        self.see(pairs);
        self.machines.clear();
    }

    pub(super) fn fail(&mut self, why: String, now: Instant) {
        self.failed = Some((why, now));
        self.doubt();
    }

    /// The records are newer than what was said.
    pub(super) fn renew(&mut self) {
        self.counted.clear();
    }

    /// What has to be done before the guest may go on.
    pub(super) fn urgent(&self, instance: &Instance, run: &Run) -> Vec<Step> {
        let disks = instance.record().disks.iter().map(|disk| disk.volume);
        let step = |id: Uuid| match (self.pair(instance, id), self.counts(instance, id)) {
            (MirrorState::Failed, _) => Some(Step::PartCopy(id)),
            (MirrorState::Joined, _) | (_, false) => None,
            // Both have been the same since the last guest has ended.
            (MirrorState::Alone, true) if run.is_fresh => Some(Step::JoinCopy(id)),
            (_, true) => Some(Step::PartCopy(id)),
        };
        disks.filter(|id| run.disks.contains(id)).filter_map(step).collect()
    }

    /// What can be done while the guest runs.
    pub(super) fn beside(&self, instance: &Instance, run: &Run, now: Instant) -> Option<Step> {
        if !instance.record().recovers || self.is_filling() {
            return None;
        }
        let is_time = self.failed.as_ref().is_none_or(|(_, at)| now >= *at + AGAIN_AFTER);
        let mut disks = instance.record().disks.iter().map(|disk| disk.volume);
        disks.find_map(|id| match (self.pair(instance, id), self.counts(instance, id)) {
            _ if !is_time || !run.disks.contains(&id) => None,
            (MirrorState::Filled, _) | (MirrorState::Joined, false) => Some(Step::CountCopy(id)),
            (MirrorState::Alone, false) => Some(Step::FillCopy(id)),
            _ => None,
        })
    }

    /// Why the instance would not be started elsewhere if this machine were lost; empty: it would.
    pub(super) fn reason(&self, instance: &Instance) -> String {
        let record = instance.record();
        let is_safe = record.disks.iter().all(|disk| self.counts(instance, disk.volume));
        match &self.failed {
            _ if !record.recovers || is_safe => String::new(),
            Some((why, _)) => format!("no other node could start it, as its disks have no copy: {why}"),
            None => "its disks are being copied to another node, which could start it then".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        hypervisor::{Boot, GuestSpec},
        metadata::keys::Kind,
        plan::examples::{self, Cloud},
    };

    const DISK: Uuid = Uuid::from_u128(1);

    /// An instance that recovers, whose disk has a copy that counts or not.
    fn instance(counts: bool) -> std::sync::Arc<Instance> {
        let (mut cloud, id) = (Cloud::new(), Uuid::now_v7());
        let mut record = examples::instance(&[DISK], &[]);
        (record.recovers, record.is_leased) = (true, true);
        cloud.put(Kind::Instance, id, &record);
        let mut volume = examples::volume();
        volume.twin = Some("host-2".to_owned());
        volume.copies.extend(counts.then(|| "host-2".to_owned()));
        cloud.put(Kind::Volume, DISK, &volume);
        cloud.instance(id)
    }

    fn run(is_fresh: bool, now: Instant) -> Run {
        let order = GuestSpec {
            hardware: None,
            cdrom: None,
            migration: None,
            has_vhost: false,
            id: DISK,
            epoch: 1,
            generation: 1,
            restarts: 0,
            name: String::new(),
            cpus: 1,
            memory_mib: 64,
            is_leased: true,
            begins_paused: true,
            boot: Boot::Disk,
            disks: Vec::new(),
            nics: Vec::new(),
            seed: None,
        };
        Run { is_fresh, disks: [DISK].into(), ..Run::new(&order, true, now) }
    }

    #[test]
    fn nothing_is_written_that_a_copy_does_not_get_unless_everybody_knows() {
        let now = Instant::now();
        let [join, part] = [vec![Step::JoinCopy(DISK)], vec![Step::PartCopy(DISK)]];
        for (pair, counts, is_fresh, expected) in [
            (MirrorState::Alone, true, true, &join),
            (MirrorState::Alone, true, false, &part),
            (MirrorState::Alone, false, true, &vec![]),
            (MirrorState::Filling(7), true, false, &part),
            (MirrorState::Filled, false, false, &vec![]),
            (MirrorState::Joined, true, false, &vec![]),
            (MirrorState::Joined, false, false, &vec![]),
            (MirrorState::Failed, true, false, &part),
            (MirrorState::Failed, false, true, &part),
        ] {
            let machines = [(DISK, "host-2".to_owned())].into();
            let copies = Copies { pairs: [(DISK, pair)].into(), machines, ..Copies::default() };
            assert_eq!(copies.urgent(&instance(counts), &run(is_fresh, now)), *expected, "{pair:?} {counts}");
        }
    }

    #[test]
    fn disk_gets_a_copy_beside() {
        let (now, instance, mut copies) = (Instant::now(), instance(false), Copies::default());
        let run = run(false, now);
        assert_eq!(copies.beside(&instance, &run, now), Some(Step::FillCopy(DISK)));
        copies.fail("there is no other node".to_owned(), now);
        assert_eq!(copies.beside(&instance, &run, now), None);
        assert!(copies.reason(&instance).ends_with("there is no other node"));
        assert_eq!(copies.beside(&instance, &run, now + AGAIN_AFTER), Some(Step::FillCopy(DISK)));
        let at = |machine: &str| Some(machine.to_owned());
        copies.take(DISK, (false, at("host-2")), [(DISK, MirrorState::Filling(1))].into());
        assert_eq!(copies.beside(&instance, &run, now), None);
        copies.pairs = [(DISK, MirrorState::Filled)].into();
        assert_eq!(copies.beside(&instance, &run, now), Some(Step::CountCopy(DISK)));
        copies.take(DISK, (true, at("host-2")), [(DISK, MirrorState::Joined)].into());
        assert_eq!(copies.beside(&instance, &run, now), None);
        assert_eq!((copies.urgent(&instance, &run), copies.reason(&instance)), (vec![], String::new()));
        // Somebody wants it elsewhere.
        copies.take(DISK, (false, at("host-9")), [(DISK, MirrorState::Joined)].into());
        assert_eq!(copies.urgent(&instance, &run), [Step::PartCopy(DISK)]);
    }
}
