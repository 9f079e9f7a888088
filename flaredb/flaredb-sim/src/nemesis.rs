//! Fault injection and healing.

use anyhow::Result;
use flaredb_raft::Role;

use crate::{
    frontend::{AdminOp, ClientRequest},
    net::Quality,
    rng::SeededRng,
    world::World,
};

/// A voter is only removed while the region has more voters than this.
const VOTERS_MIN: usize = 3;

/// The kind of fault that a run favors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultProfile {
    Mixed,
    Membership,
    LaggingFollower,
    Crashes,
    Disks,
}

/// A scheduled action that follows a fault, usually to end it. The numbers are host indices.
#[derive(Clone, Copy, Debug)]
enum FollowUp {
    Start(usize),
    /// Starts the node once its graceful shutdown has finished.
    Restart(usize),
    Resume(usize),
    /// Removes all partitions.
    Heal,
    /// Ends message loss, duplication and extra delay.
    Calm,
    /// Restores the disk's normal latency.
    QuickDisk(usize),
    /// Purges the logs while a follower is unreachable.
    Checkpoint,
}

/// Injects random faults and schedules their recovery.
pub(crate) struct Nemesis {
    rng: SeededRng,
    profile: FaultProfile,
    next_fault_ms: u64,
    /// Longest time between two faults.
    pause_ms_max: u64,
    /// The host whose disk was last replaced or damaged, and the log index that it must reach before another
    /// disk may be.
    last_disk_loss: Option<(usize, u64)>,
    /// A host that stays down until all faults end, without being removed from the membership.
    dead_host: Option<usize>,
    follow_ups: Vec<(u64, FollowUp)>,
    /// The number of injected faults, for the run's statistics.
    pub(crate) faults: u64,
}

impl Nemesis {
    pub(crate) fn new(mut rng: SeededRng) -> Self {
        let profiles = [
            FaultProfile::Mixed,
            FaultProfile::Mixed,
            FaultProfile::Membership,
            FaultProfile::LaggingFollower,
            FaultProfile::Crashes,
            FaultProfile::Disks,
        ];
        let profile = rng.pick(&profiles).copied().unwrap_or(FaultProfile::Mixed);
        let pause_ms_max = rng.pick(&[800, 1500, 3000]).copied().unwrap_or_default();
        let last_disk_loss = None;
        let dead_host = None;
        Self {
            rng,
            profile,
            next_fault_ms: 500,
            pause_ms_max,
            last_disk_loss,
            dead_host,
            follow_ups: Vec::new(),
            faults: 0,
        }
    }

    /// Runs the follow-ups that are due, and injects the next fault if it is due.
    pub(crate) fn tick(&mut self, world: &mut World) -> Result<()> {
        let now_ms = world.now_ms;
        let due: Vec<FollowUp> = self
            .follow_ups
            .extract_if(.., |(at_ms, _)| *at_ms <= now_ms)
            .map(|(_, follow_up)| follow_up)
            .collect();
        for follow_up in due {
            self.run_follow_up(world, follow_up)?;
        }
        if now_ms >= self.next_fault_ms {
            self.next_fault_ms = now_ms + self.rng.between(100, self.pause_ms_max);
            self.faults += 1;
            self.inject_fault(world)?;
        }
        Ok(())
    }

    /// Ends all faults and starts every node that is down.
    pub(crate) fn heal_all(&mut self, world: &mut World) -> Result<()> {
        self.dead_host = None;
        self.heal_except_dead_host(world)
    }

    /// True if one host is permanently down and no host is still recovering from a disk loss.
    pub(crate) fn has_dead_host(&self, world: &World) -> bool {
        self.dead_host.is_some()
            && self
                .last_disk_loss
                .is_none_or(|(last_host, log_index)| world.has_log_up_to(last_host, log_index))
    }

