//! Validates requests from every API and converts them to records. Pure.
//!
//! Each function takes the record that there is, or none for a new one; what is not asked for stays as it is, or gets its default. What is
//! not people's to say (ids, whose something is, when it was changed) is filled in by [`crate::editor`].

mod acme;
mod certificate;
mod handling;
mod member;
mod monitor;
mod notes;
mod packets;
mod policy;
mod protocol;
mod rewrite;
mod streams;
mod tls;

use std::{fmt, net::IpAddr, ops::RangeInclusive};

use fiberlb_proto::v1::{LbAlgorithm, ListenerSpec, LoadBalancerSpec, PoolSpec};
use uuid::Uuid;

pub(crate) use self::{
    acme::{hosts, is_host_name},
    certificate::certificate,
    member::{member, new_member},
    policy::{policy, weights},
    streams::ensure_fits,
    tls::{client_tls, member_tls, needless_tls},
};
use crate::{
    config::Ports,
    metadata::{
        handling::HandlingRecord,
        notes::Notes,
        records::{Algorithm, BalancerRecord, ListenerProtocol, ListenerRecord, PoolRecord, Stamp},
        tls::MemberTlsRecord,
    },
};

const TEXT_BYTES_MAX: usize = 255;
/// A year, as in Octavia.
const TIMEOUT_MS: RangeInclusive<u64> = 1..=365 * 24 * 3_600 * 1_000;

/// A value that is never accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {found} is not accepted; accepted: {accepted}")]
pub(crate) struct Invalid {
    field: String,
    found: String,
    accepted: String,
}

/// How far somebody's load balancers reach. Those of projects do not get at what the machines keep for themselves.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reach<'a> {
    pub(crate) is_operator: bool,
    /// Where only an operator may listen.
    pub(crate) reserved: &'a [Ports],
}

impl Invalid {
    pub(crate) fn new(field: &str, found: impl fmt::Display, accepted: impl Into<String>) -> Self {
        Self { field: field.to_owned(), found: found.to_string(), accepted: accepted.into() }
    }

    /// The value was in one of several things of the same request.
    pub(crate) fn within(self, list: &str, index: usize) -> Self {
        Self { field: format!("{list}[{index}].{}", self.field), ..self }
    }
}

impl Reach<'_> {
    fn listen(&self, port: u16) -> Result<(), Invalid> {
        if self.is_operator || !self.reserved.iter().any(|ports| ports.contains(port)) {
            return Ok(());
        }
        let reserved: Vec<String> = self.reserved.iter().map(ToString::to_string).collect();
        let accepted = format!("1 to 65535, except the reserved ports {}", reserved.join(", "));
        Err(Invalid::new("protocol_port", port, accepted))
    }

    /// An address of a load balancer's own. Whoever could take any would get what clients send to a machine, or to other projects.
    fn own(&self, address: Option<IpAddr>) -> Result<(), Invalid> {
        match address {
            Some(address) if !self.is_operator => {
                let accepted = "no value (all nodes); only operators may choose an address";
                Err(Invalid::new("vip_address", address, accepted))
            }
            _ => Ok(()),
        }
    }

    /// The address of a member, or where one is checked.
    pub(crate) fn send(&self, field: &str, text: &str) -> Result<IpAddr, Invalid> {
        let address = address(field, text)?;
        let is_machine = match address {
            IpAddr::V4(address) => address.is_loopback() || address.is_link_local(),
            IpAddr::V6(address) => address.is_loopback() || address.is_unicast_link_local(),
        };
        if is_machine && !self.is_operator {
            let accepted = "an address that is not loopback or link-local; those are for operators";
            return Err(Invalid::new(field, address, accepted));
        }
        Ok(address)
    }
}

