//! Builds and parses keys. [`fiberlb_records::layout`] declares their prefixes.

use std::net::{IpAddr, SocketAddr};

pub(crate) use fiberlb_records::layout::*;
use uuid::Uuid;

/// The kinds of resources that a project owns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Balancer,
    Listener,
    Pool,
    Member,
    Certificate,
}

/// The parsed key of a record that the data plane uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParsedKey {
    Balancer(Uuid),
    Listener(Uuid),
    Pool(Uuid),
    /// The member's pool and address.
    Member(Uuid, SocketAddr),
    Certificate(Uuid),
    AddressPools,
}

impl Kind {
    const ALL: [Self; 5] = [Self::Balancer, Self::Listener, Self::Pool, Self::Member, Self::Certificate];

    /// Returns the name used in messages.
    pub(crate) fn display_name(self) -> &'static str {
        match self {
            Self::Balancer => "load balancer",
            Self::Listener => "listener",
            Self::Pool => "pool",
            Self::Member => "member",
            Self::Certificate => "certificate",
        }
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::Balancer => BALANCERS,
            Self::Listener => LISTENERS,
            Self::Pool => POOLS,
            Self::Member => MEMBERS,
            Self::Certificate => CERTIFICATES,
        }
    }

    fn key_segment(self) -> &'static str {
        self.prefix()[PREFIX.len()..].trim_end_matches('/')
    }
}

/// Returns the key prefix of all resources of a kind, optionally limited to one project.
pub(crate) fn all(kind: Kind, project: Option<&str>) -> String {
    match project {
        Some(project) => format!("{}{project}/", kind.prefix()),
        None => kind.prefix().to_owned(),
    }
}

/// Returns the key of any resource other than a member.
pub(crate) fn object(kind: Kind, project: &str, id: Uuid) -> String {
    format!("{}{project}/{id}", kind.prefix())
}

/// The prefix of a pool's members.
pub(crate) fn members(project: &str, pool: Uuid) -> String {
    format!("{MEMBERS}{project}/{pool}/")
}

pub(crate) fn member(project: &str, pool: Uuid, address: SocketAddr) -> String {
    format!("{}{address}", members(project, pool))
}

pub(crate) fn name(kind: Kind, project: &str, name: &str) -> String {
    format!("{NAMES}{}/{project}/{name}", kind.key_segment())
}

/// The prefix of all dependents of a resource.
pub(crate) fn uses(id: Uuid) -> String {
    format!("{USES}{id}/")
}

/// The prefix of a resource's dependents of one kind.
pub(crate) fn uses_by(id: Uuid, kind: Kind) -> String {
    format!("{}{}/", uses(id), kind.key_segment())
}

/// The key that records that `user` depends on `id`.
pub(crate) fn used_by(id: Uuid, kind: Kind, user: Uuid) -> String {
    format!("{}{user}", uses_by(id, kind))
}

/// Returns the dependent's kind and id from a dependency key. A kind that only newer releases know is named
/// by its key segment.
pub(crate) fn parse_dependent(key: &str) -> (&str, &str) {
    let mut parts = key.rsplit('/');
    let id = parts.next().unwrap_or_default();
    let segment = parts.next().unwrap_or_default();
    let kind = Kind::ALL.into_iter().find(|kind| kind.key_segment() == segment);
    (kind.map_or(segment, |kind| kind.display_name()), id)
}

/// The key of a port allocation. Without an address, it covers all addresses that no load balancer has for
/// itself.
pub(crate) fn port(address: Option<IpAddr>, transport: &str, port: u16) -> String {
    let address = address.map_or_else(|| "any".to_owned(), |address| address.to_string());
    format!("{PORTS}{address}/{transport}/{port}")
}

/// The prefix of the listeners that share a TCP port by host name.
pub(crate) fn shared_port(address: Option<IpAddr>, port: u16) -> String {
    let address = address.map_or_else(|| "any".to_owned(), |address| address.to_string());
    format!("{SHARED_PORTS}{address}/{port}/")
}

pub(crate) fn budgets(project: &str) -> String {
    format!("{BUDGETS}{project}")
}

