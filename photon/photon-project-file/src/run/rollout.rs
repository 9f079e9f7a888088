//! Drains an instance before its turn, and checks it afterwards.
//!
//! The drain is a mark on each member, which stays until a check that began after the change has passed. So a later
//! run knows which instance an interrupted or failed one has changed.

use std::{collections::BTreeSet, time::Duration};

use anyhow::Result;
use photon_client::{connect, failure::NotApplied};
use photon_runtime::output::{printable, remark};
use plasmavmc_proto::v1::ReadConsoleRequest;
use serde_json::{Value, json};
use tokio::time::sleep;
use tonic::Code;

use crate::{
    cloud::{Cloud, has_code},
    commands::DataPlane,
    deploy::Rollout,
    json::Json as _,
    plan::{Action, Plan, Step},
    pools::{self, Member, Pool},
    resource::Id,
    syntax,
    wait::{POLL_INTERVAL, Wait},
    wire::Service::{FiberLb, PlasmaVmc},
};

/// How long FiberLB may take to add or move the members of an instance that has a new port.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(30);
const LOG_BYTES: u64 = 8 << 10;
const LOG_LINES: usize = 40;

pub(super) struct Turns<'a> {
    plan: &'a Plan<'a>,
    rollout: &'a Rollout,
    cloud: &'a Cloud,
    /// False once FiberLB has refused a drain, because a node has release 0.4.
    can_drain: bool,
    /// The instance that this run has drained, if it was serving.
    taken: Option<String>,
}

/// An instance and its pools, as they are now.
struct Live {
    /// Null if the instance does not exist.
    instance: Value,
    pools: Vec<Pool>,
}

impl Live {
    fn members(&self) -> impl Iterator<Item = (&Pool, &Member)> {
        self.pools.iter().flat_map(|pool| pool.members_of(&self.instance).map(move |member| (pool, member)))
    }
}

impl<'a> Turns<'a> {
    pub(super) fn new(plan: &'a Plan<'a>, rollout: &'a Rollout, cloud: &'a Cloud) -> Self {
        Self { plan, rollout, cloud, can_drain: true, taken: None }
    }

    /// Makes sure that the instance's pools can do without it, and lets its requests end.
    pub(super) async fn begin(&mut self, step: &Step<'_>) -> Result<()> {
        let name = step.instance().unwrap_or_default();
        let live = self.await_other_members(&name).await?;
        self.taken = live.members().any(|(_, member)| member.is_serving()).then_some(name);
        self.mark(&live, &self.plan.file.name).await?;
        let mut wait = Wait::new(self.rollout.drain_timeout);
        while let Some(reason) = self.requests_in_progress(&live).await? {
            if !wait.continues(reason).await {
                remark(&format!("warning: the drain has timed out: {}", wait.reason));
                break;
            }
        }
        Ok(())
    }

    /// Waits until the instance passes its health checks, and gives it requests again.
    pub(super) async fn end(&mut self, step: &Step<'_>) -> Result<()> {
        let name = &step.resource.id.name;
        self.taken = None;
        let mut live = self.live(name).await?;
        if self.rollout.health_timeout.is_zero() || live.instance["power"] == "off" {
            return self.mark(&live, "").await;
        }
        let mut wait = Wait::new(self.rollout.health_timeout);
        live = self.await_membership(name, live).await?;
        self.mark(&live, &self.plan.file.name).await?;
        let mut passes = 0;
        while self.can_drain && passes < live.pools.iter().map(|pool| pool.rise).max().unwrap_or_default() {
            match self.first_failure(&live).await? {
                None => {
                    passes += 1;
                    sleep(POLL_INTERVAL).await;
                }
                Some(reason) => {
                    passes = 0;
                    if !wait.continues(reason).await {
                        return Err(self.stop(name, &wait.reason).await);
                    }
                    live = self.live(name).await?;
                }
            }
        }
        self.mark(&self.live(name).await?, "").await?;
        // The nodes use the member once their own checks agree.
        wait.allow_at_least(MEMBERSHIP_TIMEOUT);
        loop {
            live = self.live(name).await?;
            let Some((pool, _)) = self.staying(&live).find(|(_, member)| !member.is_healthy) else {
                return Ok(());
            };
            if !wait.continues(format!("pool {} does not use {name} yet", pool.name)).await {
                self.mark(&live, &self.plan.file.name).await?;
                return Err(self.stop(name, &wait.reason).await);
            }
        }
    }

