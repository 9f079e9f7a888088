//! Displays security group rules in command-line syntax, such as `tcp:443` from `group:db`.

use photon_client::syntax::rule::ALL;
pub(crate) use photon_client::syntax::rule::{Remote, Traffic, remote, specs, traffic};
use photon_runtime::output::Row;
use prismnet_proto::{
    hosts::HOSTS,
    v1::{Direction, Rule},
};
use serde::Serialize;

use super::names::Names;

/// Returns the direction and the remote ends that `--from` and `--to` describe.
pub(super) fn direction(from: Vec<Remote>, to: Vec<Remote>) -> (Direction, Vec<Remote>) {
    match (from.is_empty(), to.is_empty()) {
        (true, true) => (Direction::Ingress, vec![Remote::Any]),
        (false, _) => (Direction::Ingress, from),
        (true, false) => (Direction::Egress, to),
    }
}

/// Output row for a rule, with the API's field names.
#[derive(Debug, Serialize)]
pub(super) struct RuleRow {
    id: String,
    project_id: String,
    security_group_id: String,
    direction: &'static str,
    ethertype: &'static str,
    protocol: Option<u32>,
    port_range_min: Option<u32>,
    port_range_max: Option<u32>,
    remote_ip_prefix: String,
    remote_group_id: String,
    remote_address_group_id: String,
    /// The remote end in command-line syntax, for table output.
    #[serde(skip)]
    remote: String,
    description: String,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

impl RuleRow {
    /// `groups` and `addresses` map the IDs of security groups and address groups to names.
    pub(super) fn new(rule: Rule, groups: &Names, addresses: &Names) -> Self {
        let remote = match &rule {
            Rule { remote_ip_prefix, .. } if remote_ip_prefix == HOSTS => "hosts".to_owned(),
            Rule { remote_ip_prefix, .. } if !remote_ip_prefix.is_empty() => remote_ip_prefix.clone(),
            Rule { remote_group_id: id, .. } if !id.is_empty() => format!("group:{}", groups.name_or_id(id)),
            Rule { remote_address_group_id: id, .. } if !id.is_empty() => {
                format!("addresses:{}", addresses.name_or_id(id))
            }
            _ => ALL.to_owned(),
        };
        Self {
            direction: rule.direction().as_str_name().trim_start_matches("DIRECTION_"),
            ethertype: rule.ethertype().as_str_name().trim_start_matches("ETHER_TYPE_"),
            remote,
            id: rule.id,
            project_id: rule.project_id,
            security_group_id: rule.security_group_id,
            protocol: rule.protocol,
            port_range_min: rule.port_range_min,
            port_range_max: rule.port_range_max,
            remote_ip_prefix: rule.remote_ip_prefix,
            remote_group_id: rule.remote_group_id,
            remote_address_group_id: rule.remote_address_group_id,
            description: rule.description,
            version: rule.version,
            created_unix_ms: rule.created_unix_ms,
            updated_unix_ms: rule.updated_unix_ms,
            updated_by: rule.updated_by,
        }
    }

    /// Formats the protocol and ports in command-line syntax.
    fn traffic(&self) -> String {
        Traffic { protocol: self.protocol, ports: (self.port_range_min, self.port_range_max) }.text()
    }
}

impl Row for RuleRow {
    const COLUMNS: &'static [&'static str] = &["RULE", "ALLOWS", "DIRECTION", "WITH", "IP", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.traffic(),
            if self.direction == "EGRESS" { "out" } else { "in" }.to_owned(),
            self.remote.clone(),
            self.ethertype.to_owned(),
            self.description.clone(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::RuleSpec;

    use super::*;

    /// Parses the arguments and returns the table row of each resulting rule.
    fn render_rules(traffic_arg: &str, remote_arg: &str) -> Vec<String> {
        let specs =
            specs(Direction::Ingress, &[traffic(traffic_arg).unwrap()], &[remote(remote_arg).unwrap()]);
        let row = |spec: RuleSpec| {
            let rule = Rule {
                ethertype: spec.ethertype,
                protocol: spec.protocol,
                port_range_min: spec.port_range_min,
                port_range_max: spec.port_range_max,
                remote_ip_prefix: spec.remote_ip_prefix,
                remote_group_id: spec.remote_group,
                remote_address_group_id: spec.remote_address_group,
                ..Rule::default()
            };
            RuleRow::new(rule, &Names::default(), &Names::default()).cells()[1..5].join(" ")
        };
        specs.into_iter().map(row).collect()
    }

    #[test]
    fn rules_display_in_input_syntax() {
        for traffic_arg in ["tcp:443", "tcp:8000-8100", "udp:53", "tcp", "all", "132", "132:80"] {
            for remote_arg in ["all", "group:db", "addresses:office"] {
                let rule = |ip: &str| format!("{traffic_arg} in {remote_arg} {ip}");
                assert_eq!(render_rules(traffic_arg, remote_arg), [rule("IPV4"), rule("IPV6")]);
            }
        }
        assert_eq!(render_rules("icmp", "all"), ["icmp in all IPV4", "icmpv6 in all IPV6"]);
        assert_eq!(render_rules("icmp:8", "all"), ["icmp:8 in all IPV4"]);
        assert_eq!(render_rules("icmp:3/4", "10.0.0.7"), ["icmp:3/4 in 10.0.0.7/32 IPV4"]);
        assert_eq!(render_rules("icmpv6", "group:db"), ["icmpv6 in group:db IPV6"]);
        assert_eq!(render_rules("6:22", "fd00::/8"), ["tcp:22 in fd00::/8 IPV6"]);
    }
}