/// A load balancer.
pub(crate) fn balancer(
    spec: &LoadBalancerSpec,
    before: Option<BalancerRecord>,
    reach: Reach<'_>,
) -> Result<BalancerRecord, Invalid> {
    let wanted =
        spec.vip_address.as_deref().map(|text| optional("vip_address", text, address)).transpose()?;
    let before = match before {
        Some(before) => {
            fixed("vip_address", wanted.map(shown), shown(before.client_address()))?;
            fixed("vip_subnet", Some(spec.vip_subnet.as_str()), "")?;
            if !spec.address_pool.is_empty() {
                let found = quoted(&spec.address_pool);
                return Err(Invalid::new("address_pool", found, "no value: the address cannot be changed"));
            }
            only_at_first("listeners", &spec.listeners)?;
            only_at_first("pools", &spec.pools)?;
            only_at_first("certificates", &spec.certificates)?;
            before
        }
        None => {
            reach.own(wanted.flatten())?;
            BalancerRecord {
                name: String::new(),
                description: String::new(),
                is_enabled: true,
                address: wanted.flatten(),
                vip: None,
                dns_name: String::new(),
                stamp: Stamp::default(),
                notes: Notes::default(),
            }
        }
    };
    Ok(BalancerRecord {
        name: name(spec.name.as_deref(), before.name)?,
        description: text("description", spec.description.as_deref(), before.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(before.is_enabled),
        notes: notes::notes(spec.notes.as_ref(), before.notes)?,
        ..before
    })
}

/// A listener. Its pool and its certificates are named, and so have to be looked up.
pub(crate) fn listener(
    spec: &ListenerSpec,
    before: Option<ListenerRecord>,
    reach: Reach<'_>,
) -> Result<ListenerRecord, Invalid> {
    let protocol = certificate::protocol(spec.protocol, before.as_ref().map(|before| before.protocol))?;
    let wanted = spec.protocol_port.map(|found| port("protocol_port", found)).transpose()?;
    let before = match before {
        Some(before) => {
            fixed("protocol_port", wanted, before.port)?;
            only_at_first("policies", &spec.policies)?;
            before
        }
        None => new_listener(
            wanted.ok_or_else(|| Invalid::new("protocol_port", "nothing", "1 to 65535"))?,
            reach,
        )?,
    };
    let timeout = |field, wanted: Option<u64>, before| in_range(field, wanted.unwrap_or(before), TIMEOUT_MS);
    Ok(ListenerRecord {
        name: name(spec.name.as_deref(), before.name)?,
        description: text("description", spec.description.as_deref(), before.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(before.is_enabled),
        notes: notes::notes(spec.notes.as_ref(), before.notes)?,
        protocol,
        connections_max: spec.connection_limit.unwrap_or(before.connections_max),
        client_data_timeout_ms: timeout(
            "timeout_client_data_ms",
            spec.timeout_client_data_ms,
            before.client_data_timeout_ms,
        )?,
        member_connect_timeout_ms: timeout(
            "timeout_member_connect_ms",
            spec.timeout_member_connect_ms,
            before.member_connect_timeout_ms,
        )?,
        member_data_timeout_ms: timeout(
            "timeout_member_data_ms",
            spec.timeout_member_data_ms,
            before.member_data_timeout_ms,
        )?,
        handling: handling::handling(spec, protocol, before.handling)?,
        proxies: streams::proxies(spec.proxy_protocol_from.as_ref(), protocol, before.proxies)?,
        kernel_path: packets::kernel_path(spec.kernel_path, protocol, before.kernel_path, reach)?,
        ..before
    })
}

fn new_listener(port: u16, reach: Reach<'_>) -> Result<ListenerRecord, Invalid> {
    reach.listen(port)?;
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
        notes: Notes::default(),
    })
}

