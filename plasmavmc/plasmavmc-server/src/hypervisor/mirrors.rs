//! Disks that are mirrored to a second node. What the guest writes is acknowledged when both have it; it reads from this one.
//!
//! A copy is filled while the guest runs. When it fails, the guest's writes fail as well, and QEMU stops the guest before it hears of that; it goes on when
//! the copy was taken away. What is behind a disk is exchanged while the guest stands: in between there is a wall, at which every write fails, so that
//! nothing is lost wherever this process ends.

use std::{collections::BTreeMap, os::fd::OwnedFd, time::Duration};

use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{
    commands::{AddNode, AddObject, Nodes, Reopen},
    error::HypervisorError,
    folder::key_folder,
    guest::Guest,
    monitor::Monitor,
    parts::{self, Part},
    qmp::{
        AddFd, AddfdInfo, BlockJobCancel, BlockdevDel, BlockdevMirror, Cont, Getfd, JobDismiss, JobStatus,
        ObjectDel, QueryJobs, QueryStatus, RemoveFd, Stop, XBlockdevChange,
    },
};

/// How long QEMU may take to write what is left to a copy, and between two looks at that.
const FILLED_WITHIN: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// Where QEMU has the copy among what a disk is made of.
const FAR: &str = "children.1";

/// How the copy of a disk is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MirrorState {
    /// There is none. The guest writes to this machine's file alone.
    Alone,
    /// So many percent are there.
    Filling(u8),
    /// All of it is there, and what the guest writes.
    Filled,
    /// Nothing is acknowledged that is not in both.
    Joined,
    /// It has failed, or something was left half done. QEMU pauses the guest on its next write.
    Failed,
}

/// An open connection to the copy of a disk, and the key that opens that.
#[derive(Debug)]
pub(crate) struct MirrorTarget {
    pub(crate) connection: OwnedFd,
    pub(crate) key: String,
}

impl Guest {
    /// How the copies of all disks are doing that the guest writes.
    pub(crate) async fn pairs(&self) -> Result<BTreeMap<Uuid, MirrorState>, HypervisorError> {
        let (nodes, jobs) =
            (self.monitor().ask(Nodes::all()).await?, self.monitor().ask(QueryJobs {}).await?);
        let failed = self.monitor().failed().borrow().clone();
        let pair = |disk: Uuid| {
            let has = |part: Part| nodes.iter().any(|node| node.name == part.name(disk));
            let job = jobs.iter().find(|job| job.id == parts::job_name(disk));
            match job.map(|job| (job.status, percent(job.current_progress, job.total_progress))) {
                _ if has(Part::Wall) || failed.contains(&Part::Far.name(disk)) => MirrorState::Failed,
                Some((JobStatus::Ready | JobStatus::Standby, _)) => MirrorState::Filled,
                Some((JobStatus::Created | JobStatus::Running | JobStatus::Paused, done)) => {
                    MirrorState::Filling(done)
                }
                Some(_ended) => MirrorState::Failed,
                None if has(Part::Both) => MirrorState::Joined,
                None if has(Part::Far) => MirrorState::Failed,
                None => MirrorState::Alone,
            }
        };
        let written = self.order().disks.iter().filter(|disk| disk.is_written());
        Ok(written.map(|disk| (disk.id, pair(disk.id))).collect())
    }

    /// Waits until a copy has failed.
    pub(crate) async fn has_torn(&self) {
        let mut failed = self.monitor().failed();
        // Nobody says so any more when its process has ended.
        drop(failed.wait_for(|failed| !failed.is_empty()).await);
    }

    /// Begins to fill the copy of a disk, while the guest runs.
    pub(crate) async fn fill(&self, disk: Uuid, way: MirrorTarget) -> Result<(), HypervisorError> {
        let _alone = self.change().await;
        self.connect(disk, way).await?;
        let fill = BlockdevMirror {
            job_id: parts::job_name(disk),
            device: parts::node_name(disk),
            target: Part::Far.name(disk),
            sync: "full",
            copy_mode: "write-blocking",
            on_target_error: "report",
            auto_dismiss: false,
        };
        self.monitor().ask(fill).await?;
        Ok(())
    }

