//! Device owners of system ports, with the names that Neutron's clients search for.

/// A router's port in a network that it connects.
pub(crate) const INTERFACE: &str = "network:router_interface";
/// A router's port in an external network.
pub(crate) const GATEWAY: &str = "network:router_gateway";
/// The port that reserves a floating IP's address.
pub(crate) const FLOATING_IP: &str = "network:floatingip";

pub(crate) const ALL: [&str; 3] = [INTERFACE, GATEWAY, FLOATING_IP];

/// The port of a load balancer's address, which is attached on every node.
pub(crate) const BALANCER: &str = "Octavia";
