//! Keeps the paths through the host's IP stack open, and tests them with real packets.
//!
//! The host's firewall, routes and sysctls can stop traffic although all of PrismNET's own state is right.
//! `peers` tests the paths to the other nodes, and `outside` the LAN, the gateway and the resolver. No probe goes
//! to a guest.

mod firewall;
mod neighbors;
mod nftables;
mod outside;
mod peers;
mod probes;
mod verdicts;

use std::{collections::BTreeMap, net::IpAddr, path::Path, sync::Arc, time::Duration};

use metadata_store::Version;
use photon_records::Machines;
use photon_runtime::{Condition, Context, next_tick};
use prismnet_fabric::reserved::NAT_NETWORK;
use prismnet_proto::hosts::alias_interface;
use tokio::task::spawn_blocking;

use self::{firewall::Firewall, outside::OutsideMonitor, peers::PeerMonitor};
use crate::{
    config::NodeConfig,
    metadata::records::{NodeStatusRecord, PlugRecord},
    plan::{LocalPort, Plan},
    reconciler::NodeDiagnostics,
};

const INTERVAL: Duration = Duration::from_secs(3);
/// A path is reported after this many failed rounds in a row, which leaves time for a repair.
const FAILURES_MIN: u32 = 3;
/// The number of links of each kind that one round tests.
const LINKS_PER_ROUND: usize = 32;

const HOST_FAILURE: &str = "this node gets no replies from guest networks";
const VIP_FAILURE: &str = "guests do not reach load balancers' subnet addresses on this node";
const NAT_FAILURE: &str = "this node does not forward guests' NAT traffic";
const HOST_FIX: &str = "in the host's firewall, accept input on pnh21*, output and its replies on pnh*, and \
    forwarding from and to 198.19.255.252/30; with firewalld, restart PrismNET";

/// Starts the firewall's reconciler and the probes.
pub(crate) fn start(
    node: &NodeDiagnostics,
    config: &NodeConfig,
    data_dir: &Path,
    nodes: Machines<NodeStatusRecord>,
    context: &Context,
) {
    let host = HostMonitor {
        node: node.clone(),
        host_access: context.health.notice("host-access"),
        closed_paths: Streaks::default(),
        cursors: Cursors::default(),
    };
    let peers = PeerMonitor::new(node.clone(), config, nodes.clone(), context);
    let outside = OutsideMonitor::new(node.clone(), config, data_dir, nodes, context);
    let mut reports = node.reports.clone();
    let probes = async move {
        drop(reports.wait_for(has_started).await);
        let outside = futures::future::OptionFuture::from(outside.map(OutsideMonitor::run));
        tokio::join!(host.run(), peers.run(), outside);
    };
    let firewall = Firewall::default().run(node.plans.clone());
    let takeover = context.takeover.clone();
    let draining = context.shutdown.draining();
    context.tasks.spawn("paths", async move {
        let work = async {
            let _turn = takeover.turn().await;
            tokio::join!(probes, firewall)
        };
        draining.run_until_cancelled(Box::pin(work)).await;
    });
}

/// Tests the paths between guests and this node.
struct HostMonitor {
    node: NodeDiagnostics,
    host_access: Condition,
    closed_paths: Streaks,
    cursors: Cursors,
}

impl HostMonitor {
    async fn run(mut self) {
        loop {
            next_tick(INTERVAL).await;
            let plan = Arc::clone(&self.node.plans.borrow());
            self.check_host(Arc::clone(&plan)).await;
            if !has_paths(&plan) {
                // That round has cleared the warning. An error means that the process is shutting down.
                drop(self.node.plans.wait_for(|plan| has_paths(plan)).await);
            }
        }
    }

    async fn check_host(&mut self, plan: Arc<Plan>) {
        let mut failures = Vec::new();
        if host_links(&plan).next().is_some() || has_nat(&plan) {
            let mut cursors = self.cursors;
            let round = spawn_blocking(move || (cursors.probe(&plan), cursors));
            let Ok(outcome) = round.await else { return };
            (failures, self.cursors) = outcome;
        }
        let failures = self.closed_paths.record(failures);
        if failures.is_empty() {
            self.host_access.ok();
        } else {
            self.host_access.warn(failures.join("; "), HOST_FIX);
        }
    }
}