    /// From now on, nothing is acknowledged that is not in the copy of a disk as well. It is filled, or there is a way to one that is the same already.
    /// The guest stands for some milliseconds.
    pub(crate) async fn join(&self, disk: Uuid, way: Option<MirrorTarget>) -> Result<(), HypervisorError> {
        let _alone = self.change().await;
        let monitor = self.monitor();
        let ran = monitor.halt().await?;
        let joined = async {
            match way {
                Some(way) => self.connect(disk, way).await?,
                None => monitor.end_filling(disk).await?,
            }
            monitor.rebuild(disk, Part::Both).await
        };
        let joined = joined.await;
        if joined.is_err() {
            monitor.rebuild(disk, Part::Own).await?;
            monitor.forget_far(disk).await?;
        }
        monitor.go_on(ran).await?;
        joined
    }

    /// From now on, the guest writes to this machine's file alone. Everybody knows already that the copy does not count any more. A guest that has been
    /// stopped by that stands still after this.
    pub(crate) async fn part(&self, disk: Uuid) -> Result<(), HypervisorError> {
        let _alone = self.change().await;
        let monitor = self.monitor();
        let ran = monitor.halt().await?;
        monitor.stop_filling(disk).await?;
        monitor.void(disk).await?;
        monitor.rebuild(disk, Part::Own).await?;
        monitor.forget_far(disk).await?;
        monitor.go_on(ran).await
    }

    /// Takes the disks apart that are written twice, for what QEMU does with a file alone. The guest stands until they are [joined
    /// again](Self::mend_pairs). Returns which ones they are, and whether the guest ran.
    pub(super) async fn split_pairs(&self) -> Result<(Vec<Uuid>, bool), HypervisorError> {
        let pairs = self.pairs().await?;
        for (disk, _) in
            pairs.iter().filter(|(_, pair)| matches!(pair, MirrorState::Filling(_) | MirrorState::Filled))
        {
            self.monitor().stop_filling(*disk).await?;
            self.monitor().forget_far(*disk).await?;
        }
        let joined = pairs.into_iter().filter(|(_, pair)| *pair == MirrorState::Joined);
        let joined: Vec<Uuid> = joined.map(|(disk, _)| disk).collect();
        let ran = !joined.is_empty() && self.monitor().halt().await?;
        for disk in &joined {
            self.monitor().rebuild(*disk, Part::Own).await?;
        }
        Ok((joined, ran))
    }

    pub(super) async fn mend_pairs(&self, (joined, ran): (Vec<Uuid>, bool)) -> Result<(), HypervisorError> {
        for disk in joined {
            self.monitor().rebuild(disk, Part::Both).await?;
        }
        self.monitor().go_on(ran).await
    }

    /// Opens the copy of a disk.
    async fn connect(&self, disk: Uuid, way: MirrorTarget) -> Result<(), HypervisorError> {
        let monitor = self.monitor();
        // An earlier attempt may have come so far.
        monitor.stop_filling(disk).await?;
        monitor.forget_far(disk).await?;
        let key = key_folder(self.folder().path(), &way.key)?;
        let AddfdInfo { fd, fdset_id } = monitor.hand(AddFd {}, key).await?;
        let known = monitor.ask(AddObject(parts::key(disk, fd))).await;
        // It has read the key.
        monitor.ask(RemoveFd { fdset_id }).await?;
        known?;
        let fdname = Part::Far.name(disk);
        monitor.hand(Getfd { fdname: fdname.clone() }, way.connection).await?;
        monitor.ask(AddNode(parts::far(disk, &fdname))).await?;
        Ok(())
    }
}

impl Monitor {
    /// Stops the processors; returns whether they ran.
    async fn halt(&self) -> Result<bool, HypervisorError> {
        let status = self.ask(QueryStatus {}).await?;
        if status.running {
            self.ask(Stop {}).await?;
        }
        Ok(status.running)
    }

    async fn go_on(&self, ran: bool) -> Result<(), HypervisorError> {
        if ran {
            self.ask(Cont {}).await?;
        }
        Ok(())
    }

