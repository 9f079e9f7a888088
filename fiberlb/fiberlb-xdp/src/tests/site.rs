//! The program with a service, run on single frames by the kernel's `BPF_PROG_TEST_RUN`. Nothing leaves the machine.

use std::{
    net::SocketAddr,
    sync::{LazyLock, Mutex, PoisonError},
    time::Duration,
};

use aya::{
    Ebpf, EbpfLoader, TestRun as _, TestRunOptions, include_bytes_aligned,
    programs::{ProgramError, SchedClassifier, Xdp},
};

use super::frames::{Packet, SYN};
use crate::{
    Form, Hop, Interface, Service, Transport,
    layout::{Member, NOBODY, PLACES},
    tables::Tables,
};

/// Loopback, from which such frames come.
const INTERFACE: u32 = 1;
const OWN: [u8; 6] = [2, 0, 0, 0, 0, 1];
pub(super) const ROUTER: [u8; 6] = [2, 0, 0, 0, 0, 2];
pub(super) const MEMBER: [u8; 6] = [2, 0, 0, 0, 0, 3];
const FRAME_BYTES_MAX: usize = 4_096;

pub(super) struct Site<'a> {
    program: &'a Ebpf,
    pub(super) tables: &'a mut Tables,
    form: Form,
    /// The service's.
    pub(super) slot: u32,
    pub(super) service: Service,
    pub(super) client: SocketAddr,
    pub(super) member: SocketAddr,
}

/// Both forms, loaded once for all tests: that takes most of the time.
struct Programs {
    forms: [(Form, Ebpf, Tables); 2],
    /// Each test has services of its own, so that it meets no flows of others.
    services: u16,
}

static PROGRAMS: LazyLock<Mutex<Programs>> =
    LazyLock::new(|| Mutex::new(Programs { forms: [load(Form::Xdp), load(Form::Tc)], services: 0 }));

/// What becomes of a frame.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The kernel's own stack gets it.
    Passed,
    Dropped,
    Sent(Vec<u8>),
}

/// Runs a test with each form of the program, for IPv4 and IPv6, TCP and UDP. There is one member, at another port than the service.
pub(super) fn each(test: impl Fn(&mut Site<'_>)) {
    let Programs { forms, services } = &mut *PROGRAMS.lock().unwrap_or_else(PoisonError::into_inner);
    for (form, program, tables) in forms {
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
                let mut site = Site { program, tables, form: *form, slot, service, client, member };
                site.seat(0, member, |_| {});
                site.rule(&[0]);
                site.serve(|_| {});
                test(&mut site);
            }
        }
    }
}

/// Loads one form of the program.
fn load(form: Form) -> (Form, Ebpf, Tables) {
    let mut loader = EbpfLoader::new();
    loader.map_max_entries("flows", 1 << 14);
    let mut program =
        loader.load(include_bytes_aligned!("../../bpf/fiberlb.o")).expect("loading eBPF needs root");
    let loaded = match form {
        Form::Xdp => <&mut Xdp>::try_from(program.program_mut("fiberlb_xdp").unwrap()).unwrap().load(),
        Form::Tc => {
            <&mut SchedClassifier>::try_from(program.program_mut("fiberlb_tc").unwrap()).unwrap().load()
        }
    };
    loaded.unwrap();
    let mut tables = Tables::of(&mut program).unwrap();
    let own = Interface {
        index: INTERFACE,
        name: "lo".to_owned(),
        mac: OWN,
        is_card: false,
        addresses: Vec::new(),
    };
    tables.put_interface(&own).unwrap();
    (form, program, tables)
}

impl Site<'_> {
    /// The first packet of the client.
    pub(super) fn first(&self) -> Packet {
        Packet {
            to_mac: OWN,
            from_mac: ROUTER,
            from: self.client,
            to: self.service.at,
            transport: self.service.transport,
            flags: if self.is_tcp() { SYN } else { 0 },
            hops: 64,
            data: Vec::new(),
        }
    }

    /// A packet of the member, to where the client's packets come from.
    pub(super) fn answer(&self, port: u16) -> Packet {
        let to = SocketAddr::new(self.service.at.ip(), port);
        Packet { from_mac: MEMBER, from: self.member, to, ..self.first() }
    }

    pub(super) fn is_tcp(&self) -> bool {
        self.service.transport == Transport::Tcp
    }

    /// Writes a member that takes clients, but for what is changed.
    pub(super) fn seat(&mut self, slot: u32, at: SocketAddr, change: impl Fn(&mut Member)) {
        let hop = Some(Hop { to: MEMBER, from: OWN, interface: INTERFACE });
        let mut member = Member { at, hop, takes: true, is_down: false, id: slot + 1, service: self.slot };
        change(&mut member);
        self.tables.put_member(slot, &member.value()).unwrap();
    }

    /// Gives all places to these members in turn.
    pub(super) fn rule(&mut self, slots: &[u16]) {
        let places = slots.iter().copied().cycle().take(PLACES).collect();
        self.tables.put_ring(self.slot, places, NOBODY).unwrap();
    }

    /// Writes the service, after a change.
    pub(super) fn serve(&mut self, change: impl Fn(&mut Service)) {
        change(&mut self.service);
        self.tables.put_service(&self.service.key(), &self.service.value(self.slot)).unwrap();
    }

    /// What the program does with a frame.
    pub(super) fn run(&self, frame: &[u8]) -> Fate {
        self.try_run(frame).unwrap()
    }

    /// The same for frames that the kernel may not take for a test.
    pub(super) fn try_run(&self, frame: &[u8]) -> Result<Fate, ProgramError> {
        let mut out = vec![0; FRAME_BYTES_MAX];
        let options =
            TestRunOptions { data_in: Some(frame), data_out: Some(&mut out), ..TestRunOptions::new() };
        // XDP_DROP, XDP_PASS and XDP_TX; TC_ACT_SHOT, TC_ACT_UNSPEC and TC_ACT_REDIRECT.
        let (ran, [dropped, passed, sent]) = match self.form {
            Form::Xdp => {
                let program = <&Xdp>::try_from(self.program.program("fiberlb_xdp").unwrap())?;
                (program.test_run(options)?, [1, 2, 3])
            }
            Form::Tc => {
                let program = <&SchedClassifier>::try_from(self.program.program("fiberlb_tc").unwrap())?;
                (program.test_run(options)?, [2, u32::MAX, 7])
            }
        };
        out.truncate(usize::try_from(ran.data_size_out).unwrap());
        Ok(match ran.return_value {
            verdict if verdict == passed => Fate::Passed,
            verdict if verdict == dropped => Fate::Dropped,
            verdict if verdict == sent => Fate::Sent(out),
            verdict => panic!("the program has said {verdict}"),
        })
    }

    /// The frame that goes out for a frame.
    pub(super) fn sent(&self, frame: &[u8]) -> Vec<u8> {
        match self.run(frame) {
            Fate::Sent(frame) => frame,
            other => panic!("the frame was to be sent on: {other:?}"),
        }
    }

    /// The packet that goes out for a packet.
    pub(super) fn pass(&self, packet: &Packet) -> Packet {
        Packet::read(&self.sent(&packet.frame()))
    }
}
