//! A node's desired state: the interface between the records and the data plane.
//!
//! A [`Plan`] is immutable, and built from the records by a pure function. Unchanged objects are shared with
//! the previous plan, so the cost of a change is proportional to its size, and the data plane detects changes
//! by comparing pointers. A member object is reused while its address stays the same, which preserves its
//! health and load across plans.

mod outdated;
mod redirects;
mod router;
mod tenants;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    ptr,
    sync::Arc,
    time::Duration,
};

use fiberlb_balance::{Algorithm, Member, MemberSlot, Monitor, Rules};
use metadata_store::Version;
use uuid::Uuid;

use self::{
    outdated::ListenerError,
    tenants::{Tenant, Tenants},
};
pub(crate) use self::{
    router::{HTTP_PORT, HTTPS_PORT, HostRouter, is_web_port},
    tenants::VXLAN_PORT,
};
use crate::{
    certificates::Vault,
    cidr::Cidr,
    codes::Codes,
    desired_state::{DesiredPool, DesiredState},
    handling::{Handling, HttpChallenges},
    host_names::HostNames,
    metadata::{
        addresses::FloatingAddress,
        handling::PersistenceRecord,
        records::{
            self, BalancerRecord, CheckRecord, KernelPath, ListenerProtocol, ListenerRecord, MonitorRecord,
            PoolRecord,
        },
    },
    persistence::Persistence,
    proxy_protocol::ProxyVersion,
    stats::Exports,
    tls::{Certificates, MemberTls, PoolTls, Tls},
};

/// Everything that a node serves.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The version of the last change included. 0 if no records are loaded yet.
    pub(crate) version: Version,
    /// The default listener of each TCP port, or a [placeholder](Listener::is_placeholder). `[::]` means all
    /// IPv4 and IPv6 addresses.
    pub(crate) listeners: BTreeMap<SocketAddr, Arc<Listener>>,
    /// The listener of each UDP port.
    pub(crate) udp_listeners: BTreeMap<SocketAddr, Arc<Listener>>,
    /// The listeners with host names.
    pub(crate) sites: BTreeMap<(SocketAddr, Uuid), Arc<Listener>>,
    /// Host name routers, for the ports whose default listener does not get all traffic.
    pub(crate) routers: BTreeMap<SocketAddr, Arc<HostRouter>>,
    pub(crate) host_names: Arc<HostNames>,
    /// The pools to health-check, including those that no listener uses yet.
    pub(crate) pools: BTreeMap<Uuid, Arc<Pool>>,
    /// The state for Prometheus listeners and traffic statistics.
    pub(crate) exports: Exports,
    /// The certificates that listeners serve.
    pub(crate) certificates: Certificates,
    /// Unseals the certificates' private keys.
    pub(crate) vault: Arc<Vault>,
    /// The floating addresses. Every node is ready to serve them, whether or not it holds them.
    pub(crate) addresses: BTreeMap<IpAddr, FloatingAddress>,
    /// Listeners that depend on records that only a newer release can read. Some of them are in none of the
    /// maps above.
    pub(crate) outdated: BTreeMap<Uuid, ListenerError>,
    pub(crate) tenants: Tenants,
    /// The records from which the plan was built.
    pub(crate) source: DesiredState,
}

/// A listener's runtime configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Listener {
    pub(crate) id: Uuid,
    pub(crate) tenant: Arc<Tenant>,
    /// The limit on concurrent connections. 0 means unlimited.
    pub(crate) connections_max: u32,
    /// A client that neither sends nor receives data for this long is disconnected.
    pub(crate) client_data_timeout: Duration,
    pub(crate) member_connect_timeout: Duration,
    /// A member that neither sends nor receives data for this long is abandoned.
    pub(crate) member_data_timeout: Duration,
    /// A WebSocket or an event stream that is silent for this long is closed.
    pub(crate) tunnel_timeout: Duration,
    /// The default pool. Without one, requests get 503.
    pub(crate) pool: Option<Arc<Pool>>,
    /// The TLS configuration for clients, or `None` for plaintext.
    pub(crate) tls: Option<Arc<Tls>>,
    pub(crate) handling: Handling,
    /// True if bytes are forwarded without being parsed.
    pub(crate) is_tcp: bool,
    /// Connections from these networks come from proxies, and start with a PROXY protocol header.
    pub(crate) proxies: Vec<Cidr>,
    /// How the kernel balances the listener's packets before they reach its sockets, where possible.
    pub(crate) kernel_path: Option<KernelPath>,
}