    /// After a failed step, puts the instance back into service if it still works.
    pub(super) async fn give_up(&mut self, step: &Step<'_>) {
        let restore = async {
            let was_on = step.current.is_some_and(|current| current.row["power"] == "running");
            if step.action == Action::Update
                && step.disrupts()
                && was_on
                && step.resource.values["off"] != true
            {
                let request = json!({ "instance": step.resource.id.name });
                if self.cloud.call(PlasmaVmc, "GetInstance", request.clone()).await?["power"] == "off" {
                    self.cloud.call(PlasmaVmc, "StartInstance", request).await?;
                }
            }
            let Some(name) = self.taken.take() else { return Ok(()) };
            let live = self.live(&name).await?;
            // Its node may still replace the disk.
            if live.instance["is_rebuilding"] != true && self.first_failure(&live).await?.is_none() {
                self.mark(&live, "").await?;
            }
            anyhow::Ok(())
        };
        if let Err(error) = restore.await {
            remark(&format!("warning: the instance may stay off or drained until the next run: {error:#}"));
        }
    }

    async fn live(&self, name: &str) -> Result<Live> {
        let instance = match self.cloud.call(PlasmaVmc, "GetInstance", json!({ "instance": name })).await {
            Err(error) if has_code(&error, Code::NotFound) => Value::Null,
            result => result?,
        };
        let names = self.plan.pools_of(name);
        let mut pools = Vec::new();
        for balancer in names.values().collect::<BTreeSet<_>>() {
            pools.extend(pools::read(self.cloud, balancer).await?);
        }
        pools.retain(|pool| names.contains_key(&pool.name));
        Ok(Live { instance, pools })
    }

