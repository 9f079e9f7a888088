//! The maps of `bpf/access.h` and `bpf/budgets.h`: closed destinations, the limits of ports and the usage of
//! projects.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use aya::{
    Ebpf,
    maps::{Array, HashMap, LpmTrie, MapData, MapError},
};
use ipnet::IpNet;
use prismnet_fabric::{reserved::NAT_NETWORK, rows::SetNumber};

use crate::{
    Error,
    layout::{Prefix, concat_padded, octets, prefix},
    table::{RawMap, sync},
    tables::{table_error, take_map},
};

/// `SNAT_MAPPING` in `bpf/flows.h`.
const SNAT_MAPPING: u32 = 1 << 31;

/// The policy that protects the node from projects and limits each project's share of its resources.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Isolation {
    /// Destinations that are closed on every path out of the cloud.
    pub closed: BTreeSet<IpNet>,
    /// Destinations that are closed if a node would forward the packet.
    pub closed_through_nodes: BTreeSet<IpNet>,
    /// The ports' limits, by interface.
    pub ports: BTreeMap<u32, PortPolicy>,
    /// The source of tunnel packets, by which other nodes recognize this one. `None`: the kernel chooses.
    pub tunnel_source: Option<IpAddr>,
}

/// The owner of a port's other end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum PortKind {
    /// An instance or a network namespace.
    #[default]
    Guest,
    /// The node, which reaches only the port's own network through it.
    Host,
    /// A load balancer's address. Its flows also fill the host's connection table.
    Vip,
}

/// The limits of a port and of its project.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PortPolicy {
    /// The set of egress rules that open closed destinations.
    pub exceptions: SetNumber,
    /// The project's account number. With 0, no project budget applies.
    pub account: u32,
    /// The owner of the other end.
    pub kind: PortKind,
    /// The project's budget in the flow table.
    pub flows_max: u32,
    /// The project's budget in the host's connection table.
    pub host_flows_max: u32,
    /// The part of the host's connection table that all projects share.
    pub host_flows_shared: u32,
    /// The project's rate of packets to the guest services and the slow path.
    pub service_packets_per_s: u32,
    /// The port's limit in each direction; 0 for none.
    pub bandwidth_mbps: u32,
}

/// A project's usage on this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Account {
    /// Entries in the flow table.
    pub flows: u64,
    /// Flows that have an entry in the host's connection table.
    pub host_flows: u64,
    /// Packets passed to the guest services and the slow path so far.
    pub service_packets: u64,
    /// Packets dropped at the flow budget.
    pub flow_drops: u64,
    /// Packets dropped at the budget for the host's table.
    pub host_flow_drops: u64,
    /// Packets dropped at the service rate.
    pub service_drops: u64,
    /// Packets dropped at bandwidth limits.
    pub bandwidth_drops: u64,
}

pub(crate) struct IsolationMaps {
    closed: LpmTrie<MapData, [u8; 24], [u8; 1]>,
    policies: HashMap<MapData, [u8; 4], [u8; 36]>,
    accounts: HashMap<MapData, u32, [u64; 9]>,
    meters: HashMap<MapData, u32, [u64; 2]>,
    tunnel_source: Array<MapData, [u8; 16]>,
    /// The contents of the maps, if known.
    written: Option<Isolation>,
}

impl fmt::Debug for IsolationMaps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IsolationMaps").field("written", &self.written).finish_non_exhaustive()
    }
}

impl IsolationMaps {
    pub(crate) fn new(program: &mut Ebpf) -> Result<Self, Error> {
        Ok(Self {
            closed: take_map(program, "closed")?,
            policies: take_map(program, "policies")?,
            accounts: take_map(program, "accounts")?,
            meters: take_map(program, "meters")?,
            tunnel_source: take_map(program, "tunnel_source")?,
            written: None,
        })
    }

    /// Makes the next [`Self::apply`] read the maps, which repairs external changes.
    pub(crate) fn invalidate(&mut self) {
        self.written = None;
    }