/// A pool's runtime configuration and members.
#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) id: Uuid,
    /// The health check, if enabled.
    pub(crate) check: Option<Check>,
    pub(crate) members: Arc<fiberlb_balance::Pool<Target>>,
    /// Session persistence, if enabled.
    pub(crate) persistence: Option<Persistence>,
    /// The TLS configuration for members, or `None` for plaintext.
    tls: Option<Arc<PoolTls>>,
    /// Members whose records only a newer release can read. Their previous revisions may still be in the
    /// pool.
    outdated: Vec<Arc<Member<Target>>>,
    /// The records from which the pool was built.
    source: Arc<DesiredPool>,
    /// The members that the project may no longer reach, with the reasons.
    blocked: BTreeMap<u128, String>,
    pub(crate) tenant: Arc<Tenant>,
}

/// The address of a member and the settings for connecting to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    pub(crate) check_address: SocketAddr,
    /// The host name that resolved to the address.
    pub(crate) host: Option<Arc<str>>,
    /// The interface of its network, if it is in a subnet.
    pub(crate) interface: Option<std::num::NonZeroU32>,
    /// True for HTTP/2, false for HTTP/1.1.
    pub(crate) is_http2: bool,
    /// The version of the PROXY protocol header that starts each connection, if any.
    pub(crate) proxy: Option<ProxyVersion>,
    /// The TLS configuration, or `None` for plaintext.
    pub(crate) tls: Option<Arc<MemberTls>>,
}

/// The settings of a health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Check {
    /// A check that takes longer has failed.
    pub(crate) timeout: Duration,
    pub(crate) transport: CheckTransport,
    /// The HTTP request to send, or `None` for checks that do not use one.
    pub(crate) request: Option<CheckRequest>,
}

/// The transport of a health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckTransport {
    Tcp,
    Tls,
    Udp,
    Grpc,
}

/// The request of an HTTP health check. Its fields are validated, so they need no escaping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CheckRequest {
    pub(crate) method: String,
    pub(crate) path: String,
    /// The Host header. `None` means the member's host name, or else the address being checked.
    pub(crate) host: Option<String>,
    /// The statuses that a healthy member returns.
    pub(crate) codes: Codes,
}

/// Compares by pointer identity.
impl PartialEq for Pool {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

impl Eq for Pool {}

impl Pool {
    /// Whether connections end when their member is marked down.
    pub(crate) fn closes_on_down(&self) -> bool {
        self.source.record.as_ref().is_some_and(|record| record.close_on_down)
    }

    /// True if the member at this address may not target a node or another project.
    pub(crate) fn is_restricted(&self, address: SocketAddr) -> bool {
        self.source.members.get(&address).is_some_and(|member| member.is_restricted && member.guest.is_none())
    }

    /// The members of a disabled pool get no requests.
    pub(crate) fn is_enabled(&self) -> bool {
        self.source.record.as_ref().is_some_and(|record| record.is_enabled)
    }
}

impl Target {
    /// The value of `Host` for the node's own requests to `port` of a member that has a host name.
    pub(crate) fn authority(&self, port: u16) -> Option<String> {
        let host = self.host.as_deref()?;
        Some(if is_web_port(port) { host.to_owned() } else { format!("{host}:{port}") })
    }
}

impl Listener {
    /// Whether it stands in for the missing default listener of a shared port. It belongs to no project and
    /// serves no name.
    pub(crate) fn is_placeholder(&self) -> bool {
        self.id.is_nil()
    }