    /// Returns the instance's members, except those that a later step removes.
    fn staying<'l>(&self, live: &'l Live) -> impl Iterator<Item = (&'l Pool, &'l Member)> + use<'l, 'a> {
        let plan = self.plan;
        live.members().filter(move |(pool, member)| {
            let is_removal = |step: &&Step<'_>| {
                let id = &step.resource.id;
                step.action == Action::Delete
                    && id.kind == "member"
                    && id.parent == pool.name
                    && step.replacement.is_none()
            };
            let is_same = |step: &Step<'_>| match step.current.and_then(|current| current.row.get("id")) {
                Some(id) => id == member.id(),
                None => {
                    member.row["group_id"] != ""
                        && step.resource.id.name.ends_with(&format!(":{}", member.row["protocol_port"]))
                }
            };
            !plan.steps.iter().filter(is_removal).any(is_same)
        })
    }

    /// Waits until each pool that the instance serves in has another member that passes a check now.
    async fn await_other_members(&self, name: &str) -> Result<Live> {
        let own_steps = self.plan.steps.iter().filter(|step| step.instance().as_deref() == Some(name));
        let announced: BTreeSet<_> = own_steps.flat_map(|step| &step.interrupts).collect();
        let mut wait = Wait::new(self.rollout.health_timeout);
        loop {
            let live = self.live(name).await?;
            let mut needed = None;
            // Without a health check, an instance that is off counts as healthy.
            let may_serve = !self.rollout.health_timeout.is_zero() && live.instance["power"] != "off";
            for (pool, member) in live.members().filter(|_| may_serve) {
                if member.is_serving()
                    && !self.plan.prunes(&Id::new("pool", &pool.name))
                    && !announced.contains(&pool.balancer)
                    && !self.has_other(pool, &live).await?
                {
                    needed = Some(&pool.name);
                }
            }
            let Some(pool) = needed else { return Ok(live) };
            if !wait.continues(format!("{name} is the last healthy member of pool {pool}")).await {
                let message = format!(
                    "{}, so it was left alone; repair, drain or remove the other members, or accept an outage with \
                     --health-timeout 0",
                    wait.reason
                );
                return Err(NotApplied(message).into());
            }
        }
    }

    async fn has_other(&self, pool: &Pool, live: &Live) -> Result<bool> {
        for member in
            pool.members.iter().filter(|member| member.is_serving() && !member.leads_to(&live.instance))
        {
            if member.is_healthy && pools::check(self.cloud, pool, member).await?.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A pool that never gets the instance, or has it drained by an operator, is left out.
    async fn await_membership(&self, name: &str, mut live: Live) -> Result<Live> {
        let is_new = |step: &Step<'_>| {
            step.resource.id.kind == "instance"
                && step.resource.id.name == name
                && step.action == Action::Create
        };
        let has_new_port = self.plan.steps.iter().any(is_new);
        let mut wait = Wait::new(if has_new_port { MEMBERSHIP_TIMEOUT } else { Duration::ZERO });
        loop {
            let mut pools = live.pools.iter().filter(|pool| !pool.members.is_empty());
            let Some(pool) = pools.find(|pool| pool.members_of(&live.instance).next().is_none()) else {
                return Ok(live);
            };
            if !wait.continues(format!("{name} is not in pool {} yet", pool.name)).await {
                return Ok(live);
            }
            live = self.live(name).await?;
        }
    }

    /// Drains the instance's members for a file or, with an empty name, ends that. Waits for all nodes.
    async fn mark(&mut self, live: &Live, file: &str) -> Result<()> {
        let mut version = 0;
        // A member that is about to be removed stays drained.
        let members: Vec<_> =
            if file.is_empty() { self.staying(live).collect() } else { live.members().collect() };
        for (pool, member) in members.into_iter().filter(|(_, member)| member.drained_by() != file) {
            let request = json!({ "pool": pool.id, "member": member.id(), "drained_by": file });
            match self.cloud.call(FiberLb, "SetMemberDrain", request).await {
                Err(error)
                    if has_code(&error, Code::Unimplemented)
                        || has_code(&error, Code::FailedPrecondition) =>
                {
                    if self.can_drain {
                        remark(
                            "warning: members cannot be drained until all nodes are upgraded, so requests may fail",
                        );
                    }
                    self.can_drain = false;
                }
                result => version = result?["version"].number(),
            }
        }
        if version > 0 {
            self.cloud.commands.wait_until_applied(DataPlane::Balancers, version).await?;
        }
        Ok(())
    }

    async fn requests_in_progress(&self, live: &Live) -> Result<Option<String>> {
        for (pool, member) in live.members().filter(|_| self.can_drain) {
            // A pool's last member keeps getting requests.
            if pool
                .members
                .iter()
                .all(|other| other.leads_to(&live.instance) || !other.drained_by().is_empty())
            {
                continue;
            }
            let stats = self.cloud.call(FiberLb, "GetMemberStats", json!({ "pool": pool.id })).await?;
            let is_busy = stats["members"]
                .items()
                .iter()
                .any(|row| row["member_id"] == member.id() && row["active"] != 0);
            if is_busy {
                return Ok(Some(format!("requests of pool {} are in progress", pool.name)));
            }
            if let Some(warning) = stats["warnings"].texts().first() {
                return Ok(Some(format!("requests of pool {} may be in progress; {warning}", pool.name)));
            }
        }
        Ok(None)
    }

    /// Checks each of the instance's members, and describes the first that fails.
    async fn first_failure(&self, live: &Live) -> Result<Option<String>> {
        for (pool, member) in self.staying(live) {
            if let Some(reason) = pools::check(self.cloud, pool, member).await? {
                let name = live.instance["name"].text();
                return Ok(Some(format!("{name} fails the health check of pool {}: {reason}", pool.name)));
            }
        }
        Ok(None)
    }

    /// Shows the end of the guest's log, and returns the error that ends the run.
    async fn stop(&self, name: &str, reason: &str) -> anyhow::Error {
        match self.guest_log(name).await {
            Ok(log) => {
                remark(&format!("The log of {name} ends with:"));
                let lines: Vec<_> = log.lines().collect();
                for line in &lines[lines.len().saturating_sub(LOG_LINES)..] {
                    remark(&format!("  | {}", printable(line.trim_end())));
                }
            }
            Err(error) => remark(&format!("The log of {name} cannot be read: {error:#}")),
        }
        let limit = syntax::time(self.rollout.health_timeout.as_secs() * 1_000);
        NotApplied(format!(
            "the deployment has stopped, because after {limit}, {reason}. It stays drained, and no other instance was \
             taken; apply a corrected file or the earlier one, or wait longer with --health-timeout"
        ))
        .into()
    }

    async fn guest_log(&self, name: &str) -> Result<String> {
        let project = self.cloud.project.id.clone();
        let request =
            ReadConsoleRequest { project, instance: name.to_owned(), last_bytes: LOG_BYTES, follows: false };
        let request = connect::request(request, self.cloud.timeout());
        let mut parts = self.cloud.compute()?.consoles().read_console(request).await?.into_inner();
        let mut log = Vec::new();
        while let Some(part) = parts.message().await? {
            log.extend(part.data);
        }
        Ok(String::from_utf8_lossy(&log).into_owned())
    }
}
