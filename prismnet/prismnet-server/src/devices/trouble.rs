//! Why a port is not plugged in, for people.

use std::io;

use ipnet::IpNet;

/// Why a port is not plugged in.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Trouble {
    #[error("there is no network namespace {0}; the port is plugged in when it is there")]
    NoNamespace(String),
    #[error("{0} is no network namespace")]
    NotNamespace(String),
    #[error("the network namespace {0} cannot be entered; that takes CAP_SYS_ADMIN")]
    Closed(String, #[source] io::Error),
    /// In the namespace.
    #[error(
        "the network namespace has another interface that is called {0}; rename or delete that, or plug the port in under another name"
    )]
    NameInUse(String),
    /// On the machine.
    #[error(
        "the machine has another interface that is called {0}, which is not PrismNET's; rename or delete it"
    )]
    NotOurs(String),
    /// Two of them cannot have the same one.
    #[error("another port is plugged in as {0} here; give one of them another device")]
    Twice(String),
    #[error("the interface {0} cannot be made; that takes CAP_NET_ADMIN, and {1} in the kernel")]
    Make(String, &'static str, #[source] io::Error),
    #[error(
        "machines cannot exchange packets, because another VXLAN interface has UDP port {0} here; delete that, or set node.vxlan_port on all nodes"
    )]
    NoOverlay(u16, #[source] io::Error),
    #[error("the interface {0} is a member of {1}; name {1} in node.physical")]
    Member(String, String),
    #[error("could not set up NAT, which needs the package nftables")]
    Nat(#[source] io::Error),
    /// Packets that come by it would be the machine's own business.
    #[error("the interface stays closed")]
    NoProgram(#[source] prismnet_ebpf::Error),
    #[error("the interface {0} cannot be changed")]
    Change(String, #[source] io::Error),
    #[error("the interface {0} cannot have the address {1}")]
    Address(String, IpNet, #[source] io::Error),
    #[error("the interface {0} cannot have a route to {1}")]
    Route(String, IpNet, #[source] io::Error),
    #[error(
        "the machine has no interface {0}, by which it gets to the physical network {1}; see node.physical in its configuration"
    )]
    NoInterface(String, String),
    #[error(
        "the machine does not know by which interface it gets to the physical network {0}; node.physical in its configuration says so"
    )]
    NoWayOut(String),
}
