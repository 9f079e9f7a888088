//! Traces test packets through the eBPF program for the API. Test packets are not delivered and change no
//! state.

use std::net::IpAddr;

use prismnet_ebpf::TestRun;
use prismnet_fabric::Vni;
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

/// A short queue is enough because traces are rare.
const QUEUE_CAPACITY: usize = 16;

/// A handle for submitting trace requests. Clones share one queue.
#[derive(Debug, Clone)]
pub(crate) struct Tracer(mpsc::Sender<TraceJob>);

/// How a test packet enters the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PacketOrigin {
    /// Sent by a local port.
    Sent(Uuid),
    /// Received through the overlay from the node with this address, on this VNI.
    Received(IpAddr, Vni),
}

/// A request to trace one packet.
#[derive(Debug)]
pub(super) struct TraceJob {
    pub(super) origin: PacketOrigin,
    pub(super) frame: Vec<u8>,
    pub(super) reply: oneshot::Sender<Result<TestRun, TraceError>>,
}

/// The reason why a packet could not be traced.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TraceError {
    #[error("port {0} does not work on this node; see `photon net port show {0}`")]
    NoPort(Uuid),
    #[error("the eBPF data path is not running on this node; see its log")]
    NoProgram,
    #[error("the kernel could not run the test packet")]
    Kernel(#[from] prismnet_ebpf::Error),
    #[error("the process is shutting down")]
    ShuttingDown,
}

impl Tracer {
    /// Returns the handle and the receiving end of its queue.
    pub(super) fn new() -> (Self, mpsc::Receiver<TraceJob>) {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        (Self(sender), receiver)
    }

    /// Runs a frame through the eBPF program and returns the verdict.
    pub(crate) async fn run(&self, origin: PacketOrigin, frame: Vec<u8>) -> Result<TestRun, TraceError> {
        let (reply, response) = oneshot::channel();
        let job = TraceJob { origin, frame, reply };
        self.0.send(job).await.map_err(|_unsent| TraceError::ShuttingDown)?;
        response.await.map_err(|_dropped| TraceError::ShuttingDown)?
    }
}