    /// Ends all faults, but leaves the dead host down.
    pub(crate) fn heal_except_dead_host(&mut self, world: &mut World) -> Result<()> {
        world.trace.record(format_args!("faults end"));
        world.net.heal();
        world.net.set_quality(Quality::GOOD);
        self.follow_ups.clear();
        for host in &mut world.hosts {
            host.disk().set_write_ms_max(2);
            host.disk().set_fail_next_sync(false);
            host.install_failpoint.set(u64::MAX);
            host.paused = false;
        }
        world.run_until(5000, |world| {
            world
                .hosts
                .iter_mut()
                .all(|host| !host.is_running() || host.frontend().is_some() || host.reap_if_stopped())
        });
        for (host_index, host) in world.hosts.iter_mut().enumerate() {
            if !host.is_running() && self.dead_host != Some(host_index) {
                host.start()?;
            }
        }
        Ok(())
    }

    fn run_follow_up(&mut self, world: &mut World, follow_up: FollowUp) -> Result<()> {
        world.trace.record(format_args!("{follow_up:?}"));
        match follow_up {
            FollowUp::Start(host_index) | FollowUp::Restart(host_index)
                if self.dead_host == Some(host_index) => {}
            FollowUp::Start(host_index) if !world.hosts[host_index].is_running() => {
                world.hosts[host_index].start()?;
                if self.rng.permille(100) {
                    self.crash_during_snapshot_install(world, host_index);
                }
            }
            FollowUp::Start(host_index)
                if world.hosts[host_index].disk().next_sync_fails()
                    || world.hosts[host_index].install_failpoint.is_armed() =>
            {
                self.follow_ups.push((world.now_ms + 100, follow_up));
            }
            FollowUp::Restart(host_index)
                if world.hosts[host_index].is_running() && !world.hosts[host_index].reap_if_stopped() =>
            {
                self.follow_ups.push((world.now_ms + 50, follow_up));
            }
            FollowUp::Restart(host_index) => world.hosts[host_index].start()?,
            FollowUp::Start(_) => {}
            FollowUp::Resume(host_index) => world.hosts[host_index].paused = false,
            FollowUp::Heal => world.net.heal(),
            FollowUp::Calm => world.net.set_quality(Quality::GOOD),
            FollowUp::Checkpoint => self.checkpoint(world),
            FollowUp::QuickDisk(host_index) => world.hosts[host_index].disk().set_write_ms_max(4),
        }
        Ok(())
    }

    fn schedule(&mut self, world: &World, low_ms: u64, high_ms: u64, follow_up: FollowUp) {
        let after_ms = self.rng.between(low_ms, high_ms);
        self.follow_ups.push((world.now_ms + after_ms, follow_up));
    }

    fn inject_fault(&mut self, world: &mut World) -> Result<()> {
        let kind = match self.profile {
            FaultProfile::Membership if self.rng.permille(600) => 99,
            FaultProfile::LaggingFollower if self.rng.permille(500) => 85,
            FaultProfile::Crashes if self.rng.permille(500) => self.rng.below(38),
            FaultProfile::Disks if self.rng.permille(400) => 100,
            FaultProfile::Disks if self.rng.permille(600) => 110,
            _ => self.rng.below(120),
        };
        world.trace.record(format_args!("fault {kind}"));
        let random_host = self.rng.index(world.hosts.len());
        let leader = world.leader().and_then(|(id, _)| world.hosts.iter().position(|host| host.id == id));
        let target = if self.rng.permille(500) { leader.unwrap_or(random_host) } else { random_host };
        match kind {
            0..22 => self.crash(world, target)?,
            22..32 => self.crash_several(world)?,
            32..38 => self.stop(world, target),
            38..58 => self.partition(world, target),
            58..68 => self.pause(world, target),
            68..76 => self.degrade_network(world),
            76..78 => self.slow_all_disks(world),
            78..81 => self.slow_disk(world, target),
            81..83 => self.fail_sync(world, target),
            83..85 => self.send_admin_op(world, AdminOp::Transfer),
            85..88 => self.lag_follower(world)?,
            88..92 => self.checkpoint(world),
            92..100 => self.change_members(world),
            100..103 => self.replace_disk(world, target)?,
            103 => self.kill_permanently(world, target)?,
            110..117 => self.damage_log(world, target)?,
            117..120 => (0..world.hosts.len()).for_each(|host_index| self.fail_sync(world, host_index)),
            _ => self.send_admin_op(world, AdminOp::Upgrade),
        }
        Ok(())
    }

