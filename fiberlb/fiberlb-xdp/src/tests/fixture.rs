//! The test fixture: the program with one service, run on single frames with `BPF_PROG_TEST_RUN`. No packets
//! are transmitted.

use std::{net::SocketAddr, sync::LazyLock, time::Duration};

use aya::{
    Ebpf, EbpfLoader, TestRun as _, TestRunOptions, include_bytes_aligned,
    programs::{ProgramError, SchedClassifier, Xdp},
};
use parking_lot::Mutex;

use super::frames::{Packet, SYN};
use crate::{
    AttachMode, Hop, Interface, Service, Transport,
    layout::{MAGLEV_ENTRIES, Member, NO_MEMBER},
    tables::Tables,
};

/// The index of the loopback interface, on which test frames arrive.
const INTERFACE: u32 = 1;
const NODE_MAC: [u8; 6] = [2, 0, 0, 0, 0, 1];
pub(super) const ROUTER_MAC: [u8; 6] = [2, 0, 0, 0, 0, 2];
pub(super) const MEMBER_MAC: [u8; 6] = [2, 0, 0, 0, 0, 3];
const FRAME_BYTES_MAX: usize = 4_096;

pub(super) struct Site<'a> {
    program: &'a Ebpf,
    pub(super) tables: &'a mut Tables,
    mode: AttachMode,
    /// The service's slot.
    pub(super) slot: u32,
    pub(super) service: Service,
    pub(super) client: SocketAddr,
    pub(super) member: SocketAddr,
}

/// The XDP and TC programs. They are loaded once for all tests, because loading dominates the run time.
struct Programs {
    modes: [(AttachMode, Ebpf, Tables); 2],
    /// The number of services so far. Each test gets new ones, so that it sees no other test's flows.
    services: u16,
}

static PROGRAMS: LazyLock<Mutex<Programs>> = LazyLock::new(|| {
    Mutex::new(Programs { modes: [load(AttachMode::Xdp), load(AttachMode::Tc)], services: 0 })
});

/// The program's verdict on a frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Passed to the kernel's network stack.
    Passed,
    Dropped,
    Sent(Vec<u8>),
}

