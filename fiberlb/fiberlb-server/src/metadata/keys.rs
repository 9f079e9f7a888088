//! Key layout in the metadata store.
//!
//! ```text
//! /fiberlb/balancers/<project>/<id>                    a load balancer
//! /fiberlb/listeners/<project>/<id>                    where one listens
//! /fiberlb/pools/<project>/<id>                        members that share requests, and how they are checked
//! /fiberlb/members/<project>/<pool id>/<address>:<port> a member; so no pool has the same one twice
//! /fiberlb/certificates/<project>/<id>                 what clients are shown, and its key, sealed
//! /fiberlb/names/<kind>/<project>/<name>               which of a kind have the name
//! /fiberlb/uses/<id>/<kind>/<id>                       what cannot be without the first one: listeners and pools of a load balancer,
//!                                                      listeners that send requests to a pool, or need a certificate,
//!                                                      as pools do whose members speak TLS
//! /fiberlb/ports/<address, or any>/<tcp|udp>/<port>    which listener has the port
//! /fiberlb/shared-ports/<address, or any>/<port>/<project>/<id>  a listener with host names
//! /fiberlb/host-names                                  rewritten by every change that may use a new host name
//! /fiberlb/domain-grants                               the data plane's copy of the domain grants
//! /fiberlb/blocked-members/<id>                        a member whose address PrismNET no longer accepts
//! /fiberlb/budgets/<project>                           a project's budgets for shared resources
//! /fiberlb/address-pools                               addresses that load balancers may get
//! /fiberlb/addresses/<pool>/<address>                  which load balancer has one of them
//! /fiberlb/aliases/<address>                           a load balancer in a subnet has the alias
//! /fiberlb/acme-accounts/<project>                     by which keys CAs know a project
//! /fiberlb/projects/<id>                               how much a project has, and may have
//! /fiberlb/machines/<name>                             what a machine makes of all this
//! /fiberlb/stats/<part>/<machine>                      what has passed there at a part of the listeners
//! ```

use std::net::{IpAddr, SocketAddr};

use uuid::Uuid;

pub(crate) const PREFIX: &str = "/fiberlb/";
pub(crate) const MACHINES: &str = "/fiberlb/machines/";
pub(crate) const HOST_NAMES: &str = "/fiberlb/host-names";
pub(crate) const DOMAIN_GRANTS: &str = "/fiberlb/domain-grants";
pub(crate) const BLOCKED_MEMBERS: &str = "/fiberlb/blocked-members/";
pub(crate) const BUDGETS: &str = "/fiberlb/budgets/";
pub(crate) const STATS: &str = "/fiberlb/stats/";
pub(crate) const ADDRESS_POOLS: &str = "/fiberlb/address-pools";

/// What there is in projects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Balancer,
    Listener,
    Pool,
    Member,
    Certificate,
}

/// What a record is about, if load is balanced by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Balancer(Uuid),
    Listener(Uuid),
    Pool(Uuid),
    /// By its pool and its address there.
    Member(Uuid, SocketAddr),
    Certificate(Uuid),
    AddressPools,
}

impl Kind {
    const ALL: [Self; 5] = [Self::Balancer, Self::Listener, Self::Pool, Self::Member, Self::Certificate];

    /// What people call one.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Balancer => "load balancer",
            Self::Listener => "listener",
            Self::Pool => "pool",
            Self::Member => "member",
            Self::Certificate => "certificate",
        }
    }

    fn folder(self) -> &'static str {
        match self {
            Self::Balancer => "balancers",
            Self::Listener => "listeners",
            Self::Pool => "pools",
            Self::Member => "members",
            Self::Certificate => "certificates",
        }
    }
}

/// The prefix of all of a kind; with a project, of its own.
pub(crate) fn all(kind: Kind, project: Option<&str>) -> String {
    let folder = kind.folder();
    match project {
        Some(project) => format!("{PREFIX}{folder}/{project}/"),
        None => format!("{PREFIX}{folder}/"),
    }
}

/// Anything but a member.
pub(crate) fn object(kind: Kind, project: &str, id: Uuid) -> String {
    format!("{PREFIX}{}/{project}/{id}", kind.folder())
}

/// The prefix of a pool's members.
pub(crate) fn members(project: &str, pool: Uuid) -> String {
    format!("{PREFIX}members/{project}/{pool}/")
}

pub(crate) fn member(project: &str, pool: Uuid, address: SocketAddr) -> String {
    format!("{}{address}", members(project, pool))
}

pub(crate) fn name(kind: Kind, project: &str, name: &str) -> String {
    format!("{PREFIX}names/{}/{project}/{name}", kind.folder())
}

/// The prefix of all that cannot be without something.
pub(crate) fn uses(id: Uuid) -> String {
    format!("{PREFIX}uses/{id}/")
}

