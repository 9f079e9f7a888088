//! Turns the access policy and the budgets into the program's maps, and reads the projects' usage back.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use photon_runtime::{
    Condition,
    advice::{Fix, FixKind},
};
use prismnet_ebpf::{Account, Isolation, PortKind, PortPolicy};
use prismnet_fabric::{
    Fabric, Group,
    rows::{Part, Rows, SetNumber},
    set_number,
};
use ring::digest::{SHA256, digest};
use uuid::Uuid;

use crate::{
    access::{Access, AccessState, PrivilegedTraffic},
    budget::{Budget, Budgets, Ledger, Usage},
    config::NodeConfig,
    desired_state::Shared,
    devices::{DeviceState, UplinkMemory, conntrack, inspect_host},
    metadata::records::{HostRecord, PlugRecord},
    plan::Plan,
};

const SURVEY_INTERVAL: Duration = Duration::from_secs(2);
/// The key of the exceptions for projects that have none of their own.
const ALL_PROJECTS: &str = "";

#[derive(Debug)]
pub(super) struct Isolator {
    pub(super) isolation: Isolation,
    pub(super) ledger: Ledger,
    pub(super) privileged: Vec<PrivilegedTraffic>,
    /// Warns the operator of open nodes or storage servers, and of a default route beside the uplink.
    notice: Condition,
    /// The problem and its fix, for `notice`.
    warning: Option<(String, String, Fix)>,
    uplink: UplinkMemory,
    /// Warns of projects that still have the limits of version 0.2.
    budget_notice: Condition,
    /// This node as last surveyed. The stored record lags, and does not change without the database.
    host: HostRecord,
    surveyed_at: Option<Instant>,
    access: Shared<AccessState>,
    budgets: Shared<Budgets>,
    /// Compiled exceptions by project.
    exceptions: BTreeMap<String, (SetNumber, Arc<Rows>)>,
    /// The account numbers of the projects on this node.
    account_numbers: BTreeMap<Arc<String>, u32>,
    /// The previous reading, for rates.
    accounts: (Instant, BTreeMap<u32, Account>),
}

impl Isolator {
    pub(super) fn new(
        address: IpAddr,
        uplink: UplinkMemory,
        ledger: Ledger,
        notice: Condition,
        budget_notice: Condition,
    ) -> Self {
        Self {
            isolation: Isolation::default(),
            ledger,
            privileged: Vec::new(),
            notice,
            warning: None,
            uplink,
            budget_notice,
            host: HostRecord { address, links: None },
            surveyed_at: None,
            access: Shared::default(),
            budgets: Shared::default(),
            exceptions: BTreeMap::new(),
            account_numbers: BTreeMap::new(),
            accounts: (Instant::now(), BTreeMap::new()),
        }
    }

    /// Recomputes the parts whose inputs have changed. `is_settled` means that the local ports have not.
    pub(super) fn update(
        &mut self,
        node: &str,
        config: &NodeConfig,
        plan: &Plan,
        device_state: &DeviceState,
        is_settled: bool,
    ) {
        if plan.access.policy.uplinks.get(node).is_some_and(|interfaces| self.uplink.set(interfaces)) {
            self.surveyed_at = None;
        }
        let has_new_access = self.survey(config) || !self.access.ptr_eq(&plan.access);
        if has_new_access {
            self.access = plan.access.clone();
            self.compile_access(node);
        }
        if has_new_access || !is_settled || !self.budgets.ptr_eq(&plan.budgets) {
            self.budgets = plan.budgets.clone();
            let budgets = self.effective_budgets(plan);
            self.compile_ports(plan, device_state, &budgets);
            self.ledger.set_budgets(budgets);
        }
        match &self.warning {
            Some((problem, advice, fix)) if !plan.fabric.networks.is_empty() => {
                self.notice.warn_with_fix(problem, advice, fix.clone());
            }
            _ => self.notice.ok(),
        }
    }

    /// The rows of the exceptions.
    pub(super) fn parts(&self) -> impl Iterator<Item = (Part, Arc<Rows>)> {
        let sets: BTreeMap<_, _> = self.exceptions.values().cloned().collect();
        sets.into_iter().map(|(number, rows)| (Part::Set(number), rows))
    }

