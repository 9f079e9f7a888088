//! Selects a port's listener by host name. Pure.
//!
//! The order of precedence is exact name, wildcard, default listener. A request for an exact name costs one
//! hash lookup.

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use uuid::Uuid;

use super::{Listener, Plan, SiteNames};
use crate::{handling::host_name, host_names::HostNames};

pub(crate) const HTTP_PORT: u16 = 80;
pub(crate) const HTTPS_PORT: u16 = 443;
const PLACEHOLDER_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn is_web_port(port: u16) -> bool {
    matches!(port, HTTP_PORT | HTTPS_PORT)
}

#[derive(Debug, Default)]
pub(crate) struct HostRouter {
    sites: SiteNames,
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
        if let Some(listener) = self.sites.find(&name) {
            return Some(listener);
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
    pub(super) fn update_routers(&mut self) {
        self.site_names.retain(|_, names| !names.is_empty());
        let is_owner = |id: Uuid, name: &str| {
            let project = self.served.get(&id).map(|(_, listener)| &listener.tenant.project);
            project.is_some_and(|project| self.host_names.conflict(project, name).is_none())
        };
        for (address, names) in &mut self.site_names {
            names.resolve_conflicts(is_owner);
            let placeholder =
                || Arc::new(Listener { client_data_timeout: PLACEHOLDER_TIMEOUT, ..Listener::default() });
            self.listeners.entry(*address).or_insert_with(placeholder);
        }
        let responders = self.challenged_orders().flat_map(|order| &order.listeners);
        let responders = responders.filter_map(|id| Some((self.served.get(id)?.0, *id))).collect();
        self.routers.clear();
        for (address, default) in &self.listeners {
            if let Some(mut router) = self.router(*address, default) {
                self.add_challenges(&mut router, *address, &responders);
                self.routers.insert(*address, Arc::new(router));
            }
        }
    }

    /// `None` if the default listener gets all traffic.
    fn router(&self, address: SocketAddr, default: &Listener) -> Option<HostRouter> {
        let filter = self.owner_filter(address, default);
        let sites = self.site_names.get(&address);
        (sites.is_some() || filter.is_some()).then(|| HostRouter {
            sites: sites.cloned().unwrap_or_default(),
            default: (!default.is_placeholder()).then_some(default.id),
            inspects: sites.is_some() || default.is_tcp,
            has_plaintext_sites: sites.is_some_and(SiteNames::has_plaintext),
            filter,
            ..HostRouter::default()
        })
    }

    /// `responders` are the listeners of all pending orders.
    fn add_challenges(
        &self,
        router: &mut HostRouter,
        address: SocketAddr,
        responders: &BTreeSet<(SocketAddr, Uuid)>,
    ) {
        let keys = responders.range((address, Uuid::nil())..=(address, Uuid::max()));
        for listener in keys.filter_map(|key| self.sites.get(key)).chain(self.default_at(address)) {
            let is_owner = |host: &str| self.host_names.conflict(&listener.tenant.project, host).is_none();
            let Some(tls) = &listener.tls else {
                for host in listener.handling.challenges.iter().flat_map(|challenges| challenges.hosts()) {
                    if is_owner(host) {
                        router.http_challenges.insert(host.clone(), listener.id);
                    }
                }
                continue;
            };
            // Any HTTPS listener of the project can answer, but the CA may not pass the access rules of each.
            let is_open = !tls.requests_client_certificate() && listener.handling.access.is_none();
            for host in tls.challenged_hosts() {
                if (is_open && is_owner(host)) || !router.challenges.contains_key(host) {
                    router.challenges.insert(host.clone(), listener.id);
                }
            }
        }
    }

    fn owner_filter(&self, address: SocketAddr, default: &Listener) -> Option<OwnerFilter> {
        let record = self.source.listeners.get(&default.id)?;
        let is_private = self.source.balancers.get(&record.balancer)?.vip.is_some();
        // Other projects' visitors and CAs reach a TCP listener only on the web ports of a shared address.
        let is_shared = address.ip().is_unspecified() || self.site_names.contains_key(&address);
        let is_opaque = default.is_tcp && !(is_shared && is_web_port(address.port()));
        let project = &default.tenant.project;
        let checks_owners = record.handling.checks_owners;
        if is_private || is_opaque || !self.host_names.restricts(project, checks_owners) {
            return None;
        }
        Some(OwnerFilter { names: Arc::clone(&self.host_names), project: project.clone(), checks_owners })
    }
}
