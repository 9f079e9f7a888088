//! Stored protocols of listeners and pools. Their names must stay readable forever.

use serde::{Deserialize, Serialize};

/// The protocol that clients use with a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ListenerProtocol {
    Http,
    /// HTTPS that the load balancer terminates.
    TerminatedHttps,
    Tcp,
    Udp,
    /// HTTP, on which the node itself serves the load balancer's metrics.
    Prometheus,
}

impl ListenerProtocol {
    /// Returns the transport protocol: `tcp` or `udp`.
    pub(crate) fn transport(self) -> &'static str {
        if self == Self::Udp { "udp" } else { "tcp" }
    }

    /// True if the listener parses HTTP requests, instead of forwarding bytes.
    pub(crate) fn has_requests(self) -> bool {
        matches!(self, Self::Http | Self::TerminatedHttps | Self::Prometheus)
    }

    /// True if a pool with this protocol can serve the listener.
    pub(crate) fn is_compatible_with(self, pool: PoolProtocol) -> bool {
        match self {
            Self::Http | Self::TerminatedHttps => pool.has_requests(),
            Self::Tcp => pool != PoolProtocol::Udp,
            Self::Udp => pool == PoolProtocol::Udp,
            Self::Prometheus => false,
        }
    }
}

/// How the kernel balances packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum KernelPath {
    /// Rewrites IP addresses and ports.
    Nat,
    /// Rewrites only Ethernet addresses (direct server return).
    Direct,
}

/// The protocol used with a pool's members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PoolProtocol {
    Http,
    /// HTTP/2 without TLS.
    H2,
    Tcp,
    Udp,
}

impl PoolProtocol {
    /// True if members receive HTTP requests.
    pub(crate) fn has_requests(self) -> bool {
        matches!(self, Self::Http | Self::H2)
    }
}
