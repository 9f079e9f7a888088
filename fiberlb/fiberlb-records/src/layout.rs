//! FiberLB's keys in the metadata store, and what a restore does to each.

metadata_store::declare_records! {
    namespace "fiberlb";

    /// `<project>/<id>`: a load balancer.
    BALANCERS = "balancers/", RollBack, Restore;
    /// `<project>/<id>`: a listener.
    LISTENERS = "listeners/", RollBack, Restore;
    /// `<project>/<id>`: a pool and its health monitor.
    POOLS = "pools/", RollBack, Restore;
    /// `<project>/<pool id>/<address>:<port>`: a member, unique by address within its pool.
    MEMBERS = "members/", RollBack, Restore;
    /// `<project>/<id>`: a certificate and its sealed key.
    CERTIFICATES = "certificates/", RollBack, Restore;
    /// `<kind>/<project>/<name>`: the IDs of the resources with this name.
    NAMES = "names/", RollBack, Restore;
    /// `<id>/<kind>/<id>`: a dependent of the first ID: a listener or pool of a load balancer, a listener
    /// that uses a pool, or a listener or pool that uses a certificate.
    USES = "uses/", RollBack, Restore;
    /// `<address, or any>/<tcp or udp>/<port>`: the listener that holds the port.
    PORTS = "ports/", RollBack, Restore;
    /// `<address, or any>/<port>/<project>/<id>`: a listener with host names.
    SHARED_PORTS = "shared-ports/", RollBack, Restore;
    /// Rewritten by every change that may use a new host name.
    HOST_NAMES = "host-names", RollBack, Restore;
    /// The data plane's copy of the domain grants.
    DOMAIN_GRANTS = "domain-grants", RollBack, Restore;
    /// `<id>`: a member whose address PrismNET no longer accepts.
    BLOCKED_MEMBERS = "blocked-members/", RollBack, Restore;
    /// `<project>`: a project's budgets for shared resources.
    BUDGETS = "budgets/", RollBack, Restore;
    /// All address pools.
    ADDRESS_POOLS = "address-pools", RollBack, Restore;
    /// `<pool>/<address>`: the allocation of a pool address.
    ADDRESSES = "addresses/", RollBack, Restore;
    /// `<address>`: the reserved alias of a load balancer in a subnet.
    ALIASES = "aliases/", RollBack, Restore;
    /// `<project>/<id>`: a task that follows a commit. It is rolled back with the resource that caused it.
    CLEANUPS = "cleanups/", RollBack, Restore;
    /// `<project>`: a project's ACME account keys.
    ACME_ACCOUNTS = "acme-accounts/", RollBack, Restore;
    /// The operator's ACME settings.
    ACME_SETTINGS = "acme/", RollBack, Restore;
    /// The ACME CA that an operator has chosen.
    ACME_CA = "acme/ca", RollBack, Restore;
    /// `<id>`: a project's usage and quotas.
    PROJECTS = "projects/", RollBack, Restore;
    /// `<node>`: a node's status report.
    NODES = "machines/", Keep, RemainingNodes;
    /// `<node>`: the node is about to go, so DNS names leave it out.
    CORDONS = "cordons/", Keep, RemainingNodes;
    /// `<shard>/<node>`: a node's traffic counters for one shard of listeners. Totals never decrease, so they
    /// include lost nodes.
    STATS = "stats/", Keep, Restore;
}
