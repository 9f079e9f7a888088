//! Options for TCP and UDP listeners and the PROXY protocol.

use clap::{Args, ValueEnum};
use fiberlb_proto::v1::{self, Cidrs};
pub(super) use photon_client::syntax::balancer::{BackendProtocol, listener_spec, pool_specs};

/// Versions of the PROXY protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Version {
    /// No PROXY header.
    None,
    /// Text header.
    V1,
    /// Binary header.
    V2,
}

/// The PROXY protocol option, which passes the client's address to members.
#[derive(Debug, Args)]
pub(super) struct ProxyProtocolArgs {
    /// Send a PROXY protocol header on each member connection. Members must expect it. Default: none.
    #[arg(long, value_enum, ignore_case = true, value_name = "VERSION")]
    proxy_protocol: Option<Version>,
}

impl ProxyProtocolArgs {
    /// Returns the protobuf value. An omitted option maps to `Unspecified`, which leaves the setting
    /// unchanged.
    pub(super) fn to_proto(&self) -> i32 {
        let version = match self.proxy_protocol {
            None => v1::ProxyProtocol::Unspecified,
            Some(Version::None) => v1::ProxyProtocol::None,
            Some(Version::V1) => v1::ProxyProtocol::V1,
            Some(Version::V2) => v1::ProxyProtocol::V2,
        };
        version.into()
    }
}

/// How the kernel balances packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum KernelPath {
    /// No kernel balancing.
    None,
    /// Translate addresses and ports.
    Nat,
    /// Direct server return.
    Direct,
}

impl KernelPath {
    /// Returns the protobuf value. `None` maps to `Unspecified`, which leaves the setting unchanged.
    pub(super) fn to_proto(choice: Option<Self>) -> i32 {
        let path = match choice {
            None => v1::KernelPath::Unspecified,
            Some(Self::None) => v1::KernelPath::None,
            Some(Self::Nat) => v1::KernelPath::Nat,
            Some(Self::Direct) => v1::KernelPath::Direct,
        };
        path.into()
    }
}

/// A listener's trusted proxies.
#[derive(Debug, Args)]
pub(super) struct Proxies {
    /// Expect a PROXY protocol header on connections from this CIDR, e.g. 10.0.0.0/8. Repeatable; an empty
    /// string clears the list.
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    proxy_protocol_from: Vec<String>,
}

impl Proxies {
    /// Returns the CIDRs, or `None` if the option was omitted.
    pub(super) fn cidrs(self) -> Option<Cidrs> {
        let is_given = !self.proxy_protocol_from.is_empty();
        let cidrs = self.proxy_protocol_from.into_iter().filter(|cidr| !cidr.is_empty());
        is_given.then(|| Cidrs { cidrs: cidrs.collect() })
    }
}