    /// Makes a disk of its own file alone, or of both. The processors stand, and what was there before is closed.
    async fn rebuild(&self, disk: Uuid, below: Part) -> Result<(), HypervisorError> {
        let (nodes, top) = (self.ask(Nodes::all()).await?, parts::node_name(disk));
        let has = |part: Part| nodes.iter().any(|node| node.name == part.name(disk));
        let bytes = nodes.iter().find(|node| node.name == top).map_or(0, |node| node.bytes());
        if !has(Part::Wall) {
            self.ask(AddNode(parts::wall(disk, bytes))).await?;
        }
        self.ask(Reopen::as_said(parts::top(disk, Part::Wall))).await?;
        if has(Part::Both) {
            self.ask(BlockdevDel { node_name: Part::Both.name(disk) }).await?;
        }
        if below == Part::Both {
            self.ask(AddNode(parts::both(disk))).await?;
        }
        self.ask(Reopen::as_said(parts::top(disk, below))).await?;
        self.ask(BlockdevDel { node_name: Part::Wall.name(disk) }).await?;
        Ok(())
    }

    /// Puts nothing in place of a copy that may have failed: what is behind a disk can be exchanged only when it can be flushed.
    async fn void(&self, disk: Uuid) -> Result<(), HypervisorError> {
        let nodes = self.ask(Nodes::all()).await?;
        let Some(both) = nodes.iter().find(|node| node.name == Part::Both.name(disk)) else { return Ok(()) };
        let change = |node: Option<Part>, child: Option<&str>| XBlockdevChange {
            parent: Part::Both.name(disk),
            node: node.map(|part| part.name(disk)),
            child: child.map(str::to_owned),
        };
        // An earlier attempt may have come to any point of this. Whether it is done shows when the disk is flushed.
        drop(self.ask(AddNode(parts::void(disk, both.bytes()))).await);
        drop(self.ask(change(Some(Part::Void), None)).await);
        drop(self.ask(change(None, Some(FAR))).await);
        Ok(())
    }

    /// Ends the filling of a copy that is filled, while the processors stand. On return, its machine has all of it on its disk.
    async fn end_filling(&self, disk: Uuid) -> Result<(), HypervisorError> {
        self.ask(BlockJobCancel { device: parts::job_name(disk), force: false }).await?;
        let error = self.dismiss(disk).await?;
        error.map_or(Ok(()), |why| Err(HypervisorError::Copy(why)))
    }

    /// Gives up filling a copy, if it is being filled.
    pub(super) async fn stop_filling(&self, disk: Uuid) -> Result<(), HypervisorError> {
        let device = parts::job_name(disk);
        if self.ask(QueryJobs {}).await?.iter().any(|job| job.id == device) {
            // It may have ended by itself.
            drop(self.ask(BlockJobCancel { device, force: true }).await);
            self.dismiss(disk).await?;
        }
        Ok(())
    }

    /// Waits until what fills a copy has ended, and forgets it. Returns why it has failed, if it has.
    async fn dismiss(&self, disk: Uuid) -> Result<Option<String>, HypervisorError> {
        let (id, begin) = (parts::job_name(disk), Instant::now());
        while begin.elapsed() < FILLED_WITHIN {
            let jobs = self.ask(QueryJobs {}).await?;
            let Some(job) = jobs.into_iter().find(|job| job.id == id) else { return Ok(None) };
            if job.status == JobStatus::Concluded {
                self.ask(JobDismiss { id }).await?;
                return Ok(job.error);
            }
            sleep(LOOK_EVERY).await;
        }
        Err(HypervisorError::Silent(FILLED_WITHIN))
    }

    /// Closes the copy of a disk, which nothing is made of any more.
    async fn forget_far(&self, disk: Uuid) -> Result<(), HypervisorError> {
        let known = self.ask(Nodes::all()).await?;
        for node_name in [Part::Far, Part::Void].map(|part| part.name(disk)) {
            if known.iter().any(|node| node.name == node_name) {
                self.ask(BlockdevDel { node_name }).await?;
            }
        }
        self.forget_key(disk).await
    }

    /// Forgets who writes to a copy, and that it has failed.
    pub(super) async fn forget_key(&self, disk: Uuid) -> Result<(), HypervisorError> {
        self.forget_failure(&Part::Far.name(disk));
        match self.ask(ObjectDel { id: parts::key_name(disk) }).await {
            // There is none.
            Ok(_) | Err(HypervisorError::Refused(..)) => Ok(()),
            Err(problem) => Err(problem),
        }
    }
}

fn percent(done: i64, all: i64) -> u8 {
    let percent = done.max(0).saturating_mul(100) / all.max(1);
    u8::try_from(percent.min(100)).unwrap_or(100)
}
