//! Errors from setting up interfaces.

use std::io;

use ipnet::IpNet;

/// The reason that a port or another interface could not be set up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeviceError {
    #[error("there is no network namespace {0}; the port will be attached once it exists")]
    NoNamespace(String),
    #[error("{0} is not a network namespace")]
    NotNamespace(String),
    #[error("the network namespace {0} cannot be entered; that needs CAP_SYS_ADMIN")]
    EnterNamespace(String, #[source] io::Error),
    /// The name is taken in the guest's namespace.
    #[error(
        "the network namespace has another interface that is called {0}; rename or delete that, or attach the port under another name"
    )]
    NameInUse(String),
    /// The name is taken on the host.
    #[error(
        "the node has another interface that is called {0}, which is not PrismNET's; rename or delete it"
    )]
    ForeignInterface(String),
    /// Two ports request the same device name.
    #[error("another port is attached as {0} here; give one of them another device")]
    DuplicateDevice(String),
    #[error("cannot create the interface {0}; that needs CAP_NET_ADMIN, and {1} in the kernel")]
    Create(String, &'static str, #[source] io::Error),
    #[error(
        "nodes cannot exchange packets, because another VXLAN interface has UDP port {0} here; delete that, or set node.vxlan_port on all nodes"
    )]
    NoOverlay(u16, #[source] io::Error),
    #[error("the interface {0} is a member of {1}; name {1} in node.physical")]
    HasMaster(String, String),
    #[error("could not set up NAT, which needs the package nftables")]
    Nat(#[source] io::Error),
    /// Attaching the program failed. If the interface were up, its packets would reach the host's stack.
    #[error("the interface stays down")]
    NoProgram(#[source] prismnet_ebpf::Error),
    #[error("the interface {0} cannot be changed")]
    Configure(String, #[source] io::Error),
    #[error("cannot configure the interface {0} with the address {1}")]
    Address(String, IpNet, #[source] io::Error),
    #[error("cannot configure the interface {0} with a route to {1}")]
    Route(String, IpNet, #[source] io::Error),
    #[error(
        "the node has no interface {0}, which is configured for the physical network {1}; see node.physical in its configuration"
    )]
    NoInterface(String, String),
    #[error("the node has no interface configured for the physical network {0}; set node.physical")]
    NoUplink(String),
    #[error("the node has no interface {0} for a LAN network; name another with: {1}")]
    NoLanInterface(String, String),
    #[error(
        "the interface {0} of a LAN network is down, and PrismNET raises only cards that the node has never used; raise it in the node's network configuration, or with: ip link set {0} up"
    )]
    LanDown(String),
    #[error("another LAN network has the same VLAN on the interface {0}")]
    LanInUse(String),
    #[error("the interface {0} of a LAN network is not an Ethernet interface")]
    NotEthernet(String),
    #[error("the node has no IPv6 default route, which a routed subnet needs")]
    NoIpv6Route,
    #[error(
        "a physical network uses the interface {0}; connect the routed subnet to a router on that network instead"
    )]
    UplinkInUse(String),
}
