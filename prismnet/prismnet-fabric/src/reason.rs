//! Drop reasons, in the same order as in `prismnet-ebpf/bpf/layout.h`.

/// Why a packet is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Reason {
    /// The frame has a VLAN tag.
    Tagged,
    /// A header is truncated or inconsistent.
    Malformed,
    /// The frame is neither ARP nor IP.
    NoIp,
    /// The sender is in no network, or the port or its network is disabled.
    NoPort,
    /// The port may not use the source MAC address.
    SpoofedMac,
    /// The port may not use the source IP address, or the address has another owner in the destination
    /// network.
    SpoofedAddress,
    /// ARP or neighbour discovery claims an address that the port may not use.
    SpoofedNeighbor,
    /// The guest acts as a DHCP server or an IPv6 router.
    Impostor,
    /// The packet is broadcast or multicast, and not for the guest services.
    Multicast,
    /// The destination is unassigned or unreachable.
    NoReceiver,
    /// No egress rule allows the packet.
    RefusedOut,
    /// No ingress rule allows the packet.
    RefusedIn,
    /// The packet exceeds the destination network's MTU.
    TooLarge,
    /// The TTL or hop limit expired.
    HopsExceeded,
    /// The port has reached its flow limit.
    TooManyFlows,
    /// The first fragment was never seen.
    LostFragment,
    /// An ICMP error matches no tracked flow.
    UnrelatedError,
    /// An overlay packet came from an address that belongs to no node.
    Stranger,
    /// A kernel operation failed.
    Failed,
}

/// All reasons, with their names in metrics and user-facing output.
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
