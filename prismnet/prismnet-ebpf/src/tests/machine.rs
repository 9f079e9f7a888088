//! Machines whose packets stay in the test: the kernel runs the program on single frames (`BPF_PROG_TEST_RUN`), and says what has become of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use aya::{
    Ebpf, EbpfLoader, TestRun as _, TestRunOptions,
    maps::{Array, MapData},
    programs::SchedClassifier,
};
use prismnet_fabric::{
    Fabric, LocalState, REASONS, Reason, Vni,
    rows::{Part, Role, Rows},
    set_number,
};
use uuid::Uuid;

use crate::{
    Record, Records, TestRun, hooks,
    isolation::{Isolation, IsolationMaps},
    kernel,
    tables::{Tables, take},
    test_run::{Steps, Way},
};

/// Those that other machines and services are reached by.
pub(super) const OVERLAY: u32 = 77;
pub(super) const SERVICES: u32 = 78;
const FRAME_BYTES_MAX: usize = 4_096;
/// `struct __sk_buff`, and where it has the interface and the control block.
const CONTEXT_BYTES: usize = 192;
const INTERFACE_AT: usize = 36;
const NOTES_AT: usize = 48;
/// `TC_ACT_UNSPEC`.
const PASSED_ON: u32 = u32::MAX;

/// What becomes of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Dropped(Reason),
    Ignored,
    /// The network itself answers.
    Answered,
    /// By an interface, in a network.
    Delivered(u32, Vni),
    /// To a machine, by the end of its address, for a network.
    Carried([u8; 4], Vni),
    Served,
    Released(Vni),
}

/// A program with its tables, and what they are made of.
pub(super) struct Machine {
    program: Ebpf,
    tables: Tables,
    pub(super) isolation: IsolationMaps,
    records: Records,
    steps: Steps,
    pub(super) here: LocalState,
}

/// An address as the program has it.
fn octets(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}

/// Loads the program.
pub(super) fn load() -> Machine {
    let mut loader = EbpfLoader::new();
    loader.map_max_entries("flows", 1 << 18);
    let mut program = kernel::load(&mut loader).expect("loading eBPF needs root");
    hooks::load(&mut program).unwrap();
    let tables = Tables::of(&mut program).unwrap();
    let records = Records::of(&mut program).unwrap().unwrap();
    let steps = Steps(take(&mut program, "steps").unwrap());
    let isolation = IsolationMaps::new(&mut program).unwrap();
    Machine { program, isolation, tables, records, steps, here: LocalState::default() }
}

impl Machine {
    /// Makes the tables what a machine has to know, which is `here`. `others`: the machines whose packets count.
    pub(super) fn apply(&mut self, fabric: &Fabric, here: LocalState, others: &[IpAddr]) {
        let own = Rows { machines: others.iter().copied().collect(), ..Rows::default() };
        self.apply_with(fabric, here, own);
    }

    /// The same with all that a machine knows of the others.
    pub(super) fn apply_with(&mut self, fabric: &Fabric, here: LocalState, others: Rows) {
        let interfaces = BTreeMap::from([(Role::Overlay, OVERLAY), (Role::Services, SERVICES)]);
        let own = Rows { interfaces, ..others };
        let ports = fabric.networks.values().flat_map(|network| network.ports.values());
        let sets: BTreeSet<BTreeSet<Uuid>> = ports.filter_map(|port| port.groups.clone()).collect();
        let mut parts = BTreeMap::from([(Part::Machine, Arc::new(own))]);
        for set in &sets {
            parts.insert(Part::Set(set_number(Some(set))), Arc::new(fabric.set_rows(set, &sets)));
        }
        for vni in fabric.networks.keys() {
            parts.insert(Part::Network(*vni), Arc::new(fabric.network_rows(*vni, &here)));
        }
        self.tables.apply(&parts).unwrap();
        self.here = here;
    }

    pub(super) fn isolate(&mut self, isolation: &Isolation) {
        self.isolation.apply(isolation).unwrap();
        self.tables.next_epoch().unwrap();
    }

    /// Has the machine believe that it has so many flows.
    pub(super) fn count_flows(&mut self, flows: u32) {
        let total = self.program.map_mut("total").unwrap();
        let mut total: Array<&mut MapData, u32> = total.try_into().unwrap();
        total.set(0, flows, 0).unwrap();
    }