    fn crash(&mut self, world: &mut World, host_index: usize) -> Result<()> {
        if world.hosts[host_index].is_running() {
            let power_cut = self.rng.permille(700);
            world.trace.record(format_args!("crash {host_index}, power {power_cut}"));
            world.hosts[host_index].crash(power_cut)?;
            self.schedule(world, 20, 1500, FollowUp::Start(host_index));
        }
        Ok(())
    }

    /// Replaces a node's disk with an empty one, unless a node is still recovering from the previous disk
    /// loss.
    fn replace_disk(&mut self, world: &mut World, host_index: usize) -> Result<()> {
        if let Some((last_host, log_index)) = self.last_disk_loss
            && !world.has_log_up_to(last_host, log_index)
        {
            return Ok(());
        }
        world.trace.record(format_args!("replace the disk of {host_index}"));
        self.last_disk_loss = Some((host_index, world.replace_disk(host_index)?));
        self.schedule(world, 20, 1500, FollowUp::Start(host_index));
        // Sometimes also crash another node, which may have acknowledged the same entries.
        if self.rng.permille(500) {
            let other = self.rng.index(world.hosts.len());
            self.crash(world, other)?;
        }
        Ok(())
    }

    /// Damages a node's log while a second node lags. The two return first, and may form a majority.
    fn damage_log(&mut self, world: &mut World, host_index: usize) -> Result<()> {
        let lagging = (host_index + 1) % world.hosts.len();
        self.isolate(world, lagging, true, true);
        world.run_for(self.rng.between(0, 100));
        let is_only_loss = self
            .last_disk_loss
            .is_none_or(|(last_host, log_index)| world.has_log_up_to(last_host, log_index));
        if is_only_loss && world.hosts[host_index].raft_dir().has_peers() {
            world.trace.record(format_args!("damage the log of {host_index}"));
            self.last_disk_loss = Some((host_index, world.damage_log(host_index)?));
            self.schedule(world, 20, 100, FollowUp::Start(host_index));
            for other in (0..world.hosts.len()).filter(|other| ![host_index, lagging].contains(other)) {
                if self.rng.permille(700) {
                    self.crash(world, other)?;
                }
            }
        }
        self.schedule(world, 20, 100, FollowUp::Heal);
        Ok(())
    }

    /// Kills a node until all faults end, without removing it from the membership.
    fn kill_permanently(&mut self, world: &mut World, host_index: usize) -> Result<()> {
        if self.dead_host.is_none()
            && self
                .last_disk_loss
                .is_none_or(|(last_host, log_index)| world.has_log_up_to(last_host, log_index))
        {
            world.trace.record(format_args!("{host_index} stays down"));
            world.hosts[host_index].crash(true)?;
            self.dead_host = Some(host_index);
        }
        Ok(())
    }

    /// Crashes the node during its next snapshot installation.
    fn crash_during_snapshot_install(&mut self, world: &World, host_index: usize) {
        world.hosts[host_index].install_failpoint.set(self.rng.below(6));
        self.schedule(world, 100, 1000, FollowUp::Start(host_index));
    }

    fn crash_several(&mut self, world: &mut World) -> Result<()> {
        let crash_all = self.rng.permille(600);
        for host_index in 0..world.hosts.len() {
            if crash_all || self.rng.permille(600) {
                self.crash(world, host_index)?;
            }
        }
        Ok(())
    }

    fn stop(&mut self, world: &mut World, host_index: usize) {
        if world.hosts[host_index].frontend().is_some() && !world.hosts[host_index].paused {
            world.net.stop(world.hosts[host_index].id);
            self.schedule(world, 50, 800, FollowUp::Restart(host_index));
        }
    }

    fn partition(&mut self, world: &mut World, host_index: usize) {
        let (outbound, inbound) = match self.rng.below(4) {
            0 => (true, false),
            1 => (false, true),
            _ => (true, true),
        };
        self.isolate(world, host_index, outbound, inbound);
        self.schedule(world, 100, 1500, FollowUp::Heal);
    }

    /// Cuts a node off in one direction or both.
    fn isolate(&self, world: &World, host_index: usize, outbound: bool, inbound: bool) {
        let isolated_id = world.hosts[host_index].id;
        for other in (1..=world.hosts.len() as u64).filter(|other| *other != isolated_id) {
            if outbound {
                world.net.cut(isolated_id, other);
            }
            if inbound {
                world.net.cut(other, isolated_id);
            }
        }
    }