/// A pool, without its members.
pub(crate) fn pool(spec: &PoolSpec, before: Option<PoolRecord>) -> Result<PoolRecord, Invalid> {
    let protocol = protocol::of_pool(spec.protocol, before.as_ref().map(|before| before.protocol))?;
    if before.is_some() {
        only_at_first("members", &spec.members)?;
    }
    let before = before.unwrap_or_else(|| PoolRecord {
        balancer: Uuid::nil(),
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        protocol,
        algorithm: streams::usual_algorithm(protocol),
        monitor: None,
        persistence: None,
        proxy: None,
        tls: MemberTlsRecord::default(),
        groups: Vec::new(),
        hosts: Vec::new(),
        fail_closed: false,
        close_on_down: false,
        stamp: Stamp::default(),
        notes: Notes::default(),
    });
    Ok(PoolRecord {
        name: name(spec.name.as_deref(), before.name)?,
        description: text("description", spec.description.as_deref(), before.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(before.is_enabled),
        notes: notes::notes(spec.notes.as_ref(), before.notes)?,
        algorithm: algorithm(spec.lb_algorithm, before.algorithm)?,
        monitor: match &spec.health_monitor {
            Some(spec) => monitor::monitor(spec, protocol, before.monitor)?,
            None => before.monitor,
        },
        persistence: match &spec.session_persistence {
            Some(spec) => handling::persistence(spec, protocol)?,
            None => before.persistence,
        },
        fail_closed: spec.fail_open.map_or(before.fail_closed, |is_open| !is_open),
        close_on_down: spec.close_on_down.unwrap_or(before.close_on_down),
        proxy: streams::introduction(spec, protocol, before.proxy)?,
        ..before
    })
}

fn algorithm(wanted: i32, before: Algorithm) -> Result<Algorithm, Invalid> {
    Ok(match LbAlgorithm::try_from(wanted) {
        Ok(LbAlgorithm::Unspecified) => before,
        Ok(LbAlgorithm::RoundRobin) => Algorithm::RoundRobin,
        Ok(LbAlgorithm::LeastConnections) => Algorithm::LeastConnections,
        Ok(LbAlgorithm::SourceIp) => Algorithm::SourceIp,
        Ok(LbAlgorithm::SourceIpPort) => Algorithm::SourceIpPort,
        Ok(LbAlgorithm::TwoRandom) => Algorithm::TwoRandom,
        Err(_unknown) => {
            let accepted = "ROUND_ROBIN, LEAST_CONNECTIONS, SOURCE_IP, SOURCE_IP_PORT or TWO_RANDOM";
            return Err(Invalid::new("lb_algorithm", wanted, accepted));
        }
    })
}

/// An address of one machine.
fn address(field: &str, text: &str) -> Result<IpAddr, Invalid> {
    let is_one = |address: &IpAddr| match address {
        IpAddr::V4(address) => {
            !address.is_unspecified() && !address.is_multicast() && !address.is_broadcast()
        }
        IpAddr::V6(address) => !address.is_unspecified() && !address.is_multicast(),
    };
    let address = text.parse().ok().map(|address: IpAddr| address.to_canonical()).filter(is_one);
    address.ok_or_else(|| Invalid::new(field, quoted(text), "a unicast IP address, such as 10.0.0.5"))
}

/// `None` for an empty text.
fn optional<T>(
    field: &str,
    text: &str,
    read: impl Fn(&str, &str) -> Result<T, Invalid>,
) -> Result<Option<T>, Invalid> {
    if text.is_empty() { Ok(None) } else { read(field, text).map(Some) }
}

fn shown(address: Option<IpAddr>) -> String {
    address.map(|address| address.to_string()).unwrap_or_default()
}

pub(crate) fn port(field: &str, found: u32) -> Result<u16, Invalid> {
    let port = u16::try_from(found).ok().filter(|port| *port > 0);
    port.ok_or_else(|| Invalid::new(field, found, "1 to 65535"))
}

/// What requests may name something by. One that reads as an id would never be found.
fn name(wanted: Option<&str>, before: String) -> Result<String, Invalid> {
    match wanted {
        Some(wanted) if Uuid::try_parse(wanted).is_ok() => {
            Err(Invalid::new("name", quoted(wanted), "a name that does not look like an id"))
        }
        _ => text("name", wanted, before),
    }
}

fn text(field: &str, wanted: Option<&str>, before: String) -> Result<String, Invalid> {
    let Some(wanted) = wanted else { return Ok(before) };
    if wanted.len() > TEXT_BYTES_MAX || wanted.contains(char::is_control) {
        let accepted = format!("at most {TEXT_BYTES_MAX} bytes, without control characters");
        return Err(Invalid::new(field, quoted(wanted), accepted));
    }
    Ok(wanted.to_owned())
}

/// A text as an error shows it: a long one by its length.
pub(crate) fn quoted(text: &str) -> String {
    if text.len() > TEXT_BYTES_MAX {
        format!("a string of {} bytes", text.len())
    } else {
        format!("{text:?}")
    }
}

fn in_range<T: PartialOrd + Copy + fmt::Display>(
    field: &str,
    found: T,
    accepted: RangeInclusive<T>,
) -> Result<T, Invalid> {
    match accepted.contains(&found) {
        true => Ok(found),
        false => Err(Invalid::new(field, found, format!("{} to {}", accepted.start(), accepted.end()))),
    }
}

/// What cannot be changed may be told again as it is.
fn fixed<T: PartialEq + fmt::Debug>(field: &str, wanted: Option<T>, now: T) -> Result<(), Invalid> {
    match wanted {
        Some(wanted) if wanted != now => {
            let accepted = format!("{now:?}; it cannot be changed");
            Err(Invalid::new(field, format!("{wanted:?}"), accepted))
        }
        _ => Ok(()),
    }
}

fn only_at_first<T>(field: &str, found: &[T]) -> Result<(), Invalid> {
    match found.len() {
        0 => Ok(()),
        found => Err(Invalid::new(
            field,
            format!("a list of {found}"),
            "no value in an update; change each one separately",
        )),
    }
}

#[cfg(test)]
mod tests;