    /// What the program has written down since the last call.
    pub(super) fn records(&mut self) -> Vec<Record> {
        std::iter::from_fn(|| self.records.read()).collect()
    }

    /// What would become of a frame that a guest sends.
    pub(super) fn try_out(&mut self, interface: u32, frame: &[u8]) -> TestRun {
        self.steps.follow(&self.program, Way::Sent(interface), frame).unwrap()
    }

    /// The same of one that another machine sends for a network.
    pub(super) fn try_in(&mut self, from: IpAddr, network: Vni, frame: &[u8]) -> TestRun {
        self.steps.follow(&self.program, Way::Received(from, network), frame).unwrap()
    }

    /// How many flows the ports have together.
    pub(super) fn flows(&self) -> u32 {
        let total: Array<&MapData, u32> = self.program.map("total").unwrap().try_into().unwrap();
        total.get(&0, 0).unwrap()
    }

    pub(super) fn lost(&self) -> u64 {
        self.tables.lost().unwrap()
    }

    pub(super) fn dropped(&self, reason: Reason) -> u64 {
        let place = REASONS.iter().position(|(known, _)| *known == reason).unwrap();
        self.tables.dropped().unwrap()[place]
    }

    /// What becomes of a frame that a guest sends.
    pub(super) fn send(&self, interface: u32, frame: &[u8]) -> (Fate, Vec<u8>) {
        self.run("prismnet_guest", interface, [0; 5], frame).unwrap()
    }

    /// What becomes of one that comes from outside. `None`: the machine's own stack gets it.
    pub(super) fn let_in(&self, interface: u32, frame: &[u8]) -> Option<(Fate, Vec<u8>)> {
        self.run("prismnet_outside", interface, [0; 5], frame)
    }

    /// The same of one that another machine has sent for a network.
    pub(super) fn receive(&self, from: IpAddr, network: Vni, frame: &[u8]) -> (Fate, Vec<u8>) {
        let mut notes = [network, 0, 0, 0, 0];
        for (note, word) in notes[1..].iter_mut().zip(octets(from).chunks(4)) {
            *note = u32::from_ne_bytes(word.try_into().unwrap());
        }
        self.run("prismnet_overlay", OVERLAY, notes, frame).unwrap()
    }

    /// `None`: the program has left it alone.
    fn run(&self, part: &str, interface: u32, notes: [u32; 5], frame: &[u8]) -> Option<(Fate, Vec<u8>)> {
        let part = <&SchedClassifier>::try_from(self.program.program(part).unwrap()).unwrap();
        let (mut context, mut told) = ([0; CONTEXT_BYTES], [0; CONTEXT_BYTES]);
        context[INTERFACE_AT..INTERFACE_AT + 4].copy_from_slice(&interface.to_ne_bytes());
        let notes = notes.map(u32::to_ne_bytes).concat();
        context[NOTES_AT..NOTES_AT + notes.len()].copy_from_slice(&notes);
        let mut out = vec![0; FRAME_BYTES_MAX];
        let options = TestRunOptions {
            data_in: Some(frame),
            data_out: Some(&mut out),
            ctx_in: Some(&context),
            ctx_out: Some(&mut told),
            ..TestRunOptions::new()
        };
        let ran = part.test_run(options).unwrap();
        out.truncate(usize::try_from(ran.data_size_out).unwrap());
        let note = |place: usize| -> [u8; 4] {
            let at = NOTES_AT + 4 * place;
            told[at..at + 4].try_into().unwrap()
        };
        (ran.return_value != PASSED_ON).then(|| (fate([0, 1, 2].map(note)), out))
    }
}

/// What the program has noted.
fn fate([fate, detail, network]: [[u8; 4]; 3]) -> Fate {
    let [number, network] = [detail, network].map(u32::from_ne_bytes);
    match u32::from_ne_bytes(fate) {
        1 => Fate::Dropped(REASONS[usize::try_from(number).unwrap()].0),
        2 => Fate::Ignored,
        3 => Fate::Answered,
        4 => Fate::Delivered(number, network),
        5 => Fate::Carried(detail, network),
        6 => Fate::Served,
        7 => Fate::Released(network),
        other => panic!("the program has noted {other}"),
    }
}
