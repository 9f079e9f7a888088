//! Selects a port's listener by host name. Pure.
//!
//! The order of precedence is exact name, wildcard, default listener. A request for an exact name costs one
//! hash lookup.

use std::{borrow::Cow, collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use uuid::Uuid;

use super::{Listener, Plan};
use crate::{
    handling::host_name,
    host_names::{HostNames, parent},
};

pub(crate) const HTTP_PORT: u16 = 80;
pub(crate) const HTTPS_PORT: u16 = 443;
const PLACEHOLDER_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn is_web_port(port: u16) -> bool {
    matches!(port, HTTP_PORT | HTTPS_PORT)
}

#[derive(Debug, Default)]
pub(crate) struct HostRouter {
    exact: HashMap<String, Uuid>,
    /// Keyed by the domain after `*.`.
    wildcards: HashMap<String, Uuid>,
    /// The listeners that answer pending TLS-ALPN-01 challenges, also for names that no listener has yet.
    challenges: HashMap<String, Uuid>,
    /// The same for HTTP-01.
    http_challenges: HashMap<String, Uuid>,
    default: Option<Uuid>,
    filter: Option<OwnerFilter>,
    /// Whether a connection's first bytes must be read to choose its listener.
    pub(crate) inspects: bool,
    pub(crate) has_plaintext_sites: bool,
}

/// Prevents the default listener from serving other projects' host names.
#[derive(Debug)]
struct OwnerFilter {
    names: Arc<HostNames>,
    project: String,
    checks_owners: bool,
}

impl HostRouter {
    /// The listener for a `Host` header or a TLS server name.
    pub(crate) fn select(&self, host: &str) -> Option<Uuid> {
        let mut name = Cow::Borrowed(host_name(host).trim_end_matches('.'));
        if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
            name.to_mut().make_ascii_lowercase();
        }
        if let Some(listener) = self.exact.get(&*name).or_else(|| self.wildcards.get(parent(&name))) {
            return Some(*listener);
        }
        let allows =
            |filter: &OwnerFilter| filter.names.may_serve(&filter.project, &name, filter.checks_owners);
        self.default.filter(|_| self.filter.as_ref().is_none_or(allows))
    }

    /// The listener for a CA's validation request.
    pub(crate) fn select_challenge(&self, host: &str) -> Option<Uuid> {
        self.challenges.get(host).copied().or_else(|| self.select(host))
    }

    /// The listener that answers a pending HTTP-01 challenge for a `Host` header.
    pub(crate) fn select_http_challenge(&self, host: &str) -> Option<Uuid> {
        self.http_challenges.get(host_name(host)).copied()
    }
}

impl Plan {
    pub(super) fn add_routers(&mut self) {
        for (address, _) in self.sites.keys() {
            let placeholder =
                || Arc::new(Listener { client_data_timeout: PLACEHOLDER_TIMEOUT, ..Listener::default() });
            self.listeners.entry(*address).or_insert_with(placeholder);
        }
        for (address, default) in &self.listeners {
            let router = self.router(*address, default);
            if router.inspects || router.filter.is_some() {
                self.routers.insert(*address, Arc::new(router));
            }
        }
    }

    fn router(&self, address: SocketAddr, default: &Listener) -> HostRouter {
        let filter = self.owner_filter(address, default);
        let mut router = HostRouter {
            default: (!default.is_placeholder()).then_some(default.id),
            inspects: default.is_tcp && filter.is_some(),
            filter,
            ..HostRouter::default()
        };
        for listener in self.listeners_at(address) {
            // If two projects have a name, its owner gets the traffic.
            let insert = |table: &mut HashMap<String, Uuid>, key: &str, name: &str| {
                if !table.contains_key(key)
                    || self.host_names.conflict(&listener.tenant.project, name).is_none()
                {
                    table.insert(key.to_owned(), listener.id);
                }
            };
            let Some(record) = self.source.listeners.get(&listener.id) else { continue };
            for name in &record.handling.host_names {
                router.inspects = true;
                router.has_plaintext_sites |= listener.tls.is_none();
                match name.strip_prefix("*.") {
                    Some(domain) => insert(&mut router.wildcards, domain, name),
                    None => insert(&mut router.exact, name, name),
                }
            }
            let Some(tls) = &listener.tls else {
                for host in listener.handling.challenges.iter().flat_map(|challenges| challenges.hosts()) {
                    if self.host_names.conflict(&listener.tenant.project, host).is_none() {
                        router.http_challenges.insert(host.clone(), listener.id);
                    }
                }
                continue;
            };
            // Any HTTPS listener of the project can answer, but the CA may not pass the access rules of each.
            let is_open = !tls.requests_client_certificate() && listener.handling.access.is_none();
            for host in tls.challenged_hosts() {
                if is_open || !router.challenges.contains_key(host) {
                    insert(&mut router.challenges, host, host);
                }
            }
        }
        router
    }

    fn owner_filter(&self, address: SocketAddr, default: &Listener) -> Option<OwnerFilter> {
        let record = self.source.listeners.get(&default.id)?;
        let is_private = self.source.balancers.get(&record.balancer)?.vip.is_some();
        // Other projects' visitors and CAs reach a TCP listener only on the web ports of a shared address.
        let is_shared = address.ip().is_unspecified() || self.listeners_at(address).nth(1).is_some();
        let is_opaque = default.is_tcp && !(is_shared && is_web_port(address.port()));
        let project = &default.tenant.project;
        let checks_owners = record.handling.checks_owners;
        if is_private || is_opaque || !self.host_names.restricts(project, checks_owners) {
            return None;
        }
        Some(OwnerFilter { names: Arc::clone(&self.host_names), project: project.clone(), checks_owners })
    }
}