    fn pause(&mut self, world: &mut World, host_index: usize) {
        if world.hosts[host_index].frontend().is_some() {
            world.hosts[host_index].paused = true;
            self.schedule(world, 50, 2000, FollowUp::Resume(host_index));
        }
    }

    fn degrade_network(&mut self, world: &mut World) {
        world.net.set_quality(Quality {
            lost_permille: self.rng.between(0, 200),
            duplicated_permille: self.rng.between(0, 200),
            delay_ms_max: self.rng.between(3, 150),
        });
        self.schedule(world, 200, 1500, FollowUp::Calm);
    }

    fn slow_disk(&mut self, world: &mut World, host_index: usize) {
        world.hosts[host_index].disk().set_write_ms_max(self.rng.between(20, 200));
        self.schedule(world, 200, 1500, FollowUp::QuickDisk(host_index));
    }

    fn slow_all_disks(&mut self, world: &World) {
        for (host_index, host) in world.hosts.iter().enumerate() {
            host.disk().set_sync_ms(self.rng.between(150, 600));
            self.schedule(world, 1000, 3000, FollowUp::QuickDisk(host_index));
        }
    }

    /// Disconnects a follower while the log is purged, so that it needs a snapshot to catch up.
    fn lag_follower(&mut self, world: &mut World) -> Result<()> {
        let leader = world.leader().map(|(id, _)| id);
        let followers: Vec<usize> =
            (0..world.hosts.len()).filter(|host_index| Some(world.hosts[*host_index].id) != leader).collect();
        let Some(host_index) = self.rng.pick(&followers).copied() else { return Ok(()) };
        self.schedule(world, 400, 800, FollowUp::Checkpoint);
        if self.rng.permille(500) {
            self.isolate(world, host_index, true, true);
            self.schedule(world, 900, 1500, FollowUp::Heal);
        } else if world.hosts[host_index].is_running() {
            world.hosts[host_index].crash(self.rng.permille(500))?;
            self.schedule(world, 900, 1500, FollowUp::Start(host_index));
        }
        if self.rng.permille(500) {
            self.crash_during_snapshot_install(world, host_index);
        }
        Ok(())
    }

    fn fail_sync(&mut self, world: &mut World, host_index: usize) {
        if world.hosts[host_index].frontend().is_some() {
            world.hosts[host_index].disk().set_fail_next_sync(true);
            self.schedule(world, 100, 1500, FollowUp::Start(host_index));
        }
    }

    fn send_admin_op(&mut self, world: &World, change: AdminOp) {
        if let Some((leader, _)) = world.leader() {
            // The response is ignored; the effect shows in the group's status.
            drop(world.net.send_request(leader, ClientRequest::Change(change)));
        }
    }

    fn checkpoint(&mut self, world: &World) {
        for host in &world.hosts {
            drop(world.net.send_request(host.id, ClientRequest::Change(AdminOp::Checkpoint)));
        }
    }

    /// Promotes a learner if there is one, otherwise adds a non-member, otherwise removes a surplus voter.
    fn change_members(&mut self, world: &World) {
        let Some((_, frontend)) = world.leader() else { return };
        let status = frontend.group.status();
        if status.role != Role::Leader {
            return;
        }
        let is_member = |id: &u64| status.members.iter().any(|member| member.id == *id);
        let missing: Vec<u64> = (1..=world.hosts.len() as u64).filter(|id| !is_member(id)).collect();
        let learners: Vec<u64> =
            status.members.iter().filter(|member| !member.voter).map(|member| member.id).collect();
        let voters: Vec<u64> =
            status.members.iter().filter(|member| member.voter).map(|member| member.id).collect();
        let change = match (self.rng.pick(&missing), self.rng.pick(&learners), self.rng.pick(&voters)) {
            (_, Some(learner), _) => AdminOp::Promote(*learner),
            (Some(missing), None, _) => AdminOp::Learn(*missing),
            (None, None, Some(voter)) if voters.len() > VOTERS_MIN => AdminOp::Remove(*voter),
            _ => return,
        };
        self.send_admin_op(world, change);
    }
}
