//! Checks the pools of a request and their members. Pure.
//!
//! A failing health check is often a symptom. The break is therefore put in the layer that causes it: a stopped
//! instance, else a blocked network, else the member itself.

use std::net::SocketAddr;

use photon_runtime::advice::{Fix, FixKind};
use plasmavmc_proto::v1::{Instance, Power, State};
use prismnet_proto::v1::{self as prismnet, WhyResponse};
use uuid::Uuid;

use super::{
    listener::only_pool,
    site::{Site, name_or_id},
    step::{Layer, Outcome, Step, list},
};
use crate::{
    editor::Stored,
    metadata::records::{MemberRecord, NodeRecord, PoolRecord},
    status::{NodeRecords, Tree},
};

/// A member, and what is known about it.
#[derive(Debug)]
pub(super) struct Backend<'a> {
    pool: &'a Stored<PoolRecord>,
    pub(super) address: SocketAddr,
    pub(super) record: &'a MemberRecord,
    /// Why no node can use the member.
    pub(super) failure: Option<String>,
    pub(super) network: Option<Step>,
    pub(super) instance: Option<Step>,
}

impl Backend<'_> {
    pub(super) fn is_active_guest(&self) -> bool {
        self.record.guest.is_some() && self.record.is_enabled && self.record.weight > 0
    }

    pub(super) fn passes_checks(&self) -> bool {
        self.failure.is_none() && self.pool.record.enabled_monitor().is_some()
    }

    /// The layer that keeps the member from serving.
    fn cause(&self) -> Option<Layer> {
        let broken = self.instance.iter().chain(&self.network).find(|step| step.outcome == Outcome::Broken);
        broken.map(|step| step.layer).or_else(|| self.failure.as_ref().map(|_| Layer::Member))
    }
}

pub(super) fn check_pools(site: &Site<'_>, tree: &Tree, ids: &[Uuid]) -> Step {
    let pools: Vec<_> = tree.pools.iter().filter(|branch| ids.contains(&branch.pool.id)).collect();
    let names: Vec<_> =
        pools.iter().map(|branch| site.pool_name(&branch.pool.record.name, branch.pool.id)).collect();
    let Some(name) = names.first() else {
        let listener = site.listener_name();
        let pool = only_pool(site.plan, site.record.balancer);
        let step = Layer::Pool.broken(format!("listener {listener} has no pool for this request"));
        let fix = FixKind::SetPool.fix().with("listener", listener).with_optional("pool", pool);
        return step.with_fix(site.project, fix);
    };
    if pools.iter().all(|branch| !branch.pool.record.is_enabled) {
        let step = Layer::Pool.broken(format!("pool {name} is disabled"));
        return step.with_fix(site.project, FixKind::EnablePool.fix().with("pool", name));
    }
    if let Some(bucket) = pools.iter().find_map(|branch| branch.pool.record.bucket.as_ref()) {
        return Layer::Pool.ok(format!("the request goes to bucket {bucket}"));
    }
    if pools.iter().all(|branch| branch.members.is_empty()) {
        let step = Layer::Pool.broken(format!("pool {name} has no members"));
        return step.with_fix(site.project, FixKind::AddMember.fix().with("pool", name));
    }
    Layer::Pool.ok(format!("the request goes to {}", list(&names)))
}

/// The members of these pools, failing ones first.
pub(super) fn backends<'a>(tree: &'a Tree, pools: &[Uuid], nodes: &NodeRecords) -> Vec<Backend<'a>> {
    let mut backends = Vec::new();
    let branches = tree.pools.iter().filter(|branch| pools.contains(&branch.pool.id));
    for branch in branches.filter(|branch| branch.pool.record.bucket.is_none()) {
        for entry @ (address, _, record) in &branch.members {
            let findings = tree.member_findings(branch, entry, nodes);
            // A pool that fails open gives traffic to members that are down.
            let is_down = |node: &NodeRecord| {
                node.members.iter().any(|report| report.is_down && report.ids.contains(&record.id))
            };
            let is_standby = record.is_backup && record.is_enabled && record.weight > 0;
            let is_usable = is_standby || findings.iter().any(|finding| finding.gets_traffic);
            let is_failing = !is_usable || nodes.values().all(is_down);
            let failure = is_failing.then(|| list(findings.iter().map(|finding| &finding.message)));
            backends.push(Backend {
                pool: &branch.pool,
                address: *address,
                record,
                failure,
                network: None,
                instance: None,
            });
        }
    }
    backends.sort_by_key(|backend| backend.failure.is_none());
    backends
}

