//! Sends frames through the program that nobody gets (`BPF_PROG_TEST_RUN`), and tells what it has decided about them.
//!
//! Such a frame has a mark, and comes from a place where no packet comes from. The program then changes nothing, and notes its steps.

use std::{fmt, net::IpAddr};

use aya::{
    Ebpf, TestRun as _, TestRunOptions,
    maps::{Array, MapData},
    programs::SchedClassifier,
};
use prismnet_fabric::{REASONS, Reason, Vni, rows::RuleNumber};

use crate::{
    Error,
    layout::octets,
    records::{address, long, part},
    tables::failed,
};

/// As `TRIAL` in `bpf/layout.h`.
const MARK: u32 = 0x504e_5452;
/// Any interface but loopback, where the kernel has trials run.
const ELSEWHERE: u32 = 2;
/// `struct steps`, and each of its steps.
const STEPS_BYTES: usize = 8 + STEP_BYTES * STEPS_MAX;
const STEP_BYTES: usize = 48;
const STEPS_MAX: usize = 8;
/// `struct __sk_buff`, and where it has the mark, the interface and the control block.
const CONTEXT_BYTES: usize = 192;
const MARK_AT: usize = 8;
const INTERFACE_AT: usize = 36;
const NOTES_AT: usize = 48;
/// A frame grows by no more than what an error quotes.
const FRAME_BYTES_MAX: usize = 4_096;

/// What would become of a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TestRun {
    /// What was decided, in this order.
    pub steps: Vec<Step>,
    /// How it ends here.
    pub fate: Disposition,
    /// What it is then.
    pub frame: Vec<u8>,
}

/// Something that the program has decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    /// What it was about.
    pub decision: Decision,
    /// In which network.
    pub network: Vni,
    /// By which rule; `None`: none was asked.
    pub rule: Option<RuleNumber>,
    /// From whom, as that network knows the sender, and to whom. At a port, its own address comes first.
    pub ends: (IpAddr, IpAddr),
}

/// What a step is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The sender is in the network, and may send from its address.
    Sender,
    /// Whoever gets it is in the network.
    Receiver,
    /// It belongs to a flow that is there already.
    KnownFlow,
    /// The sender's rules let it out.
    LetOut,
    /// The receiver's rules let it in.
    LetIn,
}

/// How a frame ends at a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disposition {
    /// It is dropped.
    Dropped(Reason),
    /// It says nothing that anybody needs to know.
    Ignored,
    /// The network itself answers.
    Answered,
    /// A port gets it, which is plugged in by this interface.
    Delivered(u32),
    /// Another machine gets it.
    Carried,
    /// The network's services get it.
    Served,
    /// It leaves the cloud.
    Released,
}

/// By which way a frame comes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Way {
    /// From a guest, by its interface.
    Sent(u32),
    /// From another machine, for a network.
    Received(IpAddr, Vni),
}

/// What the program notes.
pub(crate) struct Steps(pub(crate) Array<MapData, [u8; STEPS_BYTES]>);

impl fmt::Debug for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Steps").finish_non_exhaustive()
    }
}

impl Steps {
    /// Sends a frame on its way.
    pub(crate) fn follow(&mut self, program: &Ebpf, way: Way, frame: &[u8]) -> Result<TestRun, Error> {
        self.0.set(0, [0_u8; STEPS_BYTES], 0).map_err(|error| failed("steps", error))?;
        let name = if matches!(way, Way::Sent(_)) { "guest" } else { "overlay" };
        let part = program.program(&format!("prismnet_{name}")).ok_or(Error::Missing(name))?;
        let part = <&SchedClassifier>::try_from(part).map_err(|error| Error::Program(Box::new(error)))?;
        let (context, mut told, mut out) = (context(way), [0; CONTEXT_BYTES], vec![0; FRAME_BYTES_MAX]);
        let options = TestRunOptions {
            data_in: Some(frame),
            data_out: Some(&mut out),
            ctx_in: Some(&context),
            ctx_out: Some(&mut told),
            ..TestRunOptions::new()
        };
        let ran = part.test_run(options).map_err(|error| Error::Program(Box::new(error)))?;
        out.truncate(usize::try_from(ran.data_size_out).unwrap_or(FRAME_BYTES_MAX));
        let noted = self.0.get(&0, 0).map_err(|error| failed("steps", error))?;
        let fate = fate(&told).ok_or(Error::Missing("word about the packet"))?;
        Ok(TestRun { steps: steps(&noted), fate, frame: out })
    }
}

/// What the kernel is told besides the frame.
fn context(way: Way) -> [u8; CONTEXT_BYTES] {
    let (interface, notes) = match way {
        Way::Sent(interface) => (interface, Vec::new()),
        Way::Received(machine, network) => {
            (ELSEWHERE, [&network.to_ne_bytes()[..], &octets(machine)].concat())
        }
    };
    let mut context = [0; CONTEXT_BYTES];
    context[MARK_AT..MARK_AT + 4].copy_from_slice(&MARK.to_ne_bytes());
    context[INTERFACE_AT..INTERFACE_AT + 4].copy_from_slice(&interface.to_ne_bytes());
    context[NOTES_AT..NOTES_AT + notes.len()].copy_from_slice(&notes);
    context
}

/// As `enum fate` in `bpf/layout.h` has it.
fn fate(told: &[u8]) -> Option<Disposition> {
    let note = |place: usize| part(told, NOTES_AT + 4 * place).map(u32::from_ne_bytes);
    let detail = note(1)?;
    Some(match note(0)? {
        1 => Disposition::Dropped(REASONS.get(usize::try_from(detail).ok()?)?.0),
        2 => Disposition::Ignored,
        3 => Disposition::Answered,
        4 => Disposition::Delivered(detail),
        5 => Disposition::Carried,
        6 => Disposition::Served,
        7 => Disposition::Released,
        _ => return None,
    })
}

fn steps(noted: &[u8]) -> Vec<Step> {
    let count = part(noted, 0).map_or(0, u32::from_ne_bytes);
    let count = usize::try_from(count).unwrap_or(STEPS_MAX).min(STEPS_MAX);
    noted[8..].chunks_exact(STEP_BYTES).take(count).filter_map(step).collect()
}

/// As `struct step` and `enum decision` in `bpf/layout.h` have it.
fn step(noted: &[u8]) -> Option<Step> {
    let decision = match u32::from_ne_bytes(part(noted, 0)?) {
        0 => Decision::Sender,
        1 => Decision::Receiver,
        2 => Decision::KnownFlow,
        3 => Decision::LetOut,
        4 => Decision::LetIn,
        _ => return None,
    };
    let rule = Some(long(noted, 8)?).filter(|rule| *rule != 0);
    let network = u32::from_ne_bytes(part(noted, 4)?);
    Some(Step { decision, network, rule, ends: (address(noted, 16)?, address(noted, 32)?) })
}