    /// Returns whether a row has changed.
    pub(crate) fn apply(&mut self, desired: &Isolation) -> Result<bool, Error> {
        if self.written.as_ref() == Some(desired) {
            return Ok(false);
        }
        let written = self.written.take();
        let source = desired.tunnel_source.map(octets).unwrap_or_default();
        self.tunnel_source.set(0, &source, 0).map_err(|error| table_error("tunnel_source", error))?;
        let closed = sync(&mut self.closed, written.as_ref().map(closed_rows), &closed_rows(desired));
        let closed = closed.map_err(|error| table_error("closed", error))?;

        let accounts = desired.ports.values().map(|port| port.account).filter(|account| *account != 0);
        // Flows outlive their ports for a moment, and are then subtracted from the account.
        sync_counters(&mut self.accounts, accounts.collect(), |account| account[..2] == [0, 0])
            .map_err(|error| table_error("accounts", error))?;
        let metered = desired.ports.iter().filter(|(_, port)| port.bandwidth_mbps > 0);
        sync_counters(&mut self.meters, metered.map(|(interface, _)| *interface).collect(), |_| true)
            .map_err(|error| table_error("meters", error))?;

        let policies = sync(&mut self.policies, written.as_ref().map(policy_rows), &policy_rows(desired));
        let policies = policies.map_err(|error| table_error("policies", error))?;
        self.written = Some(desired.clone());
        Ok(closed || policies)
    }

    pub(crate) fn accounts(&self) -> Result<BTreeMap<u32, Account>, Error> {
        let mut accounts = BTreeMap::new();
        for row in self.accounts.iter() {
            let (number, counters) = row.map_err(|error| table_error("accounts", error))?;
            let [
                flows,
                host_flows,
                service_packets,
                flow_drops,
                host_flow_drops,
                service_drops,
                bandwidth_drops,
                ..,
            ] = counters;
            accounts.insert(
                number,
                Account {
                    flows,
                    host_flows,
                    service_packets,
                    flow_drops,
                    host_flow_drops,
                    service_drops,
                    bandwidth_drops,
                },
            );
        }
        Ok(accounts)
    }
}

fn closed_rows(isolation: &Isolation) -> BTreeMap<Prefix<24>, [u8; 1]> {
    let mut rows = BTreeMap::new();
    for (scope, networks) in [(0_u32, &isolation.closed), (1, &isolation.closed_through_nodes)] {
        for network in networks {
            let (bits, address) = prefix(*network);
            let family = u32::from(network.addr().is_ipv6());
            let key = concat_padded(&[&scope.to_ne_bytes(), &family.to_ne_bytes(), &address]);
            rows.insert((64 + bits, key), [1]);
        }
    }
    rows
}

fn policy_rows(isolation: &Isolation) -> BTreeMap<[u8; 4], [u8; 36]> {
    let mut rows = BTreeMap::new();
    for (interface, port) in &isolation.ports {
        let fields = [
            port.account,
            port.kind as u32,
            port.flows_max,
            port.host_flows_max,
            port.host_flows_shared,
            port.service_packets_per_s,
            port.bandwidth_mbps,
        ];
        let value =
            concat_padded(&[&port.exceptions.to_ne_bytes(), fields.map(u32::to_ne_bytes).as_flattened()]);
        rows.insert(interface.to_ne_bytes(), value);
    }
    rows
}

/// Creates missing counters at zero and removes idle ones that are not desired. Other counters keep their
/// values.
fn sync_counters<const N: usize>(
    map: &mut HashMap<MapData, u32, [u64; N]>,
    mut desired: BTreeSet<u32>,
    is_idle: fn(&[u64; N]) -> bool,
) -> Result<(), MapError> {
    for (key, counters) in map.iter().collect::<Result<Vec<_>, _>>()? {
        if !desired.remove(&key) && is_idle(&counters) {
            map.remove(&key)?;
        }
    }
    desired.into_iter().try_for_each(|key| map.insert(&key, &[0; N], 0))
}

/// Read access to the program's flows.
#[derive(Debug)]
pub struct FlowTable(HashMap<MapData, [u8; 44], [u8; 176]>);

impl FlowTable {
    pub(crate) fn open(dir: &Path) -> Result<Self, Error> {
        RawMap::open(&dir.join("flows")).map(Self).map_err(|error| table_error("flows", error))
    }

    /// Whether the port at `interface` has this flow.
    pub fn contains(
        &self,
        interface: u32,
        protocol: u8,
        local: SocketAddr,
        remote: SocketAddr,
    ) -> Result<bool, Error> {
        let key = concat_padded(&[
            &octets(local.ip()),
            &octets(remote.ip()),
            &interface.to_ne_bytes(),
            &local.port().to_be_bytes(),
            &remote.port().to_be_bytes(),
            &[protocol],
        ]);
        match self.0.get(&key, 0) {
            Ok(_) => Ok(true),
            Err(MapError::KeyNotFound) => Ok(false),
            Err(error) => Err(table_error("flows", error)),
        }
    }

    /// Whether a guest has this flow through NAT, as the host sees it before masquerading.
    pub fn contains_nat(
        &self,
        protocol: u8,
        source: SocketAddr,
        destination: SocketAddr,
    ) -> Result<bool, Error> {
        self.contains(SNAT_MAPPING | NAT_NETWORK, protocol, destination, source)
    }
}
