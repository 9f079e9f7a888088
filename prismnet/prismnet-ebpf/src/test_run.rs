//! Simulates frames with `BPF_PROG_TEST_RUN` and reports the program's decisions.
//!
//! The program recognizes a simulated frame by its mark and by an origin that no real packet has. It then
//! records its steps and changes no state.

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
    records::{read_address, read_array, read_u64},
    tables::table_error,
};

/// Must match `TEST_RUN_MARK` in `bpf/layout.h`.
const MARK: u32 = 0x504e_5452;
/// Any interface index other than that of loopback, on which the kernel executes test runs.
const NON_LOOPBACK_INTERFACE: u32 = 2;
/// The sizes of `struct steps` and `struct step`.
const STEPS_BYTES: usize = 8 + STEP_BYTES * STEPS_MAX;
const STEP_BYTES: usize = 48;
const STEPS_MAX: usize = 8;
/// The size of `struct __sk_buff`, and the offsets of its mark, interface and control block.
const CONTEXT_BYTES: usize = 192;
const MARK_OFFSET: usize = 8;
const INTERFACE_OFFSET: usize = 36;
const CONTROL_BLOCK_OFFSET: usize = 48;
/// The output buffer's size. A frame grows by at most the packet quoted in an ICMP error.
const FRAME_BYTES_MAX: usize = 4_096;

/// The result of simulating a frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TestRun {
    /// The program's decisions, in order.
    pub steps: Vec<Step>,
    /// The frame's final disposition on this node.
    pub fate: Disposition,
    /// The frame as rewritten by the program.
    pub frame: Vec<u8>,
}

/// One decision of the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    /// The kind of decision.
    pub decision: Decision,
    /// The network in which it was taken.
    pub network: Vni,
    /// The matching rule, or `None` if no rule was evaluated.
    pub rule: Option<RuleNumber>,
    /// The source and destination addresses as seen in that network. For a decision at a port, the port's
    /// address comes first.
    pub ends: (IpAddr, IpAddr),
}

/// The kind of a [`Step`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// The sender is in the network, and may send from its address.
    Sender,
    /// The destination was found in the network.
    Receiver,
    /// The packet belongs to an existing flow.
    KnownFlow,
    /// The sender's egress rules allow the packet.
    LetOut,
    /// The receiver's ingress rules allow the packet.
    LetIn,
}

/// The final action that a node takes on a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disposition {
    /// Dropped for this reason.
    Dropped(Reason),
    /// Discarded silently, because it needs no action.
    Ignored,
    /// Answered by the data path itself.
    Answered,
    /// Delivered to the port at this interface.
    Delivered(u32),
    /// Tunnelled to another node.
    Carried,
    /// Passed to the guest services.
    Served,
    /// Sent out of the cloud.
    Released,
}

/// The origin of a simulated frame.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Origin {
    /// The guest at this interface.
    Guest(u32),
    /// The node with this address, sending to this network.
    Overlay(IpAddr, Vni),
}

/// The map in which the program records the steps of a test run.
pub(crate) struct Steps(pub(crate) Array<MapData, [u8; STEPS_BYTES]>);

impl fmt::Debug for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Steps").finish_non_exhaustive()
    }
}

impl Steps {
    /// Runs the program on a frame and collects its decisions.
    pub(crate) fn simulate(
        &mut self,
        program: &Ebpf,
        origin: Origin,
        frame: &[u8],
    ) -> Result<TestRun, Error> {
        self.0.set(0, &[0_u8; STEPS_BYTES], 0).map_err(|error| table_error("steps", error))?;
        let name = if matches!(origin, Origin::Guest(_)) { "guest" } else { "overlay" };
        let entry_point = program.program(&format!("prismnet_{name}")).ok_or(Error::Missing(name))?;
        let entry_point =
            <&SchedClassifier>::try_from(entry_point).map_err(|error| Error::Program(Box::new(error)))?;
        let context = context(origin);
        let mut context_out = [0; CONTEXT_BYTES];
        let mut frame_out = vec![0; FRAME_BYTES_MAX];
        let options = TestRunOptions {
            data_in: Some(frame),
            data_out: Some(&mut frame_out),
            ctx_in: Some(&context),
            ctx_out: Some(&mut context_out),
            ..TestRunOptions::new()
        };
        let result = entry_point.test_run(options).map_err(|error| Error::Program(Box::new(error)))?;
        frame_out.truncate(usize::try_from(result.data_size_out).unwrap_or(FRAME_BYTES_MAX));
        let raw_steps = self.0.get(&0, 0).map_err(|error| table_error("steps", error))?;
        let disposition =
            parse_disposition(&context_out).ok_or(Error::Missing("disposition for the packet"))?;
        Ok(TestRun { steps: parse_steps(&raw_steps), fate: disposition, frame: frame_out })
    }
}

/// Builds the `struct __sk_buff` for a test run.
fn context(origin: Origin) -> [u8; CONTEXT_BYTES] {
    let (interface, control_block) = match origin {
        Origin::Guest(interface) => (interface, Vec::new()),
        Origin::Overlay(node, network) => {
            (NON_LOOPBACK_INTERFACE, [&network.to_ne_bytes()[..], &octets(node)].concat())
        }
    };
    let mut context = [0; CONTEXT_BYTES];
    context[MARK_OFFSET..MARK_OFFSET + 4].copy_from_slice(&MARK.to_ne_bytes());
    context[INTERFACE_OFFSET..INTERFACE_OFFSET + 4].copy_from_slice(&interface.to_ne_bytes());
    context[CONTROL_BLOCK_OFFSET..CONTROL_BLOCK_OFFSET + control_block.len()].copy_from_slice(&control_block);
    context
}

/// Parses `enum disposition` of `bpf/layout.h` from the control block.
fn parse_disposition(context_out: &[u8]) -> Option<Disposition> {
    let read_word =
        |index: usize| read_array(context_out, CONTROL_BLOCK_OFFSET + 4 * index).map(u32::from_ne_bytes);
    let detail = read_word(1)?;
    Some(match read_word(0)? {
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

fn parse_steps(bytes: &[u8]) -> Vec<Step> {
    let count = read_array(bytes, 0).map_or(0, u32::from_ne_bytes);
    let count = usize::try_from(count).unwrap_or(STEPS_MAX).min(STEPS_MAX);
    let (steps, _) = bytes[8..].as_chunks::<STEP_BYTES>();
    steps.iter().take(count).filter_map(|step| parse_step(step)).collect()
}

/// Parses `struct step` and `enum decision` of `bpf/layout.h`.
fn parse_step(bytes: &[u8]) -> Option<Step> {
    let decision = match u32::from_ne_bytes(read_array(bytes, 0)?) {
        0 => Decision::Sender,
        1 => Decision::Receiver,
        2 => Decision::KnownFlow,
        3 => Decision::LetOut,
        4 => Decision::LetIn,
        _ => return None,
    };
    let rule = Some(read_u64(bytes, 8)?).filter(|rule| *rule != 0);
    let network = u32::from_ne_bytes(read_array(bytes, 4)?);
    Some(Step { decision, network, rule, ends: (read_address(bytes, 16)?, read_address(bytes, 32)?) })
}
