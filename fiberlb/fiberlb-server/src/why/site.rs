//! A listener with its load balancer, and the listeners that a caller may ask about.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use uuid::Uuid;

use super::url::{Scheme, Url};
use crate::{
    host_names::{covers, routed_hosts},
    metadata::records::{BalancerRecord, ListenerProtocol, ListenerRecord},
    plan::{Listener, Plan},
};

/// The listeners that a check may consider.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scope<'a> {
    /// `None`: all projects.
    pub(crate) project: Option<&'a str>,
    /// The caller may not read other projects.
    pub(crate) is_member: bool,
}

impl Scope<'_> {
    pub(super) fn contains(self, project: &str) -> bool {
        self.project.is_none_or(|own| own == project)
    }

    /// The listeners whose port and host names fit the URL, including disabled ones.
    pub(super) fn candidates<'p>(self, plan: &'p Plan, url: &Url) -> Vec<Site<'p>> {
        let mut sites = Vec::new();
        for (id, record) in &plan.source.listeners {
            let names = &record.handling.host_names;
            let project = plan.source.project_of(record.balancer);
            if record.port == url.port()
                && record.protocol != ListenerProtocol::Udp
                && self.contains(project)
                && (names.is_empty() || names.iter().any(|name| covers(name, &url.host)))
                && let Some(balancer) = plan.source.balancers.get(&record.balancer)
            {
                sites.push(Site { plan, project, id: *id, record, balancer, floating_ip: Ok(None) });
            }
        }
        sites
    }
}

#[derive(Debug, Clone)]
pub(super) struct Site<'a> {
    pub(super) plan: &'a Plan,
    pub(super) project: &'a str,
    /// The listener's ID.
    pub(super) id: Uuid,
    pub(super) record: &'a ListenerRecord,
    pub(super) balancer: &'a BalancerRecord,
    /// The floating IP of a load balancer in a subnet, or why it is unknown.
    pub(super) floating_ip: Result<Option<IpAddr>, String>,
}

impl Site<'_> {
    /// The address to which nodes bind the listener.
    pub(super) fn socket(&self) -> SocketAddr {
        let address = self.balancer.address.unwrap_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED));
        SocketAddr::new(address, self.record.port)
    }

    pub(super) fn scheme(&self) -> Scheme {
        match self.record.protocol {
            ListenerProtocol::TerminatedHttps => Scheme::Https,
            ListenerProtocol::Http | ListenerProtocol::Prometheus => Scheme::Http,
            ListenerProtocol::Tcp | ListenerProtocol::Udp => Scheme::Tcp,
        }
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.record.is_enabled && self.balancer.is_enabled
    }

    /// Whether the host is among its host names, routes, certificates or DNS names.
    pub(super) fn names(&self, host: &str) -> bool {
        let certificates = self.record.certificates.iter().flat_map(|served| served.all());
        let mut names = routed_hosts(self.record);
        names.extend(self.record.handling.host_names.iter().cloned());
        names.extend(certificates.flat_map(|id| self.plan.certificates.subject_names(id)));
        names.iter().any(|name| covers(name, host)) || has_dns_name(self.balancer, host)
    }

    /// The running listener, if `plan` gives it the URL's connection and request.
    pub(super) fn listener_in<'p>(&self, plan: &'p Plan, url: &Url) -> Option<&'p Listener> {
        let socket = self.socket();
        if let Some(router) = plan.routers.get(&socket) {
            let authority = url.authority();
            let hosts: &[&str] = match url.scheme.unwrap_or_else(|| self.scheme()) {
                Scheme::Tcp if self.scheme() == Scheme::Tcp => &[],
                // Clients send no server name for an address (RFC 6066 §3).
                Scheme::Https if url.ip().is_some() => &["", &authority],
                _ => &[&authority],
            };
            if hosts.iter().any(|host| router.select(host) != Some(self.id)) {
                return None;
            }
        }
        let listener = plan.sites.get(&(socket, self.id)).or_else(|| plan.default_at(socket))?;
        (listener.id == self.id).then_some(listener.as_ref())
    }

    pub(super) fn balancer_name(&self) -> String {
        let others = self.plan.source.balancers.iter().map(|(id, record)| (*id, &record.name));
        self.unique_name(&self.balancer.name, self.record.balancer, others)
    }

    pub(super) fn listener_name(&self) -> String {
        let others = self.plan.source.listeners.values().map(|record| (record.balancer, &record.name));
        self.unique_name(&self.record.name, self.id, others)
    }

    pub(super) fn pool_name(&self, name: &str, id: Uuid) -> String {
        let records = self.plan.source.pools.values().filter_map(|pool| pool.record.as_ref());
        self.unique_name(name, id, records.map(|record| (record.balancer, &record.name)))
    }

    /// Names need not be unique. `all` has the load balancer and name of each resource of the same kind.
    fn unique_name<'n>(&self, name: &str, id: Uuid, all: impl Iterator<Item = (Uuid, &'n String)>) -> String {
        let source = &self.plan.source;
        let same =
            all.filter(|(balancer, other)| *other == name && source.project_of(*balancer) == self.project);
        if same.count() > 1 { id.to_string() } else { name_or_id(name, id) }
    }
}

pub(super) fn has_dns_name(balancer: &BalancerRecord, host: &str) -> bool {
    balancer.dns_names().any(|(name, _)| covers(name.trim_end_matches('.'), host))
}

/// Names a resource in a command.
pub(super) fn name_or_id(name: &str, id: impl ToString) -> String {
    if name.is_empty() || name.starts_with('-') { id.to_string() } else { name.to_owned() }
}
