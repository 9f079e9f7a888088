//! A simulated node. The kernel runs the program on single frames (`BPF_PROG_TEST_RUN`) and returns the
//! outcome without transmitting them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use aya::{
    Ebpf, EbpfLoader, TestRun as _, TestRunOptions,
    maps::{Array, HashMap, MapData},
    programs::SchedClassifier,
};
use prismnet_fabric::{
    Fabric, LocalState, REASONS, Reason, Vni,
    rows::{Part, Role, Rows},
    set_number,
};
use uuid::Uuid;

use crate::{
    Forward, Lans, Record, Records, TestRun,
    expiry::Expiry,
    forwards::ForwardMap,
    hooks,
    isolation::{Isolation, IsolationMaps},
    kernel,
    lans::LanMaps,
    tables::{Tables, take_map},
    test_run::{Origin, Steps},
};

/// The indexes of the overlay and guest services interfaces.
pub(super) const OVERLAY: u32 = 77;
pub(super) const SERVICES: u32 = 78;
const FRAME_BYTES_MAX: usize = 4_096;
/// The size of `struct __sk_buff`, and the offsets of its mark, interface and control block.
const CONTEXT_BYTES: usize = 192;
const MARK_OFFSET: usize = 8;
const INTERFACE_OFFSET: usize = 36;
const CONTROL_BLOCK_OFFSET: usize = 48;
/// `LAN_MARK` in `bpf/lan_maps.h`.
const LAN_MARK: u32 = 0x504e_4c41;
/// The return code for a frame that the program leaves to the host.
const TC_ACT_UNSPEC: u32 = u32::MAX;

/// The program's final action on a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Dropped(Reason),
    Ignored,
    /// Answered by the data path itself.
    Answered,
    /// Delivered to this interface in this network.
    Delivered(u32, Vni),
    /// Sent for this network to the node whose address ends with these octets.
    Tunnelled([u8; 4], Vni),
    ToServices,
    ToExternal(Vni),
}

/// A loaded program with its tables and the local state that was last applied.
pub(super) struct TestNode {
    program: Ebpf,
    tables: Tables,
    pub(super) isolation: IsolationMaps,
    pub(super) records: Records,
    pub(super) lans: LanMaps,
    forwards: ForwardMap,
    steps: Steps,
    pub(super) local: LocalState,
    _expiry: Expiry,
}