/// The steps behind the pool. At most one is broken, and only if no member can serve.
pub(super) fn check(site: &Site<'_>, backends: &[Backend<'_>], has_responded: bool) -> Vec<Step> {
    if backends.is_empty() {
        return Vec::new();
    }
    let is_down = !has_responded && backends.iter().all(|backend| backend.cause().is_some());
    // Starting an instance does not help while its group blocks the running ones.
    let mut layers = [Layer::SecurityGroup, Layer::Instance, Layer::Member].into_iter();
    let cause =
        layers.find(|layer| is_down && backends.iter().any(|backend| backend.cause() == Some(*layer)));
    // The port of a stopped instance is never reachable.
    let running = backends.iter().filter(|backend| backend.cause() != Some(Layer::Instance));
    let mut steps = vec![check_members(site, backends)];
    steps.extend(merge(running.filter_map(|backend| backend.network.as_ref()).collect()));
    steps.extend(merge(backends.iter().filter_map(|backend| backend.instance.as_ref()).collect()));
    for step in &mut steps {
        if step.outcome == Outcome::Broken && Some(step.layer) != cause {
            step.outcome = Outcome::Warning;
        }
    }
    steps
}

fn check_members(site: &Site<'_>, backends: &[Backend<'_>]) -> Step {
    let failing: Vec<_> = backends.iter().filter(|backend| backend.failure.is_some()).collect();
    let state = if backends.iter().any(Backend::passes_checks) { "healthy" } else { "usable" };
    let summary = format!("{} of {} {state}", backends.len() - failing.len(), backends.len());
    if let Some(backend) = failing.iter().find(|backend| backend.record.is_broken()) {
        return broken_member_step(site, backend, &summary);
    }
    // Prefer a member that a command repairs.
    let Some(backend) =
        failing.iter().min_by_key(|backend| backend.record.is_enabled && backend.record.weight > 0)
    else {
        return Layer::Member.ok(summary);
    };
    let address = backend.address.to_string();
    let failure = backend.failure.as_deref().unwrap_or_default();
    let mut step = Layer::Member.broken(format!("{summary}; {address}: {failure}"));
    let pool = site.pool_name(&backend.pool.record.name, backend.pool.id);
    if !backend.record.is_enabled {
        return step.with_fix(
            site.project,
            FixKind::EnableMember.fix().with("pool", &pool).with("member", &address),
        );
    }
    if backend.record.weight == 0 {
        return step.with_fix(
            site.project,
            FixKind::StopDraining.fix().with("pool", &pool).with("member", &address),
        );
    }
    if !backend.record.drained_by.is_empty() {
        step.message += "; apply that project file again";
    } else if backend.cause() == Some(Layer::Member) {
        step.message += "; check the server at that address, and the pool's health check";
    }
    step
}

fn broken_member_step(site: &Site<'_>, backend: &Backend<'_>, summary: &str) -> Step {
    let member = backend.record.label(backend.address);
    let reason = backend.record.broken_reason().unwrap_or_default();
    let message =
        format!("{summary}; {member} is broken: {reason}; it heals when the instance is back with a port");
    let pool = site.pool_name(&backend.pool.record.name, backend.pool.id);
    let fix = FixKind::RemoveMember.fix().with("pool", &pool).with("member", backend.record.id.to_string());
    Layer::Member.broken(message).with_fix(site.project, fix)
}

/// Combines the members' steps of one layer: the worst ones, with the first fix.
fn merge(mut steps: Vec<&Step>) -> Option<Step> {
    let worst = steps.iter().map(|step| step.outcome).max()?;
    steps.retain(|step| step.outcome == worst);
    steps.sort_by_key(|step| step.fix.is_empty());
    steps.dedup_by(|one, other| one.message == other.message);
    let mut merged = (*steps.first()?).clone();
    if worst == Outcome::Ok || merged.layer == Layer::Instance {
        merged.message = list(steps.iter().map(|step| &step.message));
    }
    Some(merged)
}

pub(super) fn network_step(project: &str, address: SocketAddr, answer: &WhyResponse) -> Step {
    match answer.outcome() {
        prismnet::Outcome::Reached => {
            Layer::SecurityGroup.ok(format!("tcp:{} is open to the nodes", address.port()))
        }
        prismnet::Outcome::Beyond | prismnet::Outcome::Unspecified => {
            Layer::SecurityGroup.unknown(&answer.message)
        }
        _ if answer.remedy.is_empty() => Layer::SecurityGroup.broken(&answer.message),
        _ => {
            let args = [&["net".to_owned()], &answer.remedy[..]].concat();
            let action = answer.fix.clone().map(|fix| Fix::from_parts(fix.kind, fix.arguments));
            Layer::SecurityGroup.broken(&answer.message).with_command(project, args, action)
        }
    }
}

pub(super) fn instance_step(instance: &Instance) -> Step {
    let name = name_or_id(&instance.name, &instance.id);
    let state = instance.state().as_str_name().trim_start_matches("STATE_").to_lowercase();
    let message = match (instance.state(), instance.reason.as_str()) {
        (State::Running, _) => return Layer::Instance.ok(format!("{name} runs on {}", instance.machine)),
        (_, "") => format!("{name} is {state}"),
        (_, reason) => format!("{name} is {state} ({reason})"),
    };
    let step = Layer::Instance.broken(message);
    match (instance.state(), instance.power()) {
        (State::Paused, Power::Paused) => {
            step.with_fix(&instance.project_id, FixKind::ResumeInstance.fix().with("instance", &name))
        }
        (State::Off | State::Failed, _) => {
            step.with_fix(&instance.project_id, FixKind::StartInstance.fix().with("instance", &name))
        }
        _ => step,
    }
}
