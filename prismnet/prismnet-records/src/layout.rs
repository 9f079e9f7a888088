//! PrismNET's keys in the metadata store, and what a restore does to each.

metadata_store::declare_records! {
    namespace "prismnet";

    /// `<project>/<id>`: a network.
    NETWORKS = "networks/", RollBack, Restore;
    /// `<project>/<id>`: a subnet.
    SUBNETS = "subnets/", RollBack, Restore;
    /// `<project>/<id>`: a port and its binding.
    PORTS = "ports/", RollBack, Restore;
    /// `<project>/<id>`: a security group.
    GROUPS = "groups/", RollBack, Restore;
    /// `<project>/<group id>/<id>`: a page of the group's rules, in one of 256 chains.
    RULES = "rules/", RollBack, Restore;
    /// `<project>/<id>`: an address group.
    ADDRESS_GROUPS = "address-groups/", RollBack, Restore;
    /// `<project>/<id>`: a router.
    ROUTERS = "routers/", RollBack, Restore;
    /// `<project>/<id>`: a floating IP and its target.
    FLOATING_IPS = "floating-ips/", RollBack, Restore;
    /// `<id>`: the project that owns a resource, except for rules.
    OWNERS = "homes/", RollBack, Restore;
    /// `<kind>/<project>/<name>`: the resources with this name.
    NAMES = "names/", RollBack, Restore;
    /// `<name>/<id>`: a network that is shared or external.
    OPEN = "open/", RollBack, Restore;
    /// `<id>/<kind>/<id>`: the second resource depends on the first.
    USES = "uses/", RollBack, Restore;
    /// `<network id>/<id>`: another project's port in a shared network.
    GUEST_PORTS = "guests/", RollBack, Restore;
    /// `<number>`: the network with this VNI, in 8 hex digits.
    VNIS = "vnis/", RollBack, Restore;
    /// `<name>/<vlan>`: the network on this physical segment. VLAN 0 is untagged.
    SEGMENTS = "segments/", RollBack, Restore;
    /// `<network id>/<mac>`: the port with this MAC address.
    MACS = "macs/", RollBack, Restore;
    /// `<subnet id>/<address>`: the port with this address, in hex so that keys sort.
    ADDRESSES = "addresses/", RollBack, Restore;
    /// `<address>`: the load balancer port with this alias.
    ALIASES = "aliases/", RollBack, Restore;
    /// Settings of the whole cloud.
    DEFAULTS = "defaults", RollBack, Restore;
    /// `<id>`: a project's usage and quotas.
    PROJECTS = "projects/", RollBack, Restore;
    /// `<project>`: a project's shares of the nodes and of external addresses.
    BUDGETS = "budgets/", RollBack, Restore;
    /// Whether the nodes are closed to guests, and the exceptions.
    ACCESS = "access/policy", Keep, Restore;
    /// Whether nodes use WireGuard.
    ENCRYPTION_SETTING = "encryption/setting", Keep, Restore;
    /// `<node>`: a node's public key and tunnel state.
    ENCRYPTION_NODES = "encryption/nodes/", Keep, RemainingNodes;
    /// `<node>`: the listeners of a FiberLB node, and the subnets of members.
    BALANCERS = "balancers/", Keep, RemainingNodes;
    /// `<node>`: a node's tunnel endpoint.
    HOSTS = "hosts/", Keep, RemainingNodes;
    /// `<node>`: a node's status report.
    NODES = "machines/", Keep, RemainingNodes;
}
