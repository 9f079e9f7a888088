//! Keeps the records of LAN ports in line with the addresses that their guests have and use.
//!
//! Lists, names, load balancers and the other nodes read the addresses there. A guest uses its own without
//! that, unless another port must yield it first. `decision` has the rules, and `probes` asks guests which
//! addresses they still have.

mod decision;
mod probes;

use std::{
    cell::LazyCell,
    collections::BTreeMap,
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use photon_registry::Verdicts;
use photon_runtime::errors::chain;
use prismnet_ebpf::Kernel;
use tokio::{sync::watch, time::sleep};
use uuid::Uuid;

use self::{
    decision::{Decision, Lan, Observation},
    probes::Prober,
};
use crate::{
    devices::{DeviceState, Devices},
    editor::{Author, Editor, LanAddressChange},
    metadata::records::{PortRecord, RefusalRecord},
    plan::Plan,
};

/// The delays after each write and after each round, so that guests cannot flood the store.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// How long a port must lack a carrier before its guest counts as stopped. This bridges a restart.
const STOP_DELAY: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// How long a guest that seems to have left its address is probed on every pass, before that is believed.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(2);

/// Changes to records, each with the port's project.
pub(super) type LeaseChanges = Vec<(Arc<String>, LanAddressChange)>;

/// Follows the local guests of LAN networks.
#[derive(Debug)]
pub(super) struct LeaseTracker {
    verdicts: Verdicts,
    changes: watch::Sender<LeaseChanges>,
    prober: Prober,
    /// Keyed by interface.
    timers: BTreeMap<u32, Timers>,
}

#[derive(Debug, Default)]
struct Timers {
    carrier_lost_at: Option<Instant>,
    probed_at: Option<Instant>,
    /// Since when the guest seems to have left its published IPv4 address.
    doubted_at: Option<Instant>,
}

/// Starts, keeps or clears a timer. Returns whether its condition has held for `delay`.
fn has_held(since: &mut Option<Instant>, condition: bool, delay: Duration) -> bool {
    *since = condition.then(|| since.unwrap_or_else(Instant::now));
    since.is_some_and(|since| since.elapsed() >= delay)
}

impl LeaseTracker {
    pub(super) fn new(verdicts: Verdicts) -> Self {
        Self {
            verdicts,
            changes: watch::Sender::default(),
            prober: Prober::default(),
            timers: BTreeMap::new(),
        }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<LeaseChanges> {
        self.changes.subscribe()
    }

    /// Compares the local guests with their records, and queues the changes. Returns the refused addresses.
    pub(super) fn update(
        &mut self,
        plan: &Plan,
        state: &DeviceState,
        kernel: &mut Kernel,
        devices: &mut Devices,
    ) -> BTreeMap<Uuid, RefusalRecord> {
        let mut previous = mem::take(&mut self.timers);
        let mut changes = Vec::new();
        let mut refusals = BTreeMap::new();
        let is_down = |node: &str| {
            node != plan.node() && (self.verdicts.has(node) || plan.nodes().all(|name| name != node))
        };
        let reserved = LazyCell::new(|| super::lans::reserved_addresses(plan));
        let is_reserved = |address| reserved.contains(&address);
        for (_, net) in state.lans.keys().filter_map(|vni| plan.needed.get(vni)) {
            let lan = Lan::new(net.ports(), &is_down, &is_reserved);
            for id in net.plugs.keys() {
                let (Some(record), Some(device)) = (net.ports().get(id), state.local.devices.get(id)) else {
                    continue;
                };
                let interface = device.interface;
                let timers = previous.remove(&interface).unwrap_or_default();
                let timers = self.timers.entry(interface).or_insert(timers);
                let Some(observation) = observe(record, interface, timers, kernel, devices) else { continue };
                if timers.is_probe_due(&observation) {
                    self.prober.send(interface, record.mac, &observation.probe_targets(record));
                }
                let Decision { changes: port_changes, revoked, refusal } =
                    lan.decide(*id, record, &observation);
                if !revoked.is_empty()
                    && let Err(error) = kernel.revoke_leases(interface, &revoked)
                {
                    tracing::warn!(port = %id, error = %chain(&error), "could not revoke a guest's lease");
                }
                changes.extend(port_changes);
                refusals.extend(refusal.map(|refusal| (*id, refusal)));
            }
        }
        let with_project =
            |change: LanAddressChange| Some((Arc::clone(plan.projects.get(&change.port())?), change));
        if !changes.is_empty() || !self.changes.borrow().is_empty() {
            self.changes.send_replace(changes.into_iter().filter_map(with_project).collect());
        }
        refusals
    }
}

impl Timers {
    fn is_probe_due(&mut self, observation: &Observation) -> bool {
        let is_confirming = self.doubted_at.is_some() && !observation.has_left_address;
        let is_due = observation.is_running
            && (is_confirming || self.probed_at.is_none_or(|time| time.elapsed() >= PROBE_INTERVAL));
        if is_due {
            self.probed_at = Some(Instant::now());
        }
        is_due
    }
}

/// Returns `None` for a port that has just lost its carrier, or is beyond the network's limit.
fn observe(
    record: &PortRecord,
    interface: u32,
    timers: &mut Timers,
    kernel: &Kernel,
    devices: &mut Devices,
) -> Option<Observation> {
    // In this order, a guest that starts in between does not count as stopped with a new lease.
    let evidence = kernel.lan_evidence(interface).ok()?;
    let is_running = devices.has_carrier(interface).ok()?;
    let is_stopped = has_held(&mut timers.carrier_lost_at, !is_running, STOP_DELAY) || record.is_stopped;
    if !is_running && !is_stopped {
        return None;
    }
    let mut observation = Observation { is_running, evidence, ..Observation::default() };
    let candidates = observation.candidates(record);
    let idle_time = |address| Some((address, kernel.idle_time(interface, address)?));
    observation.idle = candidates.into_iter().filter_map(idle_time).collect();
    let is_doubted = is_running && observation.suggests_move(record);
    observation.has_left_address = has_held(&mut timers.doubted_at, is_doubted, CONFIRMATION_DELAY);
    Some(observation)
}

/// Commits the pending changes until the reconciler stops. It sends those that fail again.
pub(super) async fn publish(mut pending: watch::Receiver<LeaseChanges>, editor: Editor) {
    let author = Author { name: "its guest".to_owned(), is_operator: false };
    let mut has_logged_failure = false;
    while pending.changed().await.is_ok() {
        let round = pending.borrow_and_update().clone();
        let mut failure = None;
        for (project, change) in &round {
            failure = editor.edit(project, &author, change).await.err().or(failure);
            sleep(WRITE_PAUSE).await;
        }
        if let Some(error) = failure.as_ref().filter(|_| !has_logged_failure) {
            tracing::warn!(error = %chain(error), "could not record a guest's LAN address; trying again");
        }
        has_logged_failure = failure.is_some();
        sleep(ROUND_PAUSE).await;
    }
}
