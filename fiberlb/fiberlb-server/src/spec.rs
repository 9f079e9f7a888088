//! Validates requests from every API and converts them to records. Pure.
//!
//! Each function takes the current record, or `None` on creation. Fields that the request omits keep their
//! value or get their default. [`crate::editor`] fills in the server-managed fields: IDs, ownership and
//! timestamps.

mod access;
mod acme;
mod certificate;
mod compatibility;
mod handling;
mod kernel_path;
mod member;
mod monitor;
mod notes;
mod policy;
mod protocol;
mod rewrite;
pub(crate) mod site;
mod tls;

use std::{collections::BTreeSet, fmt, net::IpAddr, ops::RangeInclusive};

use fiberlb_proto::v1::{LbAlgorithm, ListenerSpec, LoadBalancerSpec, PoolSpec, PublicAddress};
pub(crate) use photon_records::validation::{InvalidField, quoted};
use photon_records::{
    Annotations,
    validation::{TEXT_BYTES_MAX, in_range, updated_name, updated_text, validate_len},
};
use uuid::Uuid;

pub(crate) use self::{
    access::{access_rule, ensure_access_rules_fit},
    acme::{challenge, hosts, is_host_name},
    certificate::certificate,
    compatibility::ensure_compatible,
    member::{member, new_member},
    policy::{policy, weights},
    tls::{client_tls, first_https_only_field, member_tls},
};
use crate::{
    config::Ports,
    metadata::{
        handling::HandlingRecord,
        records::{
            Algorithm, BalancerRecord, ListenerProtocol, ListenerRecord, PoolProtocol, PoolRecord, Stamp,
        },
        tls::MemberTlsRecord,
    },
};

/// A year, as in Octavia.
const TIMEOUT_MS: RangeInclusive<u64> = 1..=365 * 24 * 3_600 * 1_000;

/// The ports and addresses that the caller may use. Only operators may use those that belong to the nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Privileges<'a> {
    pub(crate) is_operator: bool,
    /// The ports on which only operators may create listeners.
    pub(crate) reserved_ports: &'a [Ports],
}

impl Privileges<'_> {
    fn check_listener_port(&self, port: u16) -> Result<(), InvalidField> {
        if self.is_operator || !self.reserved_ports.iter().any(|ports| ports.contains(port)) {
            return Ok(());
        }
        let reserved: Vec<String> = self.reserved_ports.iter().map(ToString::to_string).collect();
        let accepted = format!("1 to 65535, except the reserved ports {}", reserved.join(", "));
        Err(InvalidField::new("protocol_port", port, accepted))
    }

    /// Only operators may choose a VIP, because an arbitrary one could capture the traffic of a node or of
    /// another project.
    fn check_vip(&self, address: Option<IpAddr>) -> Result<(), InvalidField> {
        match address {
            Some(address) if !self.is_operator => {
                let accepted = "no value (all nodes); only operators may choose an address";
                Err(InvalidField::new("vip_address", address, accepted))
            }
            _ => Ok(()),
        }
    }

    /// Parses the address that a load balancer is to have. `None` stands for all addresses.
    pub(crate) fn parse_vip(
        &self,
        text: &str,
        current: Option<IpAddr>,
    ) -> Result<Option<IpAddr>, InvalidField> {
        let address = parse_optional("vip_address", text, parse_unicast)?;
        self.check_vip(address.filter(|_| address != current))?;
        Ok(address)
    }

    /// Parses a member or monitor address. Only operators may use loopback and link-local addresses.
    pub(crate) fn parse_member_address(&self, field: &str, text: &str) -> Result<IpAddr, InvalidField> {
        let address = parse_unicast(field, text)?;
        let is_node_local = match address {
            IpAddr::V4(address) => address.is_loopback() || address.is_link_local(),
            IpAddr::V6(address) => address.is_loopback() || address.is_unicast_link_local(),
        };
        if is_node_local && !self.is_operator {
            let accepted = "an address that is not loopback or link-local; those are for operators";
            return Err(InvalidField::new(field, address, accepted));
        }
        Ok(address)
    }
}