    /// Returns whether the node's addresses or routes have changed.
    fn survey(&mut self, config: &NodeConfig) -> bool {
        if self.surveyed_at.is_some_and(|time| time.elapsed() < SURVEY_INTERVAL) {
            return false;
        }
        self.surveyed_at = Some(Instant::now());
        match inspect_host(self.host.address, config, &self.uplink) {
            Ok(links) => self.host.links.replace(links) != self.host.links,
            Err(error) => {
                tracing::warn!(%error, "could not read the node's addresses and routes");
                false
            }
        }
    }

    fn compile_access(&mut self, node: &str) {
        let mut state = AccessState::clone(&self.access);
        if self.host.links.is_some() {
            state.hosts.insert(node.to_owned(), self.host.clone());
        }
        let access = Access::new(&state);
        self.warning = warning(node, &state, &access);
        let compile = |project: &str| {
            // No security group has such a small ID.
            let id = Uuid::from_u128(account_number(project).into());
            let group = Group { rules: access.rules(project).cloned().collect() };
            let fabric = Fabric { groups: [(id, Arc::new(group))].into(), ..Fabric::default() };
            let set = BTreeSet::from([id]);
            let rows = fabric.set_rows(&set, &BTreeSet::new());
            (set_number(Some(&set)), Arc::new(rows))
        };
        let projects = state.policy.exceptions.iter().filter_map(|exception| exception.project.as_deref());
        self.exceptions.clear();
        for project in projects.chain([ALL_PROJECTS]).collect::<BTreeSet<_>>() {
            self.exceptions.insert(project.to_owned(), compile(project));
        }
        // Projects whose only opening is FlareDB share one set of rows.
        let mut shared = None;
        for project in state.policy.database.iter().flat_map(|database| &database.projects) {
            let entry = self.exceptions.entry(project.clone());
            entry.or_insert_with(|| shared.get_or_insert_with(|| compile(project)).clone());
        }
        // Behind one-to-one NAT, the advertised address is not a valid source.
        let is_local =
            self.host.links.as_ref().is_some_and(|links| links.addresses.contains(&self.host.address));
        self.isolation.tunnel_source = is_local.then_some(self.host.address);
        self.privileged = access.privileged;
        self.isolation.closed = access.closed;
        self.isolation.closed_through_nodes = access.closed_through_nodes;
    }

    /// Adds the limits of this node's legacy projects to the stored budgets, and reports the first such
    /// project.
    fn effective_budgets(&self, plan: &Plan) -> Shared<Budgets> {
        let policy = &plan.access.policy;
        let projects: BTreeSet<_> = plan.plugs().filter_map(|(id, _)| plan.projects.get(&id)).collect();
        let mut budgets = plan.budgets.clone();
        let mut fix = None;
        for project in projects.into_iter().filter(|project| policy.is_legacy(project)) {
            let limits = budgets.edit().entry(project.to_string()).or_default().fill_legacy_limits();
            if fix.is_none() && policy.legacy_projects.is_some() {
                fix = limits.map(|limits| limits.with("project", project));
            }
        }
        match fix {
            Some(fix) => {
                let problem = "a project from before the upgrade can use all of a node's connections";
                self.budget_notice.warn_with_fix(problem, fix.to_string(), fix);
            }
            None => self.budget_notice.ok(),
        }
        budgets
    }

    fn compile_ports(&mut self, plan: &Plan, device_state: &DeviceState, budgets: &Budgets) {
        // The other half is reserved for the host.
        let host_flows_shared = conntrack::capacity().map_or(u32::MAX, |capacity| capacity / 2);
        self.isolation.ports.clear();
        for (id, plug) in plan.plugs() {
            let Some(device) = device_state.local.devices.get(&id) else { continue };
            let project = plan.projects.get(&id);
            let mut policy = PortPolicy::default();
            if matches!(plug.attachment, PlugRecord::Host { .. }) {
                policy.kind = if project.is_some() { PortKind::Vip } else { PortKind::Host };
            }
            if let Some(project) = project {
                let budgets = budgets.get(project.as_str());
                let limit = |budget: Budget| u32::try_from(budget.limit(budgets)).unwrap_or(u32::MAX);
                let exceptions =
                    self.exceptions.get(project.as_str()).or_else(|| self.exceptions.get(ALL_PROJECTS));
                let bandwidths = plug.bandwidth_mbps.into_iter().chain([limit(Budget::Bandwidth)]);
                policy.exceptions = exceptions.map_or(0, |(number, _)| *number);
                policy.account = *self
                    .account_numbers
                    .entry(Arc::clone(project))
                    .or_insert_with(|| account_number(project));
                policy.flows_max = limit(Budget::Flows);
                policy.host_flows_max = limit(Budget::Nat);
                let is_unlimited = Budget::Nat.limit(budgets) == u64::MAX;
                policy.host_flows_shared = if is_unlimited { u32::MAX } else { host_flows_shared };
                policy.service_packets_per_s = limit(Budget::ServicePackets);
                policy.bandwidth_mbps = bandwidths.filter(|limit| *limit > 0).min().unwrap_or(0);
            }
            self.isolation.ports.insert(device.interface, policy);
        }
    }

