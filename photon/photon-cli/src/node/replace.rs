//! `photon node replace`: gives a dead or a retiring node's place to a new host.
//!
//! The new node joins before the old one leaves, unless it needs its name or address.

use std::{net::SocketAddr, slice, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use indicatif::HumanBytes;
use lightningstor_proto::v1::{Disk, RemoveDiskRequest};
use photon_client::{
    operations::nodes::{Operation, not_found},
    storage::disks,
};
use photon_cluster::{
    cloud::{CheckNodesRequest, Impact, Node},
    node_loss::{describe, is_lost, is_unknown},
};
use photon_runtime::operator::{NonInteractive, confirm};
use plasmavmc_proto::v1::RemoveMachineRequest;
use tonic::Code;

use super::{
    add::{self, Candidate, JoinOptions},
    check, operation,
};
use crate::{
    connect::PlasmaVmc,
    hosts::{
        self,
        cloud::{Cloud, STALL_TIMEOUT, processes_of, wait_for},
        memory::{Memory, Replacement},
    },
    outcome::report,
    output::remark,
};

/// The kinds of resources that have data on nodes.
const DATA_KINDS: [&str; 4] = ["objects", "images", "instances", "volumes"];
const LISTED_MAX: usize = 50;
/// How long a rebuild may stand still before the lost disks are removed without it.
const REBUILD_STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Arguments of `photon node replace`.
#[derive(Debug, Args)]
pub(crate) struct Replace {
    /// Name or number of the node that leaves.
    old: String,
    /// SSH destination of the new host, which may have the old node's name and address.
    host: String,
    #[command(flatten)]
    options: JoinOptions,
}

/// The state of the old node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    Dead,
    Removed,
}

/// Each step can be repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Join,
    Drain,
    Remove,
    /// Waits until its instances have failed over, and deletes PlasmaVMC's record of it.
    Forget,
    Rebuild,
    RemoveDisks,
}

fn steps(state: State, has_old_name: bool, has_old_address: bool) -> Vec<Step> {
    use Step::{Drain, Forget, Join, Rebuild, Remove, RemoveDisks};
    let mut steps = match state {
        State::Running if has_old_name || has_old_address => vec![Drain, RemoveDisks, Remove, Forget, Join],
        // The command may run on the old node, which then has no access after its removal.
        State::Running => vec![Join, Drain, RemoveDisks, Remove],
        // Disks belong to an address, and instances to a name.
        _ if has_old_address => vec![Remove, Forget, RemoveDisks, Join, Rebuild],
        _ if has_old_name => vec![Remove, Forget, Join, Rebuild, RemoveDisks],
        _ => vec![Join, Remove, Forget, Rebuild, RemoveDisks],
    };
    steps.retain(|step| *step != Remove || state != State::Removed);
    steps
}

pub(super) async fn run(args: Replace, cloud: &Cloud) -> Result<()> {
    let nodes = cloud.nodes().await?;
    let is_named = |name: &str, number: u64| name == args.old || number.to_string() == args.old;
    let mut begun = Memory::read()?.replacements;
    begun.retain(|old| old.cloud == cloud.context.ca && is_named(&old.name, old.number));
    let mut candidates = add::check_hosts(slice::from_ref(&args.host), &args.options, &nodes, cloud).await?;
    let new = candidates.pop().context("the host was not checked")?;
    let result = async {
        let nodes = cloud.nodes().await?;
        let is_new = |node: &Node| new.host.key_sha256.as_ref() == Some(&node.key_sha256);
        let listed = nodes.iter().find(|node| is_named(&node.name, node.number) && !is_new(node));
        let old = match (listed, begun.pop()) {
            (Some(node), Some(begun)) if begun.number == node.number => begun,
            (Some(node), _) => describe_node(node, &nodes, cloud).await?,
            (None, Some(begun)) => begun,
            (None, None) if new.is_member => {
                return Ok(report(&format!(
                    "{} is the node {}; nothing is left to do",
                    args.host, new.name
                ))?);
            }
            (None, None) => return Err(not_found(&args.old).into()),
        };
        let procedure = Procedure { cloud, old, new: &new };
        Box::pin(procedure.run(&nodes, &args.options)).await
    };
    let result = Box::pin(result).await;
    hosts::clean([&new.host]).await;
    result
}