/// The prefix of those of a kind.
pub(crate) fn uses_by(id: Uuid, kind: Kind) -> String {
    format!("{}{}/", uses(id), kind.folder())
}

/// `user` cannot be without `id`.
pub(crate) fn used_by(id: Uuid, kind: Kind, user: Uuid) -> String {
    format!("{}{user}", uses_by(id, kind))
}

/// What cannot be without something: its kind in words, and its id. A kind that only newer processes know is called as its folder is.
pub(crate) fn user(key: &str) -> (&str, &str) {
    let mut parts = key.rsplit('/');
    let (id, folder) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let kind = Kind::ALL.into_iter().find(|kind| kind.folder() == folder);
    (kind.map_or(folder, |kind| kind.word()), id)
}

/// Without an address, the port is taken at all addresses that nobody has for themselves.
pub(crate) fn port(address: Option<IpAddr>, transport: &str, port: u16) -> String {
    let address = address.map_or_else(|| "any".to_owned(), |address| address.to_string());
    format!("{PREFIX}ports/{address}/{transport}/{port}")
}

/// The prefix of the listeners that share a TCP port by host name.
pub(crate) fn shared_port(address: Option<IpAddr>, port: u16) -> String {
    let address = address.map_or_else(|| "any".to_owned(), |address| address.to_string());
    format!("{PREFIX}shared-ports/{address}/{port}/")
}

pub(crate) fn budgets(project: &str) -> String {
    format!("{BUDGETS}{project}")
}

pub(crate) fn blocked_member(id: Uuid) -> String {
    format!("{BLOCKED_MEMBERS}{id}")
}

/// The prefix of the addresses of a pool that load balancers have.
pub(crate) fn addresses(pool: &str) -> String {
    format!("{PREFIX}addresses/{pool}/")
}

pub(crate) fn address(pool: &str, address: IpAddr) -> String {
    format!("{}{address}", addresses(pool))
}

pub(crate) fn alias(address: IpAddr) -> String {
    format!("{PREFIX}aliases/{address}")
}

pub(crate) fn project(id: &str) -> String {
    format!("{PREFIX}projects/{id}")
}

pub(crate) fn acme_accounts(project: &str) -> String {
    format!("{PREFIX}acme-accounts/{project}")
}

pub(crate) fn machine(name: &str) -> String {
    format!("{MACHINES}{name}")
}

/// What has passed on a machine. Without one, the prefix of all machines.
pub(crate) fn stats(part: u8, machine: &str) -> String {
    format!("{STATS}{part}/{machine}")
}

/// What the record of a key is about; `None`: load is not balanced by it.
pub(crate) fn place(key: &str) -> Option<Place> {
    if key == ADDRESS_POOLS {
        return Some(Place::AddressPools);
    }
    let mut parts = key.strip_prefix(PREFIX)?.split('/');
    let (kind, _project, id) = (parts.next()?, parts.next()?, parts.next()?);
    match (kind, parts.next(), parts.next()) {
        ("balancers", None, _) => Some(Place::Balancer(id.parse().ok()?)),
        ("listeners", None, _) => Some(Place::Listener(id.parse().ok()?)),
        ("pools", None, _) => Some(Place::Pool(id.parse().ok()?)),
        ("certificates", None, _) => Some(Place::Certificate(id.parse().ok()?)),
        ("members", Some(address), None) => Some(Place::Member(id.parse().ok()?, address.parse().ok()?)),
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
    fn what_balances_load_is_read_back_from_its_key() {
        let (id, address) = (Uuid::now_v7(), "[fd00::1]:80".parse().unwrap());
        for (key, expected) in [
            (object(Kind::Balancer, "shop", id), Some(Place::Balancer(id))),
            (object(Kind::Listener, "shop", id), Some(Place::Listener(id))),
            (object(Kind::Pool, "shop", id), Some(Place::Pool(id))),
            (member("shop", id, address), Some(Place::Member(id, address))),
            (object(Kind::Certificate, "shop", id), Some(Place::Certificate(id))),
            (name(Kind::Pool, &id.to_string(), "a"), None),
            (name(Kind::Pool, "shop", "pools/shop/a"), None),
            (used_by(id, Kind::Pool, id), None),
            (port(None, "tcp", 80), None),
            (ADDRESS_POOLS.to_owned(), Some(Place::AddressPools)),
            (acme_accounts("shop"), None),
            (project("shop"), None),
            (machine("host-1"), None),
            (stats(7, "host-1"), None),
        ] {
            assert_eq!(place(&key), expected, "{key}");
        }
        let key = object(Kind::Pool, "shop", id);
        assert_eq!((project_of(&key), id_of(&key)), ("shop", Some(id)));
        assert_eq!(user(&used_by(id, Kind::Balancer, id)), ("load balancer", id.to_string().as_str()));
        assert_eq!(user("/fiberlb/uses/a/policies/b"), ("policies", "b"));
    }
}