    /// Copies the kernel's counters to the ledger.
    pub(super) fn record_usage(&mut self, accounts: BTreeMap<u32, Account>) {
        let (time, previous) = &self.accounts;
        let elapsed_ms = u64::try_from(time.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
        for (project, number) in &self.account_numbers {
            let account = accounts.get(number).copied().unwrap_or_default();
            let previous_packets = previous.get(number).unwrap_or(&account).service_packets;
            let packets = account.service_packets.saturating_sub(previous_packets);
            for (budget, used, drops) in [
                (Budget::Flows, account.flows, account.flow_drops),
                (Budget::Nat, account.host_flows, account.host_flow_drops),
                (Budget::ServicePackets, packets * 1_000 / elapsed_ms, account.service_drops),
                (Budget::Bandwidth, 0, account.bandwidth_drops),
            ] {
                self.ledger.set(project, budget, Usage { used, drops });
            }
        }
        self.account_numbers.retain(|_, number| accounts.contains_key(number));
        self.ledger.prune(|project| self.account_numbers.contains_key(project));
        self.accounts = (Instant::now(), accounts);
    }
}

/// Returns the most serious problem of node access, with the advice and its fix.
fn warning(node: &str, state: &AccessState, access: &Access) -> Option<(String, String, Fix)> {
    let close = FixKind::CloseNodeAccess.fix();
    if !state.policy.is_closed {
        return Some((
            "guests can reach the nodes and their other networks".to_owned(),
            close.to_string(),
            close,
        ));
    }
    if let Some(server) = state.storage_servers().into_iter().find(|server| !access.is_closed(*server, true))
    {
        let problem = format!("guests can reach storage servers with a node's address, such as {server}");
        return Some((problem, close.to_string(), close));
    }
    let exposure = &state.hosts.get(node)?.links.as_ref()?.exposure;
    let interface = exposure.default_interfaces.first()?;
    if !exposure.default_interfaces.is_disjoint(&exposure.uplinks) {
        return None;
    }
    let uplink = exposure.uplinks.first()?;
    let problem = format!(
        "the default route of {node} uses {interface} instead of the uplink {uplink}; \
         the networks behind {interface} stay closed to guests"
    );
    let fix = FixKind::SetUplink.fix().with("node", node).with("device", interface);
    Some((problem, format!("repair {uplink}, or run: {fix}"), fix))
}

/// A nonzero number that is the same after a restart, because flows refer to it. Tenants cannot choose
/// project IDs.
fn account_number(project: &str) -> u32 {
    let hash = digest(&SHA256, project.as_bytes());
    hash.as_ref().first_chunk().map_or(1, |bytes| u32::from_be_bytes(*bytes).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::records::LinksRecord;

    #[test]
    fn warns_of_open_storage_servers_and_then_of_a_moved_default_route() {
        let mut links = LinksRecord::default();
        links.exposure.file_servers.insert("192.0.2.9".parse().unwrap());
        links.exposure.uplinks.insert("eth0".to_owned());
        links.exposure.default_interfaces.insert("eth1".to_owned());
        let mut state = AccessState::default();
        let host = HostRecord { address: "192.0.2.1".parse().unwrap(), links: Some(links) };
        state.hosts.insert("n1".to_owned(), host);
        let check = |state: &AccessState| warning("n1", state, &Access::new(state));

        state.policy.is_closed = true;
        assert!(check(&state).unwrap().0.ends_with("such as 192.0.2.9"));
        state.policy.closes_storage = true;
        assert!(check(&state).unwrap().1.ends_with("photon net access uplink n1 eth1"));
        let links = state.hosts.get_mut("n1").unwrap().links.as_mut().unwrap();
        links.exposure.uplinks.insert("eth1".to_owned());
        assert_eq!(check(&state), None);
    }
}