    /// True if connections from `address` come from a proxy that uses the PROXY protocol.
    pub(crate) fn is_proxy(&self, address: IpAddr) -> bool {
        self.proxies.iter().any(|cidr| cidr.contains(address))
    }

    /// Returns a copy for requests that a policy routes to `pool`.
    pub(crate) fn with_pool(&self, pool: &Arc<Pool>) -> Self {
        Self { pool: Some(Arc::clone(pool)), handling: self.handling.without_policies(), ..self.clone() }
    }
}

impl Plan {
    /// Returns an empty initial plan. Its successors unseal private keys with `vault` and serve Prometheus
    /// listeners.
    pub(crate) fn initial(vault: Arc<Vault>) -> Self {
        Self { vault, exports: Exports::open(), ..Self::default() }
    }

    /// Builds the plan for `desired`, reusing the unchanged parts of this one.
    pub(crate) fn next(&self, desired: &DesiredState) -> Self {
        let is_enabled =
            |balancer: Uuid| desired.balancers.get(&balancer).is_some_and(|balancer| balancer.is_enabled);
        let certificates = self.certificates.next(desired, &self.vault);
        let tenants = tenants::next(&self.tenants, desired);
        let tenant = |balancer: Uuid| tenants.get(desired.project_of(balancer)).cloned().unwrap_or_default();
        let build_pool = |(id, source): (&Uuid, &Arc<DesiredPool>)| {
            let record = source.record.as_ref().filter(|record| is_enabled(record.balancer))?;
            let outdated = outdated::members(*id, &desired.unreadable);
            let next_pool =
                self.next_pool((*id, source), (record, tenant(record.balancer)), outdated, &certificates);
            Some((*id, next_pool))
        };
        let pools: BTreeMap<_, _> = desired.pools.iter().filter_map(build_pool).collect();
        let exports = self.exports.next(desired);
        let metrics_pools = exports.pools();
        let pools: BTreeMap<_, _> =
            pools.into_iter().chain(metrics_pools.iter().filter_map(build_pool)).collect();
        let challenges = HttpChallenges::collect(desired);
        let https_listeners = redirects::https_listeners(desired);
        let build_listener = |(id, record): (&Uuid, &ListenerRecord)| {
            let balancer = desired.balancers.get(&record.balancer).filter(|balancer| balancer.is_enabled)?;
            let address = balancer.address.unwrap_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED));
            let address = SocketAddr::new(address, record.port);
            record.is_enabled.then(|| {
                let previous = self
                    .sites
                    .get(&(address, *id))
                    .or_else(|| self.listeners_for(record.protocol).get(&address));
                let existing = previous.filter(|previous| previous.id == *id);
                let previous_tls = existing.and_then(|existing| existing.tls.as_ref());
                let tls = record
                    .certificates
                    .as_ref()
                    .map(|tls_record| Tls::next(previous_tls, *id, tls_record, &certificates, &self.vault));
                let mut handling = Handling::from_record(
                    existing.map(|existing| &existing.handling),
                    &record.handling,
                    &pools,
                );
                handling.challenges = challenges.get(id).cloned();
                handling.https_listener = https_listeners.get(id).copied();
                let base = listener_from_record(*id, record, &pools);
                let next_listener = Listener { tls, handling, tenant: tenant(record.balancer), ..base };
                (address, reuse_if_unchanged(previous, next_listener))
            })
        };
        let (udp_listeners, listeners): (Vec<_>, Vec<_>) =
            desired.listeners.iter().partition(|(_, record)| record.protocol == ListenerProtocol::Udp);
        let (listeners, sites): (Vec<_>, Vec<_>) =
            listeners.into_iter().partition(|(_, record)| record.handling.host_names.is_empty());
        let sites = sites.into_iter().filter_map(build_listener);
        let floating = |balancer: &BalancerRecord| {
            let address = balancer.address.filter(|_address| balancer.is_enabled)?;
            Some((address, desired.address_pools.floating(address)?))
        };
        let mut plan = Self {
            version: desired.version,
            sites: sites.map(|(address, listener)| ((address, listener.id), listener)).collect(),
            routers: BTreeMap::new(),
            host_names: Arc::new(HostNames::collect(desired, &|id| certificates.subject_names(id))),
            listeners: listeners.into_iter().filter_map(build_listener).collect(),
            udp_listeners: udp_listeners.into_iter().filter_map(build_listener).collect(),
            addresses: desired.balancers.values().filter_map(floating).collect(),
            outdated: outdated::listeners(desired),
            pools,
            certificates,
            vault: Arc::clone(&self.vault),
            exports,
            tenants,
            source: desired.clone(),
        };
        plan.add_routers();
        plan
    }

    /// Returns the listeners that use the same transport as `protocol`, by address.
    fn listeners_for(&self, protocol: ListenerProtocol) -> &BTreeMap<SocketAddr, Arc<Listener>> {
        if protocol == ListenerProtocol::Udp { &self.udp_listeners } else { &self.listeners }
    }

    /// Returns the ids of all listeners, including those that only have an error to report. May contain
    /// duplicates.
    pub(crate) fn listener_ids(&self) -> impl Iterator<Item = Uuid> {
        self.all_listeners().map(|listener| listener.id).chain(self.outdated.keys().copied())
    }

    fn all_listeners(&self) -> impl Iterator<Item = &Arc<Listener>> {
        let listeners = self.listeners.values().chain(self.sites.values()).chain(self.udp_listeners.values());
        listeners.filter(|listener| !listener.is_placeholder())
    }

    /// All listeners of a TCP port.
    pub(crate) fn listeners_at(&self, address: SocketAddr) -> impl Iterator<Item = &Arc<Listener>> {
        let sites = self.sites.range((address, Uuid::nil())..=(address, Uuid::max()));
        let default = self.listeners.get(&address).filter(|listener| !listener.is_placeholder());
        sites.map(|(_, listener)| listener).chain(default)
    }

    /// Builds a pool, or reuses this plan's pool if nothing has changed.
    fn next_pool(
        &self,
        (id, source): (Uuid, &Arc<DesiredPool>),
        (record, tenant): (&PoolRecord, Arc<Tenant>),
        outdated: Vec<Arc<Member<Target>>>,
        certificates: &Certificates,
    ) -> Arc<Pool> {
        let previous = self.pools.get(&id);
        let tls = PoolTls::next(previous.and_then(|previous| previous.tls.as_ref()), record, certificates);
        let ids =
            |members: &[Arc<Member<Target>>]| members.iter().map(|member| member.id).collect::<Vec<_>>();
        let is_same = |previous: &&Arc<Pool>| {
            previous.source == *source
                && previous.tenant == tenant
                && previous.tls == tls
                && ids(&previous.outdated) == ids(&outdated)
        };
        if let Some(unchanged) = previous.filter(is_same) {
            return Arc::clone(unchanged);
        }
        let mut blocked = BTreeMap::new();
        let slots = source.members.iter().map(|(address, member)| {
            let target = Target {
                address: *address,
                check_address: member.check_address(*address),
                host: member.host.as_deref().map(Arc::from),
                interface: member.guest.map(|guest| guest.interface),
                is_http2: record.uses_http2(),
                proxy: record.proxy,
                tls: tls.as_ref().map(|tls| Arc::new(MemberTls::new(tls, member, address.ip()))),
            };
            let id = member.id.as_u128();
            let block = tenant.block_reason(member, &target, record.protocol);
            blocked.extend(block.map(|reason| (id, format!("blocked: {reason}"))));
            let existing = previous
                .and_then(|previous| previous.members.member(id))
                .filter(|existing| existing.target == target);
            MemberSlot {
                member: existing.cloned().unwrap_or_else(|| Arc::new(Member::new(id, target))),
                weight: member.weight,
                is_backup: member.is_backup,
                is_enabled: member.is_enabled && record.is_enabled && block.is_none(),
            }
        });
        let members = Arc::new(fiberlb_balance::Pool::new(balancing_rules(record), slots));
        let persistence = record.persistence.as_ref().map(|persistence| {
            let ids = source.members.values().map(|member| member.id);
            Persistence::from_record(
                previous.and_then(|previous| previous.persistence.as_ref()),
                persistence,
                id,
                ids,
            )
        });
        let check = record.enabled_monitor().map(check_from_monitor);
        Arc::new(Pool {
            id,
            check,
            members,
            persistence,
            tls,
            outdated,
            source: Arc::clone(source),
            blocked,
            tenant,
        })
    }
}

