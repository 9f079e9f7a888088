//! A packet's verdict and its cause.

use std::net::IpAddr;

use ipnet::IpNet;
use uuid::Uuid;

use crate::{Reason, Vni};

/// What becomes of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// A port gets it.
    Delivered {
        /// The port's id.
        to: Uuid,
        /// The port's network.
        network: Vni,
    },
    /// It leaves the cloud.
    Outside {
        /// The external network by which it does.
        network: Vni,
        /// The sender's address, as those outside see it.
        from: IpAddr,
    },
    /// The network itself answers: a question for a MAC address, or a ping.
    Answered,
    /// It is for DHCP, router advertisements, names or metadata.
    Services,
    /// It says nothing that the network needs to know.
    Ignored,
    /// Nobody gets it.
    Dropped(Reason),
}

/// What becomes of a packet, and by what.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Explanation {
    /// What becomes of it.
    pub verdict: Verdict,
    /// The route that it takes, with the network that has it. `None`: it needs none, or there is none.
    pub route: Option<(Vni, IpNet)>,
    /// Who gets it, or would get it if nothing else stopped it: the network and the port.
    pub receiver: Option<(Vni, Uuid)>,
    /// The rule by which the sender's port lets it out. Of an answer, it is the one that has let the question in. `None`: none does, or none
    /// was asked.
    pub egress: Option<Uuid>,
    /// The rule by which the receiver's port lets it in. Of an answer, it is the one that has let the question out.
    pub ingress: Option<Uuid>,
}
