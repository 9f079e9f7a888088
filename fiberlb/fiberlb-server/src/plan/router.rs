//! Selects a port's listener by host name. Pure.
//!
//! The order of precedence is exact name, wildcard, default listener. A request for an exact name costs one
//! hash lookup.
//!
//! The kernel gives a connection to the socket of its specific address, if there is one. That address's router
//! therefore also selects the listeners on all addresses, after its own at each step.

use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap},
    iter,
    net::{Ipv6Addr, SocketAddr},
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
    /// The router of the same port on all addresses.
    fallback: Option<Arc<HostRouter>>,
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
        let exact = self.chain().find_map(|router| router.sites.find_exact(&name));
        if let Some(listener) =
            exact.or_else(|| self.chain().find_map(|router| router.sites.find_wildcard(&name)))
        {
            return Some(listener);
        }
        let router = self.chain().find(|router| router.default.is_some())?;
        let allows =
            |filter: &OwnerFilter| filter.names.may_serve(&filter.project, &name, filter.checks_owners);
        router.default.filter(|_| router.filter.as_ref().is_none_or(allows))
    }

    /// This router, and then its fallback.
    fn chain(&self) -> impl Iterator<Item = &Self> {
        iter::once(self).chain(self.fallback.as_deref())
    }

    /// The default listener on all addresses, if this address has none of its own.
    pub(crate) fn inherited_default(&self) -> Option<Uuid> {
        self.fallback.as_ref().filter(|_| self.default.is_none())?.default
    }

    /// Whether a listener of the same port on all addresses is reached here too.
    pub(crate) fn passes_on(&self, has_host_names: bool) -> bool {
        self.fallback.is_some() && (has_host_names || self.default.is_none())
    }

    /// The listener for a CA's validation request.
    pub(crate) fn select_challenge(&self, host: &str) -> Option<Uuid> {
        self.chain().find_map(|router| router.challenges.get(host)).copied().or_else(|| self.select(host))
    }

    /// The listener that answers a pending HTTP-01 challenge for a `Host` header.
    pub(crate) fn select_http_challenge(&self, host: &str) -> Option<Uuid> {
        self.chain().find_map(|router| router.http_challenges.get(host_name(host))).copied()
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
        let mut sockets = BTreeSet::new();
        for (address, listener) in responders.filter_map(|id| self.served.get(id)) {
            let addresses = listener.previous_addresses.iter().chain([address]);
            sockets.extend(addresses.map(|address| (*address, listener.id)));
        }
        self.routers.clear();
        // The routers of specific addresses refer to those of all addresses.
        for is_unspecified in [true, false] {
            for (address, default) in
                self.listeners.iter().filter(|(at, _)| at.ip().is_unspecified() == is_unspecified)
            {
                if let Some(mut router) = self.router(*address, default) {
                    self.add_challenges(&mut router, *address, &sockets);
                    self.routers.insert(*address, Arc::new(router));
                }
            }
        }
    }

    /// The router for the listeners on all addresses that the socket of a specific address would hide.
    fn fallback(&self, address: SocketAddr, default: &Listener) -> Option<Arc<HostRouter>> {
        let ip = address.ip();
        let all = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), address.port());
        let is_private = prismnet_proto::hosts::alias_interface(ip).is_some();
        if ip.is_unspecified() || is_private {
            return None;
        }
        // A default listener has its virtual IP to itself, and shares a node's address only with sites.
        if !default.is_placeholder()
            && (self.addresses.contains_key(&ip) || !self.site_names.contains_key(&all))
        {
            return None;
        }
        let only_default =
            || Some(HostRouter { default: Some(self.default_at(all)?.id), ..HostRouter::default() });
        self.routers.get(&all).cloned().or_else(|| only_default().map(Arc::new))
    }

    /// `None` if the default listener gets all traffic.
    fn router(&self, address: SocketAddr, default: &Listener) -> Option<HostRouter> {
        let filter = self.owner_filter(address, default);
        let sites = self.site_names.get(&address);
        let fallback = self.fallback(address, default);
        (sites.is_some() || filter.is_some() || fallback.is_some()).then(|| HostRouter {
            sites: sites.cloned().unwrap_or_default(),
            default: (!default.is_placeholder()).then_some(default.id),
            inspects: sites.is_some() || fallback.is_some() || default.is_tcp,
            has_plaintext_sites: sites.is_some_and(SiteNames::has_plaintext)
                || fallback.as_ref().is_some_and(|fallback| fallback.has_plaintext_sites),
            filter,
            fallback,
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