pub(crate) fn blocked_member(id: Uuid) -> String {
    format!("{BLOCKED_MEMBERS}{id}")
}

/// The prefix of a pool's allocated addresses.
pub(crate) fn addresses(pool: &str) -> String {
    format!("{ADDRESSES}{pool}/")
}

pub(crate) fn address(pool: &str, address: IpAddr) -> String {
    format!("{}{address}", addresses(pool))
}

pub(crate) fn alias(address: IpAddr) -> String {
    format!("{ALIASES}{address}")
}

pub(crate) fn project(id: &str) -> String {
    format!("{PROJECTS}{id}")
}

pub(crate) fn acme_accounts(project: &str) -> String {
    format!("{ACME_ACCOUNTS}{project}")
}

pub(crate) fn node(name: &str) -> String {
    format!("{NODES}{name}")
}

pub(crate) fn cordon(node: &str) -> String {
    format!("{CORDONS}{node}")
}

/// The key of one shard of a node's traffic counters. An empty `node` gives the shard's prefix for all nodes.
pub(crate) fn stats(shard: u8, node: &str) -> String {
    format!("{STATS}{shard}/{node}")
}

/// Parses a resource's key. Returns `None` for all other records.
pub(crate) fn parse(key: &str) -> Option<ParsedKey> {
    if key == ADDRESS_POOLS {
        return Some(ParsedKey::AddressPools);
    }
    let mut parts = key.strip_prefix(PREFIX)?.split('/');
    let kind = parts.next()?;
    let _project = parts.next()?;
    let id = parts.next()?;
    match (kind, parts.next(), parts.next()) {
        ("balancers", None, _) => Some(ParsedKey::Balancer(id.parse().ok()?)),
        ("listeners", None, _) => Some(ParsedKey::Listener(id.parse().ok()?)),
        ("pools", None, _) => Some(ParsedKey::Pool(id.parse().ok()?)),
        ("certificates", None, _) => Some(ParsedKey::Certificate(id.parse().ok()?)),
        ("members", Some(address), None) => Some(ParsedKey::Member(id.parse().ok()?, address.parse().ok()?)),
        _ => None,
    }
}

/// The project in the key of an object or a member.
pub(crate) fn project_of(key: &str) -> &str {
    key.strip_prefix(PREFIX).and_then(|path| path.split('/').nth(1)).unwrap_or_default()
}

/// The last part of a key, if that is an id.
pub(crate) fn id_of(key: &str) -> Option<Uuid> {
    key.rsplit('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_keys_round_trip() {
        let id = Uuid::now_v7();
        let address = "[fd00::1]:80".parse().unwrap();
        for (key, expected) in [
            (object(Kind::Balancer, "shop", id), Some(ParsedKey::Balancer(id))),
            (object(Kind::Listener, "shop", id), Some(ParsedKey::Listener(id))),
            (object(Kind::Pool, "shop", id), Some(ParsedKey::Pool(id))),
            (member("shop", id, address), Some(ParsedKey::Member(id, address))),
            (object(Kind::Certificate, "shop", id), Some(ParsedKey::Certificate(id))),
            (name(Kind::Pool, &id.to_string(), "a"), None),
            (name(Kind::Pool, "shop", "pools/shop/a"), None),
            (used_by(id, Kind::Pool, id), None),
            (port(None, "tcp", 80), None),
            (ADDRESS_POOLS.to_owned(), Some(ParsedKey::AddressPools)),
            (acme_accounts("shop"), None),
            (project("shop"), None),
            (node("host-1"), None),
            (stats(7, "host-1"), None),
        ] {
            assert_eq!(parse(&key), expected, "{key}");
        }
        let key = object(Kind::Pool, "shop", id);
        assert_eq!(project_of(&key), "shop");
        assert_eq!(id_of(&key), Some(id));
        assert_eq!(
            parse_dependent(&used_by(id, Kind::Balancer, id)),
            ("load balancer", id.to_string().as_str())
        );
        assert_eq!(parse_dependent("/fiberlb/uses/a/policies/b"), ("policies", "b"));
    }
}
