//! Drop reasons, in the same order as in `prismnet-ebpf/bpf/layout.h`.

/// Why a packet is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Reason {
    /// It has a VLAN tag.
    Tagged,
    /// A header is cut off, or makes no sense.
    Malformed,
    /// It is neither ARP nor IP.
    NoIp,
    /// The sender is in no network, or the port or its network is disabled.
    NoPort,
    /// The sender has another MAC address.
    SpoofedMac,
    /// The sender has another IP address, or the receiver's network knows somebody else by it.
    SpoofedAddress,
    /// ARP or neighbour discovery that claims what the sender does not have.
    SpoofedNeighbor,
    /// Guests answer no DHCP, and advertise no routers.
    Impostor,
    /// It is for several receivers, and none of the services that the network has.
    Multicast,
    /// Nobody has the address.
    NoReceiver,
    /// No rule lets it out.
    RefusedOut,
    /// No rule lets it in.
    RefusedIn,
    /// It is larger than the receiver's network takes.
    TooLarge,
    /// It has passed too many routers.
    HopsExceeded,
    /// The port has as many flows as it may have.
    TooManyFlows,
    /// The first fragment was never seen.
    LostFragment,
    /// It claims to be about a flow that is not there.
    UnrelatedError,
    /// It comes from a machine that is not of the cloud.
    Stranger,
    /// The kernel could not do what was needed.
    Failed,
}

/// All reasons, with the names that metrics and people are told.
pub const REASONS: [(Reason, &str); 19] = [
    (Reason::Tagged, "tagged"),
    (Reason::Malformed, "malformed"),
    (Reason::NoIp, "no_ip"),
    (Reason::NoPort, "no_port"),
    (Reason::SpoofedMac, "spoofed_mac"),
    (Reason::SpoofedAddress, "spoofed_address"),
    (Reason::SpoofedNeighbor, "spoofed_neighbor"),
    (Reason::Impostor, "impostor"),
    (Reason::Multicast, "multicast"),
    (Reason::NoReceiver, "no_receiver"),
    (Reason::RefusedOut, "refused_out"),
    (Reason::RefusedIn, "refused_in"),
    (Reason::TooLarge, "too_large"),
    (Reason::HopsExceeded, "hops_exceeded"),
    (Reason::TooManyFlows, "too_many_flows"),
    (Reason::LostFragment, "lost_fragment"),
    (Reason::UnrelatedError, "unrelated_error"),
    (Reason::Stranger, "stranger"),
    (Reason::Failed, "failed"),
];