/// Encodes an address for the program, as IPv6 or IPv4-mapped IPv6.
fn octets(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// Loads the program.
pub(super) fn load() -> TestNode {
    let mut loader = EbpfLoader::new();
    loader.map_max_entries("flows", 1 << 18);
    let mut program = kernel::load(&mut loader).expect("loading eBPF needs root");
    hooks::load(&mut program).unwrap();
    let tables = Tables::from_program(&mut program).unwrap();
    let records = Records::from_program(&mut program).unwrap().unwrap();
    let steps = Steps(take_map(&mut program, "steps").unwrap());
    let isolation = IsolationMaps::new(&mut program).unwrap();
    let expiry = Expiry::start(&mut program).unwrap();
    let lans = LanMaps::new(&mut program).unwrap();
    let forwards = ForwardMap::new(&mut program).unwrap();
    let local = LocalState::default();
    TestNode { program, isolation, tables, records, lans, forwards, steps, local, _expiry: expiry }
}

impl TestNode {
    /// Writes the tables for a node with the state `local`, which accepts overlay packets from `peers`.
    pub(super) fn apply(&mut self, fabric: &Fabric, local: LocalState, peers: &[IpAddr]) {
        let node_rows = Rows { machines: peers.iter().copied().collect(), ..Rows::default() };
        self.apply_with(fabric, local, node_rows);
    }

    /// Like [`Self::apply`], with explicit rows for the other nodes.
    pub(super) fn apply_with(&mut self, fabric: &Fabric, local: LocalState, peers: Rows) {
        let interfaces = BTreeMap::from([(Role::Overlay, OVERLAY), (Role::Services, SERVICES)]);
        let node_rows = Rows { interfaces, ..peers };
        let ports = fabric.networks.values().flat_map(|network| network.ports.values());
        let sets: BTreeSet<BTreeSet<Uuid>> = ports.filter_map(|port| port.groups.clone()).collect();
        let mut parts = BTreeMap::from([(Part::Machine, Arc::new(node_rows))]);
        for set in &sets {
            parts.insert(Part::Set(set_number(Some(set))), Arc::new(fabric.set_rows(set, &sets)));
        }
        for vni in fabric.networks.keys() {
            parts.insert(Part::Network(*vni), Arc::new(fabric.network_rows(*vni, &local)));
        }
        self.tables.apply(&parts).unwrap();
        self.local = local;
    }

    pub(super) fn isolate(&mut self, isolation: &Isolation) {
        self.isolation.apply(isolation).unwrap();
        self.tables.next_epoch().unwrap();
    }

    pub(super) fn set_forwards(&mut self, forwards: &[Forward]) {
        self.forwards.apply(forwards).unwrap();
        self.tables.next_epoch().unwrap();
    }

    pub(super) fn set_lans(&mut self, lans: Lans) {
        self.lans.apply(lans).unwrap();
        for (_, name) in self.lans.attachments() {
            hooks::load_entry_point(&mut self.program, name).unwrap();
        }
    }

    /// Deletes a port's flows but not their SNAT mappings, as their timers do first.
    pub(super) fn expire_flows(&mut self, interface: u32) {
        let flows = self.program.map_mut("flows").unwrap();
        let mut flows: HashMap<&mut MapData, [u8; 44], [u8; 176]> = flows.try_into().unwrap();
        let keys: Vec<_> = flows.keys().map(Result::unwrap).collect();
        for key in keys.iter().filter(|key| key[32..36] == interface.to_ne_bytes()) {
            flows.remove(key).unwrap();
        }
    }

    /// Overwrites the node's total flow counter.
    pub(super) fn set_flow_count(&mut self, flows: u32) {
        let total = self.program.map_mut("total").unwrap();
        let mut total: Array<&mut MapData, u32> = total.try_into().unwrap();
        total.set(0, &flows, 0).unwrap();
    }

    /// Makes every allocation of a timer fail. The kernel has no timers for a map that no process holds.
    pub(super) fn deny_timers(&mut self) {
        for name in ["flows", "refusals"] {
            drop(self.program.take_map(name).unwrap());
        }
    }

    /// Returns the numbers of flows and of refusal counters without a timer.
    pub(super) fn untimed(&self) -> [u32; 2] {
        let counts: Array<&MapData, [u32; 3]> = self.program.map("untimed").unwrap().try_into().unwrap();
        let [flows, refusals, _] = counts.get(&0, 0).unwrap();
        [flows, refusals]
    }

    /// Drains the flow log.
    pub(super) fn records(&mut self) -> Vec<Record> {
        std::iter::from_fn(|| self.records.read()).collect()
    }

    /// Simulates a frame from a guest without changing state.
    pub(super) fn try_sent(&mut self, interface: u32, frame: &[u8]) -> TestRun {
        self.steps.simulate(&self.program, Origin::Guest(interface), frame).unwrap()
    }

    /// Simulates a frame from another node without changing state.
    pub(super) fn try_received(&mut self, from: IpAddr, network: Vni, frame: &[u8]) -> TestRun {
        self.steps.simulate(&self.program, Origin::Overlay(from, network), frame).unwrap()
    }

    /// Returns the total number of flows of all ports.
    pub(super) fn flows(&self) -> u32 {
        let total: Array<&MapData, u32> = self.program.map("total").unwrap().try_into().unwrap();
        total.get(&0, 0).unwrap()
    }

    pub(super) fn lost(&self) -> u64 {
        self.tables.lost().unwrap()
    }

    pub(super) fn dropped(&self, reason: Reason) -> u64 {
        let index = REASONS.iter().position(|(known, _)| *known == reason).unwrap();
        self.tables.dropped().unwrap()[index]
    }

    /// Processes a frame from a guest.
    pub(super) fn send(&self, interface: u32, frame: &[u8]) -> (Outcome, Vec<u8>) {
        self.run("prismnet_guest", interface, [0; 5], frame).unwrap()
    }

    /// Processes a frame from an external network. Returns `None` if it is passed to the host's stack.
    pub(super) fn receive_external(&self, interface: u32, frame: &[u8]) -> Option<(Outcome, Vec<u8>)> {
        self.run("prismnet_outside", interface, [0; 5], frame)
    }

    /// Processes a frame from another node.
    pub(super) fn receive(&self, from: IpAddr, network: Vni, frame: &[u8]) -> (Outcome, Vec<u8>) {
        let mut control_block = [network, 0, 0, 0, 0];
        for (slot, word) in control_block[1..].iter_mut().zip(octets(from).chunks(4)) {
            *slot = u32::from_ne_bytes(word.try_into().unwrap());
        }
        self.run("prismnet_overlay", OVERLAY, control_block, frame).unwrap()
    }

    /// Processes a frame from a guest in a LAN network.
    pub(super) fn send_to_lan(&self, interface: u32, frame: &[u8]) -> Outcome {
        self.run("prismnet_from_lan_port", interface, [0; 5], frame).unwrap().0
    }

    /// Processes a frame from a LAN for the guest whose interface is loopback.
    pub(super) fn deliver_from_lan(&self, frame: &[u8]) {
        assert_eq!(self.run("prismnet_to_lan_port", 1, [0; 5], frame), None);
    }

    /// Processes a frame that the node sends at loopback. Returns it if it turns back into the node.
    pub(super) fn send_from_node(&self, frame: &[u8]) -> Option<Vec<u8>> {
        self.run_raw("prismnet_asking", 0, [0; 5], frame).map(|(_, frame)| frame)
    }

    /// Runs one entry point on a frame. Returns `None` if the program passes it to the host's stack.
    fn run(
        &self,
        entry_point: &str,
        interface: u32,
        control_block: [u32; 5],
        frame: &[u8],
    ) -> Option<(Outcome, Vec<u8>)> {
        let (words, frame) = self.run_raw(entry_point, interface, control_block, frame)?;
        Some((parse_outcome(words), frame))
    }

    /// Like [`Self::run`], but returns the start of the control block in place of the outcome.
    fn run_raw(
        &self,
        entry_point: &str,
        interface: u32,
        control_block: [u32; 5],
        frame: &[u8],
    ) -> Option<([[u8; 4]; 3], Vec<u8>)> {
        let mut context = [0; CONTEXT_BYTES];
        if entry_point == "prismnet_to_lan_port" {
            context[MARK_OFFSET..MARK_OFFSET + 4].copy_from_slice(&LAN_MARK.to_ne_bytes());
        }
        let entry_point = <&SchedClassifier>::try_from(self.program.program(entry_point).unwrap()).unwrap();
        let mut context_out = [0; CONTEXT_BYTES];
        context[INTERFACE_OFFSET..INTERFACE_OFFSET + 4].copy_from_slice(&interface.to_ne_bytes());
        let control_block = control_block.map(u32::to_ne_bytes).concat();
        context[CONTROL_BLOCK_OFFSET..CONTROL_BLOCK_OFFSET + control_block.len()]
            .copy_from_slice(&control_block);
        let mut frame_out = vec![0; FRAME_BYTES_MAX];
        let options = TestRunOptions {
            data_in: Some(frame),
            data_out: Some(&mut frame_out),
            ctx_in: Some(&context),
            ctx_out: Some(&mut context_out),
            ..TestRunOptions::new()
        };
        let result = entry_point.test_run(options).unwrap();
        frame_out.truncate(usize::try_from(result.data_size_out).unwrap());
        let read_word = |index: usize| -> [u8; 4] {
            let offset = CONTROL_BLOCK_OFFSET + 4 * index;
            context_out[offset..offset + 4].try_into().unwrap()
        };
        (result.return_value != TC_ACT_UNSPEC).then(|| ([0, 1, 2].map(read_word), frame_out))
    }
}

/// Parses the outcome that the program wrote to the control block.
fn parse_outcome([kind, detail, network]: [[u8; 4]; 3]) -> Outcome {
    let number = u32::from_ne_bytes(detail);
    let network = u32::from_ne_bytes(network);
    match u32::from_ne_bytes(kind) {
        1 => Outcome::Dropped(REASONS[usize::try_from(number).unwrap()].0),
        2 => Outcome::Ignored,
        3 => Outcome::Answered,
        4 => Outcome::Delivered(number, network),
        5 => Outcome::Tunnelled(detail, network),
        6 => Outcome::ToServices,
        7 => Outcome::ToExternal(network),
        other => panic!("unknown outcome {other}"),
    }
}