/// Validates a load balancer spec and merges it into the current record.
pub(crate) fn balancer(
    spec: &LoadBalancerSpec,
    current: Option<BalancerRecord>,
    privileges: Privileges<'_>,
) -> Result<BalancerRecord, InvalidField> {
    let requested = spec
        .vip_address
        .as_deref()
        .map(|text| parse_optional("vip_address", text, parse_unicast))
        .transpose()?;
    let current = match current {
        Some(current) => {
            ensure_unchanged(
                "vip_address",
                requested.map(address_or_empty),
                address_or_empty(current.client_address()),
            )?;
            ensure_unchanged("vip_subnet", Some(spec.vip_subnet.as_str()), "")?;
            if !spec.address_pool.is_empty() {
                let found = quoted(&spec.address_pool);
                return Err(InvalidField::new(
                    "address_pool",
                    found,
                    "no value: the address cannot be changed",
                ));
            }
            reject_on_update("listeners", &spec.listeners)?;
            reject_on_update("pools", &spec.pools)?;
            if spec.site.is_none() {
                reject_on_update("certificates", &spec.certificates)?;
            }
            current
        }
        None => {
            privileges.check_vip(requested.flatten())?;
            BalancerRecord {
                name: String::new(),
                description: String::new(),
                is_enabled: true,
                address: requested.flatten(),
                previous_addresses: Vec::new(),
                vip: None,
                dns_name: String::new(),
                is_dns_name_restricted: false,
                replacing_dns_names: BTreeSet::new(),
                site: None,
                stamp: Stamp::default(),
                notes: Annotations::default(),
            }
        }
    };
    Ok(BalancerRecord {
        name: updated_name(spec.name.as_deref(), current.name)?,
        description: updated_text("description", spec.description.as_deref(), current.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(current.is_enabled),
        notes: notes::notes(spec.notes.as_ref(), current.notes)?,
        ..current
    })
}

/// Validates a listener spec and merges it into the current record. The caller resolves the names of its pool
/// and certificates.
pub(crate) fn listener(
    spec: &ListenerSpec,
    current: Option<ListenerRecord>,
    privileges: Privileges<'_>,
) -> Result<ListenerRecord, InvalidField> {
    let protocol =
        certificate::listener_protocol(spec.protocol, current.as_ref().map(|current| current.protocol))?;
    let requested = spec.protocol_port.map(|found| port("protocol_port", found)).transpose()?;
    let current = match current {
        Some(current) => {
            ensure_unchanged("protocol_port", requested, current.port)?;
            reject_on_update("policies", &spec.policies)?;
            current
        }
        None => new_listener(
            requested.ok_or_else(|| InvalidField::new("protocol_port", "nothing", "1 to 65535"))?,
            privileges,
        )?,
    };
    let timeout =
        |field, requested: Option<u64>, current| in_range(field, requested.unwrap_or(current), TIMEOUT_MS);
    Ok(ListenerRecord {
        name: updated_name(spec.name.as_deref(), current.name)?,
        description: updated_text("description", spec.description.as_deref(), current.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(current.is_enabled),
        notes: notes::notes(spec.notes.as_ref(), current.notes)?,
        protocol,
        connections_max: spec.connection_limit.unwrap_or(current.connections_max),
        client_data_timeout_ms: timeout(
            "timeout_client_data_ms",
            spec.timeout_client_data_ms,
            current.client_data_timeout_ms,
        )?,
        member_connect_timeout_ms: timeout(
            "timeout_member_connect_ms",
            spec.timeout_member_connect_ms,
            current.member_connect_timeout_ms,
        )?,
        member_data_timeout_ms: timeout(
            "timeout_member_data_ms",
            spec.timeout_member_data_ms,
            current.member_data_timeout_ms,
        )?,
        handling: handling::handling(spec, protocol, current.handling)?,
        proxies: compatibility::proxy_sources(spec.proxy_protocol_from.as_ref(), protocol, current.proxies)?,
        kernel_path: kernel_path::kernel_path(spec.kernel_path, protocol, current.kernel_path, privileges)?,
        ..current
    })
}

fn new_listener(port: u16, privileges: Privileges<'_>) -> Result<ListenerRecord, InvalidField> {
    privileges.check_listener_port(port)?;
    Ok(ListenerRecord {
        balancer: Uuid::nil(),
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        protocol: ListenerProtocol::Http,
        port,
        pool: None,
        connections_max: 0,
        client_data_timeout_ms: 50_000,
        member_connect_timeout_ms: 5_000,
        member_data_timeout_ms: 50_000,
        certificates: None,
        handling: HandlingRecord::default(),
        proxies: Vec::new(),
        kernel_path: None,
        stamp: Stamp::default(),
        notes: Annotations::default(),
    })
}

/// Validates a pool spec, except its members, and merges it into the current record.
pub(crate) fn pool(spec: &PoolSpec, current: Option<PoolRecord>) -> Result<PoolRecord, InvalidField> {
    let protocol = protocol::pool_protocol(spec.protocol, current.as_ref().map(|current| current.protocol))?;
    if current.is_some() {
        reject_on_update("members", &spec.members)?;
    }
    let current = current.unwrap_or_else(|| PoolRecord {
        balancer: Uuid::nil(),
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        protocol,
        algorithm: compatibility::default_algorithm(protocol),
        monitor: None,
        persistence: None,
        proxy: None,
        tls: MemberTlsRecord::default(),
        groups: Vec::new(),
        hosts: Vec::new(),
        fail_closed: false,
        close_on_down: false,
        bucket: None,
        stamp: Stamp::default(),
        notes: Annotations::default(),
    });
    Ok(PoolRecord {
        name: updated_name(spec.name.as_deref(), current.name)?,
        description: updated_text("description", spec.description.as_deref(), current.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(current.is_enabled),
        notes: notes::notes(spec.notes.as_ref(), current.notes)?,
        algorithm: algorithm(spec.lb_algorithm, current.algorithm)?,
        monitor: match &spec.health_monitor {
            Some(spec) => monitor::monitor(spec, protocol, current.monitor)?,
            None => current.monitor,
        },
        persistence: match &spec.session_persistence {
            Some(spec) => handling::persistence(spec, protocol)?,
            None => current.persistence,
        },
        fail_closed: spec.fail_open.map_or(current.fail_closed, |is_open| !is_open),
        close_on_down: spec.close_on_down.unwrap_or(current.close_on_down),
        proxy: compatibility::proxy_version(spec, protocol, current.proxy)?,
        bucket: bucket(spec, protocol, current.bucket)?,
        ..current
    })
}

fn bucket(
    spec: &PoolSpec,
    protocol: PoolProtocol,
    current: Option<String>,
) -> Result<Option<String>, InvalidField> {
    match spec.bucket.as_str() {
        "" => Ok(current.filter(|name| *name != spec.remove_bucket)),
        name if protocol.has_requests() => updated_text("bucket", Some(name), String::new()).map(Some),
        name => Err(InvalidField::new("bucket", quoted(name), "no value, except in HTTP and H2 pools")),
    }
}

fn algorithm(requested: i32, current: Algorithm) -> Result<Algorithm, InvalidField> {
    Ok(match LbAlgorithm::try_from(requested) {
        Ok(LbAlgorithm::Unspecified) => current,
        Ok(LbAlgorithm::RoundRobin) => Algorithm::RoundRobin,
        Ok(LbAlgorithm::LeastConnections) => Algorithm::LeastConnections,
        Ok(LbAlgorithm::SourceIp) => Algorithm::SourceIp,
        Ok(LbAlgorithm::SourceIpPort) => Algorithm::SourceIpPort,
        Ok(LbAlgorithm::TwoRandom) => Algorithm::TwoRandom,
        Err(_unknown) => {
            let accepted = "ROUND_ROBIN, LEAST_CONNECTIONS, SOURCE_IP, SOURCE_IP_PORT or TWO_RANDOM";
            return Err(InvalidField::new("lb_algorithm", requested, accepted));
        }
    })
}

/// Validates what stands for an address behind NAT, and returns it in canonical form.
pub(crate) fn public_address(entry: &PublicAddress) -> Result<PublicAddress, InvalidField> {
    let address = address_or_empty(parse_optional("vip_address", &entry.address, parse_unicast)?);
    let target = match entry.target.as_str() {
        "" => String::new(),
        text if text.parse::<IpAddr>().is_ok() => parse_unicast("target", text)?.to_string(),
        text => {
            let name = text.trim_end_matches('.').to_ascii_lowercase();
            let has_domain = name.rsplit_once('.').is_some_and(|(_, last)| last.parse::<u32>().is_err());
            if !has_domain || !is_host_name(&name) {
                return Err(InvalidField::new("target", quoted(text), "an IP address or a host name"));
            }
            name
        }
    };
    Ok(PublicAddress { address, target })
}

/// Parses a unicast IP address.
fn parse_unicast(field: &str, text: &str) -> Result<IpAddr, InvalidField> {
    let is_unicast = |address: &IpAddr| match address {
        IpAddr::V4(address) => {
            !address.is_unspecified() && !address.is_multicast() && !address.is_broadcast()
        }
        IpAddr::V6(address) => !address.is_unspecified() && !address.is_multicast(),
    };
    let address = text.parse().ok().map(|address: IpAddr| address.to_canonical()).filter(is_unicast);
    address.ok_or_else(|| InvalidField::new(field, quoted(text), "a unicast IP address, such as 10.0.0.5"))
}

/// Parses `text`, or returns `None` if it is empty.
fn parse_optional<T>(
    field: &str,
    text: &str,
    parse: impl Fn(&str, &str) -> Result<T, InvalidField>,
) -> Result<Option<T>, InvalidField> {
    if text.is_empty() { Ok(None) } else { parse(field, text).map(Some) }
}

fn address_or_empty(address: Option<IpAddr>) -> String {
    address.map(|address| address.to_string()).unwrap_or_default()
}

pub(crate) fn port(field: &str, found: u32) -> Result<u16, InvalidField> {
    let port = u16::try_from(found).ok().filter(|port| *port > 0);
    port.ok_or_else(|| InvalidField::new(field, found, "1 to 65535"))
}

/// Rejects a change to an immutable field. Repeating its current value is allowed.
fn ensure_unchanged<T: PartialEq + fmt::Debug>(
    field: &str,
    requested: Option<T>,
    current: T,
) -> Result<(), InvalidField> {
    match requested {
        Some(requested) if requested != current => {
            let accepted = format!("{current:?}; it cannot be changed");
            Err(InvalidField::new(field, format!("{requested:?}"), accepted))
        }
        _ => Ok(()),
    }
}

fn reject_on_update<T>(field: &str, found: &[T]) -> Result<(), InvalidField> {
    match found.len() {
        0 => Ok(()),
        found => Err(InvalidField::new(
            field,
            format!("a list of {found}"),
            "no value in an update; change each one separately",
        )),
    }
}

#[cfg(test)]
mod tests;
