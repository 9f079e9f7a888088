//! A project's usage and quotas in PrismNET.

use clap::Args;
use prismnet_proto::v1::{Limit, Project, Quota};

/// The API name and display label of each quota.
const KINDS: [(&str, &str); 16] = [
    ("network", "networks"),
    ("subnet", "subnets"),
    ("port", "ports"),
    ("security_group", "security groups"),
    ("security_group_rule", "security group rules"),
    ("address_group", "address groups"),
    ("router", "routers"),
    ("floatingip", "floating IPs"),
    ("tracked_connection", "tracked connections"),
    ("nat_connection", "NAT connections"),
    ("s3_connection", "S3 connections"),
    ("dns_connection", "DNS connections"),
    ("metadata_connection", "metadata connections"),
    ("service_packet", "service packets"),
    ("port_bandwidth_mbps", "port bandwidth Mbps"),
    ("external_address", "external addresses"),
];

/// PrismNET quotas.
#[derive(Debug, Args)]
pub(super) struct NetworkQuotas {
    /// Maximum number of networks.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    networks: Option<u64>,
    /// Maximum number of subnets.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    subnets: Option<u64>,
    /// Maximum number of ports across all networks.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    ports: Option<u64>,
    /// Maximum number of security groups.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    security_groups: Option<u64>,
    /// Maximum number of rules across all security groups.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    security_group_rules: Option<u64>,
    /// Maximum number of address groups.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    address_groups: Option<u64>,
    /// Maximum number of routers.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    routers: Option<u64>,
    /// Maximum number of floating IPs.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    floating_ips: Option<u64>,
    /// Maximum number of tracked connections per node.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    tracked_connections: Option<u64>,
    /// Maximum number of connections through NAT or to load balancers in subnets, per node.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    nat_connections: Option<u64>,
    /// Maximum number of connections to s3.internal per node.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    s3_connections: Option<u64>,
    /// Maximum number of guests' DNS connections and pending queries per node.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    dns_connections: Option<u64>,
    /// Maximum number of connections to the metadata service per node.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    metadata_connections: Option<u64>,
    /// Maximum packets per second to DHCP, DNS and the other guest services, per node.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    service_packets: Option<u64>,
    /// Bandwidth limit of each port in each direction, in Mbit/s; 0 for none.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    port_bandwidth_mbps: Option<u64>,
    /// Maximum number of addresses in each external or shared subnet. Default: half of its pool.
    #[arg(long, value_name = "NUMBER", group = "limits")]
    external_addresses: Option<u64>,
}

impl NetworkQuotas {
    /// Returns the limits given on the command line, in the order of [`KINDS`].
    pub(super) fn limits(&self) -> Vec<Limit> {
        let values = [
            self.networks,
            self.subnets,
            self.ports,
            self.security_groups,
            self.security_group_rules,
            self.address_groups,
            self.routers,
            self.floating_ips,
            self.tracked_connections,
            self.nat_connections,
            self.s3_connections,
            self.dns_connections,
            self.metadata_connections,
            self.service_packets,
            self.port_bandwidth_mbps,
            self.external_addresses,
        ];
        let limits = KINDS.iter().zip(values).filter_map(|((resource, _), limit)| {
            Some(Limit { resource: (*resource).to_owned(), limit: limit? })
        });
        limits.collect()
    }
}

/// Returns the label, usage and limit of each quota. Skips unknown quotas reported by newer servers.
pub(super) fn quota_usage(project: &Project) -> Vec<(&'static str, u64, u64)> {
    let usage = |quota: &Quota| {
        let entry = KINDS.iter().find(|(resource, _)| *resource == quota.resource);
        entry.map(|(_, label)| (*label, quota.used, quota.limit))
    };
    project.quotas.iter().chain(&project.budgets).filter_map(usage).collect()
}