fn reuse_if_unchanged(previous: Option<&Arc<Listener>>, listener: Listener) -> Arc<Listener> {
    let previous = previous.filter(|previous| ***previous == listener);
    previous.cloned().unwrap_or_else(|| Arc::new(listener))
}

fn listener_from_record(id: Uuid, record: &ListenerRecord, pools: &BTreeMap<Uuid, Arc<Pool>>) -> Listener {
    Listener {
        id,
        tenant: Arc::default(),
        connections_max: record.connections_max,
        client_data_timeout: Duration::from_millis(record.client_data_timeout_ms),
        member_connect_timeout: Duration::from_millis(record.member_connect_timeout_ms),
        member_data_timeout: Duration::from_millis(record.member_data_timeout_ms),
        tunnel_timeout: Duration::from_millis(record.tunnel_timeout_ms()),
        // A Prometheus listener has an internal pool with the same id.
        pool: pools.get(&record.pool.unwrap_or(id)).cloned(),
        tls: None,
        handling: Handling::default(),
        is_tcp: record.protocol == ListenerProtocol::Tcp,
        proxies: record.proxies.clone(),
        kernel_path: record.kernel_path,
    }
}

fn balancing_rules(record: &PoolRecord) -> Rules {
    let algorithm = match record.algorithm {
        // Only source IP hashing makes all nodes assign an address to the same member.
        _ if record.persistence == Some(PersistenceRecord::SourceIp) => Algorithm::SourceIp,
        records::Algorithm::RoundRobin => Algorithm::RoundRobin,
        records::Algorithm::LeastConnections => Algorithm::LeastConnections,
        records::Algorithm::SourceIp => Algorithm::SourceIp,
        records::Algorithm::SourceIpPort => Algorithm::SourceIpPort,
        records::Algorithm::TwoRandom => Algorithm::TwoRandom,
    };
    let monitor = record.enabled_monitor().map(|monitor| Monitor {
        interval: Duration::from_millis(monitor.interval_ms),
        rise: monitor.rise,
        fall: monitor.fall,
    });
    let rules = Rules { algorithm, monitor, ..Rules::default() };
    if record.fail_closed { Rules { up_percent_min: 0, ..rules } } else { rules }
}

fn check_from_monitor(monitor: &MonitorRecord) -> Check {
    let transport = match &monitor.check {
        CheckRecord::Tcp | CheckRecord::Http { .. } => CheckTransport::Tcp,
        CheckRecord::TlsHello | CheckRecord::Https { .. } => CheckTransport::Tls,
        CheckRecord::UdpConnect => CheckTransport::Udp,
        CheckRecord::Grpc => CheckTransport::Grpc,
    };
    let request = match &monitor.check {
        CheckRecord::Http { method, path, codes, host }
        | CheckRecord::Https { method, path, codes, host } => Some(CheckRequest {
            method: method.clone(),
            path: path.clone(),
            host: host.clone(),
            // The codes were validated when the record entered the desired state.
            codes: codes.parse().unwrap_or_default(),
        }),
        CheckRecord::Tcp | CheckRecord::TlsHello | CheckRecord::UdpConnect | CheckRecord::Grpc => None,
    };
    Check { timeout: Duration::from_millis(monitor.timeout_ms), transport, request }
}

#[cfg(test)]
pub(crate) mod examples;
#[cfg(test)]
mod tests;