async fn describe_node(node: &Node, nodes: &[Node], cloud: &Cloud) -> Result<Replacement> {
    let is_on_node = |disk: &Disk| {
        let socket = disk.address.rsplit('/').next().and_then(|socket| socket.parse::<SocketAddr>().ok());
        socket.is_some_and(|socket| socket.ip().to_string() == node.address)
    };
    let disks = disks::list(&cloud.storage()?).await?;
    Ok(Replacement {
        cloud: cloud.context.ca.clone(),
        number: node.number,
        name: node.name.clone(),
        address: node.address.clone(),
        may_vote: node.may_vote || node.voter,
        voter_count: nodes.iter().filter(|node| node.voter).count(),
        disk_ids: disks.into_iter().filter(is_on_node).map(|disk| disk.id).collect(),
    })
}

struct Procedure<'a> {
    cloud: &'a Cloud,
    old: Replacement,
    new: &'a Candidate,
}

impl Procedure<'_> {
    async fn run(&self, nodes: &[Node], options: &JoinOptions) -> Result<()> {
        let Self { cloud, old, new } = self;
        let listed = nodes.iter().find(|node| node.number == old.number);
        let others: Vec<_> = nodes.iter().filter(|node| node.number != old.number).cloned().collect();
        add::ensure_unique(slice::from_ref(new), &others)?;
        let rows = cloud.processes().await?;
        let state = match listed {
            Some(node) if processes_of(&rows, node).iter().any(|row| row.has_answered()) => State::Running,
            Some(_) => State::Dead,
            None => State::Removed,
        };
        if state == State::Dead {
            self.ensure_nothing_is_lost().await?;
        }
        let steps = steps(state, new.name.eq_ignore_ascii_case(&old.name), new.address == old.address);
        let is_own_node =
            listed.is_some_and(|node| cloud.local_key_sha256().as_ref() == Some(&node.key_sha256));
        ensure!(
            !is_own_node || steps.last() == Some(&Step::Remove),
            "{} loses its access halfway; run the command on another voter",
            old.name
        );
        self.print_plan(&steps, state, nodes);
        confirm(&format!("This replaces {}.", old.name), options.yes, NonInteractive::Refused)?;
        let is_other = |other: &Replacement| other.cloud != old.cloud || other.name != old.name;
        Memory::update(|memory| {
            memory.replacements.retain(is_other);
            memory.replacements.push(old.clone());
        })?;
        let unfinished =
            || format!("{} is not fully replaced; the same command continues from here", old.name);
        for step in steps {
            Box::pin(self.take(step, state)).await.with_context(unfinished)?;
        }
        if !is_own_node {
            self.restore_voter_count().await.with_context(unfinished)?;
        }
        Memory::update(|memory| memory.replacements.retain(is_other))?;
        report(&format!("{} has replaced {}", new.name, old.name))?;
        self.print_remaining_work(state);
        if is_own_node { Ok(()) } else { add::print_tolerance(cloud, options).await }
    }

    fn print_plan(&self, steps: &[Step], state: State, nodes: &[Node]) {
        let name = &self.old.name;
        remark(&match state {
            State::Running => format!("Plan, for the running node {name}:"),
            State::Dead => format!("Plan, for {name}, which does not answer and must stay switched off:"),
            State::Removed => format!("Plan, now that {name} has been removed:"),
        });
        let is_staying = |node: &&Node| node.number != self.old.number || steps.first() == Some(&Step::Join);
        let voter_count = nodes.iter().filter(is_staying).filter(|node| node.voter).count();
        for step in steps {
            let text = match step {
                Step::Join => self.new.describe(add::role(self.old.may_vote, voter_count)),
                Step::Drain => format!("move the instances, volumes and objects of {name} to other nodes"),
                Step::Remove => format!("remove {name}; a standby takes its vote, if it has one"),
                Step::Forget => format!("wait until no instance is left on {name}"),
                Step::Rebuild => "wait until the objects have their copies again".to_owned(),
                Step::RemoveDisks => format!("remove the object disks of {name}; their files stay"),
            };
            remark(&format!("  {text}"));
        }
    }

    async fn take(&self, step: Step, state: State) -> Result<()> {
        let Self { cloud, old, new } = self;
        let number = old.number.to_string();
        let operate =
            |operation| operation::run(cloud.context.clone(), &number, operation, &old.name, cloud.timeout_s);
        match step {
            Step::Join => new.join(old.may_vote, cloud).await.map(drop),
            Step::Drain => operate(Operation::Drain { cancel: false }).await,
            Step::Remove => {
                if state == State::Dead {
                    self.ensure_nothing_is_lost().await?;
                }
                operate(Operation::Remove).await
            }
            // The name now means the new node, which joined after this step.
            Step::Forget if new.is_member && new.name == old.name => Ok(()),
            Step::Forget => wait_for(STALL_TIMEOUT, async || self.forget().await.map(|()| None)).await,
            Step::Rebuild => {
                if let Err(error) = wait_for(REBUILD_STALL_TIMEOUT, async || self.degraded().await).await {
                    remark(&format!("warning: {error}; see: photon storage status"));
                }
                Ok(())
            }
            Step::RemoveDisks => self.remove_disks().await,
        }
    }

    async fn ensure_nothing_is_lost(&self) -> Result<()> {
        let name = &self.old.name;
        let request = CheckNodesRequest { nodes: vec![self.old.number.to_string()], is_removal: true };
        let check = check::fetch(self.cloud.context.clone(), request, self.cloud.timeout_s).await?;
        let is_at_risk = |impact: &&Impact| {
            DATA_KINDS.contains(&impact.kind.as_str()) && (is_lost(impact) || is_unknown(impact))
        };
        let at_risk = check.impacts.iter().filter(is_at_risk).take(LISTED_MAX);
        let lines: String = at_risk.map(|impact| format!("\n  {}", describe(impact))).collect();
        if lines.is_empty() {
            return Ok(());
        }
        bail!(
            "{name} may have the only copy of this data, so it stays in the cloud, and nothing was deleted:{lines}\n\
             Start {name} again and repeat the command, or give the data up as replace.md in the manual says. \
             To add the new host meanwhile: photon node add {}",
            self.new.host.shell
        )
    }

    async fn forget(&self) -> Result<()> {
        let client = PlasmaVmc::from_context(&self.cloud.context, self.cloud.timeout_s)?;
        let request = client.request(RemoveMachineRequest { machine: self.old.name.clone() });
        match client.nodes().remove_machine(request).await {
            Err(status) if status.code() != Code::NotFound => bail!("{}", status.message()),
            _ => Ok(()),
        }
    }

    async fn degraded(&self) -> Result<Option<String>> {
        let bytes = self.cloud.storage_status().await?.degraded_bytes;
        Ok((bytes > 0).then(|| format!("{} of objects lack a copy", HumanBytes(bytes))))
    }

    /// The server refuses to remove a disk that has the last copy of an object.
    async fn remove_disks(&self) -> Result<()> {
        let client = self.cloud.storage()?;
        for Disk { id, .. } in disks::list(&client).await? {
            if self.old.disk_ids.contains(&id) {
                let request = client.request(RemoveDiskRequest { id: id.clone(), accepts_data_loss: false });
                let response = client.disks().remove_disk(request).await;
                response.with_context(|| format!("disk {id} was not removed"))?;
                report(&format!("removed disk {id}"))?;
            }
        }
        Ok(())
    }

    /// Beside three or more voters, a node that joins after the removal is a standby.
    async fn restore_voter_count(&self) -> Result<()> {
        let Self { cloud, old, new } = self;
        let nodes = cloud.nodes().await?;
        let is_short = nodes.iter().filter(|node| node.voter).count() < old.voter_count;
        if is_short && nodes.iter().any(|node| node.name == new.name && node.may_vote && !node.voter) {
            operation::run(cloud.context.clone(), &new.name, Operation::Promote, "", cloud.timeout_s).await?;
        }
        wait_for(STALL_TIMEOUT, async || new.pending(cloud).await).await
    }

    fn print_remaining_work(&self, state: State) {
        let Self { old, new, .. } = self;
        if state == State::Running {
            remark(&format!("Switch {} off, or run there: photon uninstall", old.name));
        }
        if old.address != new.address {
            remark(&format!(
                "To list what still names its address: photon node old-addresses {}={}",
                old.address, new.address
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_make_before_they_break() {
        for state in [State::Running, State::Dead] {
            for (has_old_name, has_old_address) in
                [(false, false), (false, true), (true, false), (true, true)]
            {
                let steps = steps(state, has_old_name, has_old_address);
                let position = |step| steps.iter().position(|other| *other == step);
                let is_before = |first, second| position(first).unwrap() < position(second).unwrap();

                assert_eq!(is_before(Step::Remove, Step::Join), has_old_name || has_old_address);
                assert!(!has_old_name || is_before(Step::Forget, Step::Join));
                assert!(!has_old_address || is_before(Step::RemoveDisks, Step::Join));
                assert!(state != State::Running || is_before(Step::Drain, Step::RemoveDisks));
                assert!(state != State::Running || is_before(Step::Drain, Step::Remove));
            }
        }
        assert!(!steps(State::Removed, true, true).contains(&Step::Remove));
    }
}
