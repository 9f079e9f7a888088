//! Stored protocols of listeners and pools. Their names must stay readable forever.

use serde::{Deserialize, Serialize};

/// What clients speak.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ListenerProtocol {
    Http,
    /// HTTPS, of which members see nothing.
    TerminatedHttps,
    Tcp,
    Udp,
    /// HTTP, to which the machine itself answers with the load balancer's metrics.
    Prometheus,
}

impl ListenerProtocol {
    /// What its ports are ports of.
    pub(crate) fn transport(self) -> &'static str {
        if self == Self::Udp { "udp" } else { "tcp" }
    }

    /// Whether what clients send is read, and not only passed on.
    pub(crate) fn has_requests(self) -> bool {
        matches!(self, Self::Http | Self::TerminatedHttps | Self::Prometheus)
    }

    /// Whether a pool can answer.
    pub(crate) fn fits(self, pool: PoolProtocol) -> bool {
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
    /// By other addresses and ports.
    Nat,
    /// By other addresses on Ethernet alone.
    Direct,
}

/// What members speak.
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
    /// Whether members get requests of HTTP.
    pub(crate) fn has_requests(self) -> bool {
        matches!(self, Self::Http | Self::H2)
    }
}
