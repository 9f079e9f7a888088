//! Faults with misconfigured processes: a node from another cluster that contacts ours, and a second process
//! with a member's ID.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};

use super::Flaredb;
use crate::{
    faults::{
        cluster::{CLUSTER, Member, Plan},
        nemesis::{Nemesis, Proof},
        subject::Load as _,
    },
    process::Process,
    wait::wait_for,
};

/// The node ID in the certificates of these processes.
const INTRUDER_ID: u64 = 901;
const ATTEMPTS: u32 = 3;
const REJECTION_TIMEOUT: Duration = Duration::from_secs(15);
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The message that a node logs when it rejects a node from another cluster.
const REJECTION_MESSAGE: &str = "a node of another cluster was refused";

impl Nemesis<Flaredb> {
    /// Checks that a foreign node cannot trigger an election. A brief stall of the host can also cause one,
    /// so a single clean attempt is enough: a disruptive node would cause an election every time.
    pub(super) async fn foreign_node(&mut self) -> Result<Proof> {
        for _ in 0..ATTEMPTS {
            if let Some(proof) = self.try_foreign_node().await? {
                return Ok(proof);
            }
        }
        bail!("a foreign node caused an election in all {ATTEMPTS} attempts");
    }

    /// Runs a foreign node once. Returns `None` if an election happened meanwhile.
    async fn try_foreign_node(&self) -> Result<Option<Proof>> {
        let (leader, term) = self.cluster.leader().await?;
        let logs: Vec<(PathBuf, u64)> = self.log_lengths()?;
        let intruder = self.start_intruder(INTRUDER_ID, "another", "stranger")?;
        let started = Instant::now();
        let rejections = wait_for("the foreign node to be rejected", REJECTION_TIMEOUT, async || {
            let rejections: usize = logs.iter().map(|(log, offset)| count_rejections(log, *offset)).sum();
            (rejections > 0).then_some(rejections)
        })
        .await;
        let rejections =
            rejections.with_context(|| format!("its log ends with:\n{}", intruder.log_tail()))?;
        self.hold(self.intruder_lifetime()).await;
        if self.cluster.leader().await? != (leader, term) {
            return Ok(None);
        }
        Ok(Some(Proof {
            evidence: format!(
                "a node of cluster \"another\" tried to connect for {} ms and was rejected ({rejections} times at the first check)",
                started.elapsed().as_millis()
            ),
            effect: format!("{} is still the leader in term {term}", self.name(leader)),
        }))
    }

    pub(super) async fn twin_node(&mut self) -> Result<Proof> {
        let (victim, leader) = self.random_follower().await?;
        let id = self.cluster.id(victim)?;
        let term = self.cluster.replica_status(leader).await?.term;
        let exit_status = self.start_on_locked_dir(victim).await?;
        let before = self.load.recorder().totals();
        let mut twin = self.start_intruder(id, CLUSTER, "twin")?;
        self.hold(self.intruder_lifetime()).await;
        ensure!(twin.ended()?.is_none(), "the twin did not run:\n{}", twin.log_tail());
        let after = self.load.recorder().totals();
        let (_, term_after) = self.cluster.leader().await?;
        drop(twin);
        Ok(Proof {
            evidence: format!(
                "a second process on the directory of node {id} exited ({exit_status}); another with its id and an empty \
                 directory ran beside it"
            ),
            effect: format!(
                "{} writes acknowledged meanwhile; term {term}, then {term_after}",
                after.0 - before.0
            ),
        })
    }

    fn plan(&self) -> &Plan {
        &self.cluster.subject().plan
    }

    fn intruder_lifetime(&self) -> Duration {
        if self.allows_long_faults { Duration::from_secs(4) } else { Duration::from_secs(2) }
    }

    fn log_lengths(&self) -> Result<Vec<(PathBuf, u64)>> {
        let logs = self.cluster.members().into_iter().map(|slot| {
            let log = self.cluster.dirs().log(self.cluster.id(slot)?);
            let length = fs::metadata(&log)?.len();
            Ok((log, length))
        });
        logs.collect()
    }

    /// Starts a node in the spare slot that lists this cluster's nodes as its members.
    fn start_intruder(&self, id: u64, cluster: &str, name: &str) -> Result<Process> {
        let slot = self.cluster.spare()?;
        let plan = self.plan();
        let dirs = self.cluster.dirs();
        let intruder = Member { id, slot };
        plan.issue(Member { id: INTRUDER_ID, slot })?;
        let mut members = vec![intruder];
        for slot in self.cluster.members() {
            members.push(Member { id: self.cluster.id(slot)?, slot });
        }
        let data_dir = self.cluster.slot(slot)?.disk.dir().join(name);
        if data_dir.exists() {
            fs::remove_dir_all(&data_dir)?;
        }
        let text = plan.configuration(intruder, INTRUDER_ID, &unique(members), cluster, &data_dir);
        let config = dirs.file(&format!("{name}.toml"));
        let log = dirs.logs().join(format!("{name}.log"));
        fs::write(&config, text)?;
        self.cluster.spawn_in_slot(slot, &self.plan().command(&config)?, &log)
    }

    /// Starts a second process on a running node's data directory. It must exit with an error.
    async fn start_on_locked_dir(&self, victim: usize) -> Result<String> {
        let slot = self.cluster.spare()?;
        let plan = self.plan();
        let id = self.cluster.id(victim)?;
        let intruder = Member { id, slot };
        let dirs = self.cluster.dirs();
        plan.issue(Member { id: INTRUDER_ID, slot })?;
        let data_dir = self.cluster.slot(victim)?.disk.dir().join("node");
        let config = dirs.file("second.toml");
        let log = dirs.logs().join("second.log");
        fs::write(&config, plan.configuration(intruder, INTRUDER_ID, &[intruder], CLUSTER, &data_dir))?;
        let mut second = self.cluster.spawn_in_slot(slot, &self.plan().command(&config)?, &log)?;
        let result =
            wait_for("the second process to exit", EXIT_TIMEOUT, async || second.ended().ok().flatten())
                .await;
        let Ok(status) = result else {
            bail!("a second process runs on a directory that is in use:\n{}", second.log_tail())
        };
        ensure!(!status.success(), "the second process exited with status 0");
        Ok(status.to_string())
    }
}

/// Keeps the first member with each ID.
fn unique(members: Vec<Member>) -> Vec<Member> {
    let mut distinct: Vec<Member> = Vec::new();
    for member in members {
        if distinct.iter().all(|other| other.id != member.id) {
            distinct.push(member);
        }
    }
    distinct
}

/// Counts the rejections of foreign nodes that were logged after byte `offset`.
fn count_rejections(log: &Path, offset: u64) -> usize {
    let text = fs::read(log).unwrap_or_default();
    let appended = text.get(usize::try_from(offset).unwrap_or(usize::MAX)..).unwrap_or_default();
    String::from_utf8_lossy(appended).matches(REJECTION_MESSAGE).count()
}
