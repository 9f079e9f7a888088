//! The RPCs that a handler may call during a dry run. All others are refused.
//!
//! List a method only if its handler changes nothing, whatever the request. Neither its name nor the audit
//! policy proves that: `Hosts.ResolveMembers` is not audited, but attaches the nodes to a network.

pub(super) const READS: &[&str] = &[
    "/photon.flashdns.v1.HostNames/CheckAcmeDomain",
    "/photon.flashdns.v1.OwnedNames/CheckAcmeChallenge",
    "/photon.flashdns.v1.OwnedNames/CheckOwnedName",
    "/photon.plasmavmc.v1.Groups/ResolvePorts",
    "/photon.prismnet.v1.Hosts/CheckMembers",
    "/photon.prismnet.v1.Networks/GetNetwork",
    "/photon.prismnet.v1.Networks/ListNetworks",
    "/photon.prismnet.v1.PortReferences/FindMissingPorts",
    "/photon.prismnet.v1.Ports/GetPort",
    "/photon.prismnet.v1.Ports/ListPorts",
];
