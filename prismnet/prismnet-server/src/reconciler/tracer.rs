//! Traces test packets through the eBPF program for the API. Nobody gets such a packet, and nothing changes by it.

use std::net::IpAddr;

use prismnet_ebpf::TestRun;
use prismnet_fabric::Vni;
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

/// So many may wait. People ask seldom.
const WAITING_MAX: usize = 16;

/// Where packets can be tried. Clones are of the same.
#[derive(Debug, Clone)]
pub(crate) struct Tracer(mpsc::Sender<Attempt>);

/// By which way a packet comes to the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    /// A port sends it.
    Sent(Uuid),
    /// The machine with this address sends it for a network.
    Received(IpAddr, Vni),
}

/// A packet that is to be tried.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) way: Way,
    pub(super) frame: Vec<u8>,
    pub(super) answer: oneshot::Sender<Result<TestRun, TraceError>>,
}

/// Why a packet was not tried.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TraceError {
    #[error("port {0} does not work on this node; `photon net port show {0}` says why")]
    NoPort(Uuid),
    #[error("the eBPF data path is not running on this node; its log says why")]
    NoProgram,
    #[error("the kernel could not run the test packet")]
    Kernel(#[from] prismnet_ebpf::Error),
    #[error("the process is shutting down")]
    Ending,
}

impl Tracer {
    /// With where the attempts arrive.
    pub(super) fn new() -> (Self, mpsc::Receiver<Attempt>) {
        let (sender, attempts) = mpsc::channel(WAITING_MAX);
        (Self(sender), attempts)
    }

    /// What would become of a frame.
    ///
    /// # Errors
    /// It cannot be tried.
    pub(crate) async fn run(&self, way: Way, frame: Vec<u8>) -> Result<TestRun, TraceError> {
        let (answer, answered) = oneshot::channel();
        let attempt = Attempt { way, frame, answer };
        self.0.send(attempt).await.map_err(|_unsent| TraceError::Ending)?;
        answered.await.map_err(|_dropped| TraceError::Ending)?
    }
}
