//! A packet's verdict and its cause.

use std::net::IpAddr;

use ipnet::IpNet;
use uuid::Uuid;

use crate::{Reason, Vni};

/// The model's decision on a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Delivered to a port.
    Delivered {
        /// The port's id.
        to: Uuid,
        /// The port's network.
        network: Vni,
    },
    /// Sent out of the cloud.
    Outside {
        /// The external network used.
        network: Vni,
        /// The source address after NAT.
        from: IpAddr,
    },
    /// Answered by the data path itself: an ARP request, a neighbour solicitation or a ping.
    Answered,
    /// Passed to the guest services: DHCP, router advertisements, DNS or metadata.
    Services,
    /// Discarded silently, because it needs no action.
    Ignored,
    /// Dropped for this reason.
    Dropped(Reason),
}

/// A verdict with the route and rules that determined it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Explanation {
    /// The decision on the packet.
    pub verdict: Verdict,
    /// The matching route and its network. `None` if no route was needed or none matched.
    pub route: Option<(Vni, IpNet)>,
    /// The destination network and port, even if a later check dropped the packet.
    pub receiver: Option<(Vni, Uuid)>,
    /// The rule that allowed the packet at the sender. For a reply, this is the ingress rule that allowed the
    /// request. `None` if no rule matched or none was evaluated.
    pub egress: Option<Uuid>,
    /// The rule that allowed the packet at the receiver. For a reply, this is the egress rule that allowed
    /// the request.
    pub ingress: Option<Uuid>,
}