/// Runs a test for every combination of XDP and TC, IPv4 and IPv6, and TCP and UDP. The service has one
/// member, on a different port.
pub(super) fn for_each_variant(test: impl Fn(&mut Site<'_>)) {
    let Programs { modes, services } = &mut *PROGRAMS.lock();
    for (mode, program, tables) in modes {
        for is_ipv6 in [false, true] {
            for transport in [Transport::Tcp, Transport::Udp] {
                *services += 1;
                let (at, client, member) = if is_ipv6 {
                    (format!("[fd00::{services}:100]:80"), "[2001:db8::7]:5000", "[fd00::5]:8080")
                } else {
                    (format!("10.{services}.0.100:80"), "192.0.2.7:5000", "10.0.0.5:8080")
                };
                let service = Service {
                    at: at.parse().unwrap(),
                    transport,
                    is_by_address: false,
                    is_direct: false,
                    adopts: false,
                    silence: Duration::from_secs(50),
                };
                let [client, member] = [client, member].map(|text| text.parse().unwrap());
                let slot = u32::from(*services);
                let mut site = Site { program, tables, mode: *mode, slot, service, client, member };
                site.put_member(0, member, |_| {});
                site.fill_ring(&[0]);
                site.put_service(|_| {});
                test(&mut site);
            }
        }
    }
}

/// Loads the XDP or the TC program.
fn load(mode: AttachMode) -> (AttachMode, Ebpf, Tables) {
    let mut loader = EbpfLoader::new();
    loader.map_max_entries("flows", 1 << 14);
    let mut program =
        loader.load(include_bytes_aligned!("../../bpf/fiberlb.o")).expect("loading eBPF needs root");
    let loaded = match mode {
        AttachMode::Xdp => <&mut Xdp>::try_from(program.program_mut("fiberlb_xdp").unwrap()).unwrap().load(),
        AttachMode::Tc => {
            <&mut SchedClassifier>::try_from(program.program_mut("fiberlb_tc").unwrap()).unwrap().load()
        }
    };
    loaded.unwrap();
    let mut tables = Tables::from_program(&mut program).unwrap();
    let loopback = Interface {
        index: INTERFACE,
        name: "lo".to_owned(),
        mac: NODE_MAC,
        is_card: false,
        addresses: Vec::new(),
    };
    tables.put_interface(&loopback).unwrap();
    (mode, program, tables)
}

impl Site<'_> {
    /// The first packet of the client's flow.
    pub(super) fn first_packet(&self) -> Packet {
        Packet {
            to_mac: NODE_MAC,
            from_mac: ROUTER_MAC,
            from: self.client,
            to: self.service.at,
            transport: self.service.transport,
            flags: if self.is_tcp() { SYN } else { 0 },
            ttl: 64,
            data: Vec::new(),
        }
    }

    /// A reply from the member to the NAT source port `port`.
    pub(super) fn reply(&self, port: u16) -> Packet {
        let to = SocketAddr::new(self.service.at.ip(), port);
        Packet { from_mac: MEMBER_MAC, from: self.member, to, ..self.first_packet() }
    }

    pub(super) fn is_tcp(&self) -> bool {
        self.service.transport == Transport::Tcp
    }

    /// Writes an active member, after applying `change` to it.
    pub(super) fn put_member(&mut self, slot: u32, at: SocketAddr, change: impl Fn(&mut Member)) {
        let hop = Some(Hop { to: MEMBER_MAC, from: NODE_MAC, interface: INTERFACE });
        let mut member = Member { at, hop, takes: true, is_down: false, id: slot + 1, service: self.slot };
        change(&mut member);
        self.tables.put_member(slot, &member.value()).unwrap();
    }

    /// Fills the Maglev table with these member slots in rotation.
    pub(super) fn fill_ring(&mut self, slots: &[u16]) {
        let entries = slots.iter().copied().cycle().take(MAGLEV_ENTRIES).collect();
        self.tables.put_ring(self.slot, entries, NO_MEMBER).unwrap();
    }

    /// Applies `change` to the service and writes it.
    pub(super) fn put_service(&mut self, change: impl Fn(&mut Service)) {
        change(&mut self.service);
        self.tables.put_service(&self.service.key(), &self.service.value(self.slot)).unwrap();
    }

    /// Runs the program on a frame.
    pub(super) fn run(&self, frame: &[u8]) -> Outcome {
        self.try_run(frame).unwrap()
    }

    /// Like [`run`](Self::run), for frames that the kernel may reject as test input.
    pub(super) fn try_run(&self, frame: &[u8]) -> Result<Outcome, ProgramError> {
        let mut out = vec![0; FRAME_BYTES_MAX];
        let options =
            TestRunOptions { data_in: Some(frame), data_out: Some(&mut out), ..TestRunOptions::new() };
        // XDP_DROP, XDP_PASS and XDP_TX; TC_ACT_SHOT, TC_ACT_UNSPEC and TC_ACT_REDIRECT.
        let (result, [dropped, passed, sent]) = match self.mode {
            AttachMode::Xdp => {
                let program = <&Xdp>::try_from(self.program.program("fiberlb_xdp").unwrap())?;
                (program.test_run(options)?, [1, 2, 3])
            }
            AttachMode::Tc => {
                let program = <&SchedClassifier>::try_from(self.program.program("fiberlb_tc").unwrap())?;
                (program.test_run(options)?, [2, u32::MAX, 7])
            }
        };
        out.truncate(usize::try_from(result.data_size_out).unwrap());
        Ok(match result.return_value {
            verdict if verdict == passed => Outcome::Passed,
            verdict if verdict == dropped => Outcome::Dropped,
            verdict if verdict == sent => Outcome::Sent(out),
            verdict => panic!("unexpected verdict {verdict}"),
        })
    }

    /// Runs the program and returns the frame that it transmits.
    pub(super) fn forward_frame(&self, frame: &[u8]) -> Vec<u8> {
        match self.run(frame) {
            Outcome::Sent(frame) => frame,
            other => panic!("the frame was not forwarded: {other:?}"),
        }
    }

    /// Runs the program and returns the packet that it transmits.
    pub(super) fn forward(&self, packet: &Packet) -> Packet {
        Packet::read(&self.forward_frame(&packet.frame()))
    }
}