/// A port that ends in the node's IP stack, with the interface and address of that end.
struct HostLink<'a> {
    port: &'a LocalPort,
    index: u32,
    address: IpAddr,
}

impl HostLink<'_> {
    fn is_vip(&self) -> bool {
        alias_interface(self.address).is_some()
    }
}

fn host_links(plan: &Plan) -> impl Iterator<Item = HostLink<'_>> {
    plan.plugs().filter_map(|(_, port)| {
        let PlugRecord::Host { index, address } = port.attachment else { return None };
        Some(HostLink { port, index, address })
    })
}

/// Until its first pass has loaded the data path, a node that has booted passes no packets.
fn has_started(status: &NodeStatusRecord) -> bool {
    status.version > Version::ABSENT
}

fn has_paths(plan: &Plan) -> bool {
    plan.plugs().next().is_some() || has_nat(plan)
}

fn has_nat(plan: &Plan) -> bool {
    plan.needed.contains_key(&NAT_NETWORK)
}

/// The next links to test.
#[derive(Debug, Clone, Copy, Default)]
struct Cursors {
    host: usize,
    vip: usize,
}

impl Cursors {
    /// Returns a message for each kind of path that is closed.
    fn probe(&mut self, plan: &Plan) -> Vec<String> {
        let (vips, hosts): (Vec<_>, Vec<_>) = host_links(plan).partition(HostLink::is_vip);
        let results = [
            (HOST_FAILURE, test_next(&hosts, &mut self.host, probes::host)),
            (VIP_FAILURE, test_next(&vips, &mut self.vip, probes::vip)),
            (NAT_FAILURE, if has_nat(plan) { probes::nat() } else { Ok(()) }),
        ];
        let mut failures = Vec::new();
        for (message, result) in results {
            if let Err(error) = result {
                tracing::debug!(%error, "{message}");
                failures.push(message.to_owned());
            }
        }
        failures
    }
}

/// Tests links in rotation. The cursor stays at a link that fails.
fn test_next<T, E>(links: &[T], cursor: &mut usize, test: impl Fn(&T) -> Result<(), E>) -> Result<(), E> {
    for _ in 0..links.len().min(LINKS_PER_ROUND) {
        *cursor %= links.len();
        test(&links[*cursor])?;
        *cursor += 1;
    }
    Ok(())
}

/// Counts consecutive failures by subject.
#[derive(Debug, Default)]
struct Streaks(BTreeMap<String, u32>);

impl Streaks {
    /// Records one round's failures, and returns the lasting ones.
    fn record(&mut self, failures: Vec<String>) -> Vec<&str> {
        let previous = std::mem::take(&mut self.0);
        for subject in failures {
            let rounds = previous.get(&subject).map_or(1, |rounds| rounds.saturating_add(1));
            self.0.insert(subject, rounds);
        }
        let lasting = self.0.iter().filter(|(_, rounds)| **rounds >= FAILURES_MIN);
        lasting.map(|(subject, _)| subject.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_failures_are_reported() {
        let mut streaks = Streaks::default();
        for (failures, expected) in [("ab", ""), ("a", ""), ("ab", "a"), ("b", ""), ("ab", "b")] {
            assert_eq!(streaks.record(failures.chars().map(String::from).collect()).concat(), expected);
        }
    }

    #[test]
    fn rotation_reaches_a_failing_link_and_stays() {
        let links: Vec<_> = (0..100).collect();
        let mut cursor = 0;
        let test = |link: &usize| if *link == 70 { Err(*link) } else { Ok(()) };
        let results = [(); 4].map(|()| test_next(&links, &mut cursor, test));
        assert_eq!(results, [Ok(()), Ok(()), Err(70), Err(70)]);
    }
}
