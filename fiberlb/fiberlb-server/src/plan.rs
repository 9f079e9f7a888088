//! A node's desired state: the interface between the records and the data plane.
//!
//! A [`Plan`] is immutable, and built from the records by a pure function. Unchanged objects are shared with
//! the previous plan, so the cost of a change is proportional to its size, and the data plane detects changes
//! by comparing pointers. A member object is reused while its address stays the same, which preserves its
//! health and load across plans.

mod index;
mod outdated;
mod pools;
mod redirects;
mod router;
mod site_names;
mod tenants;
mod update;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    ptr,
    sync::Arc,
    time::Duration,
};

use fiberlb_balance::Member;
use imbl::OrdMap;
use metadata_store::Version;
use tonic::transport::Channel;
use uuid::Uuid;

pub(crate) use self::{
    index::{Index, Property},
    router::{HTTP_PORT, HTTPS_PORT, HostRouter, is_web_port},
    tenants::VXLAN_PORT,
};
use self::{
    outdated::ListenerError,
    site_names::SiteNames,
    tenants::{Tenant, Tenants},
};
use crate::{
    certificates::Vault,
    cidr::Cidr,
    codes::Codes,
    desired_state::{DesiredPool, DesiredState},
    handling::Handling,
    host_names::HostNames,
    metadata::{acme::OrderRecord, addresses::FloatingAddress, records::KernelPath},
    persistence::Persistence,
    proxy_protocol::ProxyVersion,
    stats::Exports,
    tls::{Certificates, MemberTls, PoolTls, Tls},
};

/// Listeners by address and ID.
type ListenerTable = OrdMap<(SocketAddr, Uuid), Arc<Listener>>;

/// Everything that a node serves. A clone costs time per port, but not per site.
#[derive(Debug, Clone, Default)]
pub(crate) struct Plan {
    /// The version of the last change included. 0 if no records are loaded yet.
    pub(crate) version: Version,
    /// The default listener of each TCP port, or a [placeholder](Listener::is_placeholder). `[::]` means all
    /// IPv4 and IPv6 addresses.
    pub(crate) listeners: BTreeMap<SocketAddr, Arc<Listener>>,
    /// The listener of each UDP port.
    pub(crate) udp_listeners: BTreeMap<SocketAddr, Arc<Listener>>,
    /// The listeners with host names, at their current and previous addresses.
    pub(crate) sites: ListenerTable,
    /// The listeners without host names, from which `listeners` and `udp_listeners` are derived.
    tcp_defaults: ListenerTable,
    udp_defaults: ListenerTable,
    /// The listeners of these three tables, by ID.
    served: OrdMap<Uuid, (SocketAddr, Arc<Listener>)>,
    site_names: BTreeMap<SocketAddr, SiteNames>,
    /// Host name routers, for the ports whose default listener does not get all traffic.
    pub(crate) routers: BTreeMap<SocketAddr, Arc<HostRouter>>,
    pub(crate) host_names: Arc<HostNames>,
    /// The pools to health-check, including those that no listener uses yet.
    pub(crate) pools: OrdMap<Uuid, Arc<Pool>>,
    /// The state for Prometheus listeners and traffic statistics.
    pub(crate) exports: Exports,
    /// The certificates that listeners serve.
    pub(crate) certificates: Certificates,
    /// Unseals the certificates' private keys.
    pub(crate) vault: Arc<Vault>,
    /// The connection to LightningSTOR, for the pools that serve a bucket.
    storage: Option<Channel>,
    /// The floating addresses. Every node is ready to serve them, whether or not it holds them.
    pub(crate) addresses: BTreeMap<IpAddr, FloatingAddress>,
    /// Listeners that depend on records that only a newer release can read. Some of them are in none of the
    /// maps above.
    pub(crate) outdated: BTreeMap<Uuid, ListenerError>,
    pub(crate) tenants: Arc<Tenants>,
    /// The records from which the plan was built.
    pub(crate) source: DesiredState,
    pub(crate) index: Index,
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
    /// Replaces `client_data_timeout` once a response has begun, unless an upload of known length is incomplete.
    pub(crate) client_pause_timeout: Duration,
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
    /// The addresses that its site has left. They serve it too, but do not affect its status.
    pub(crate) previous_addresses: Vec<SocketAddr>,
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
    /// The bucket that answers instead of a server. The addresses are then unspecified.
    pub(crate) bucket: Option<Arc<Bucket>>,
}

/// A bucket that a pool serves.
#[derive(Debug)]
pub(crate) struct Bucket {
    /// The project that must own it.
    pub(crate) project: String,
    pub(crate) name: String,
    pub(crate) storage: Option<Channel>,
}

impl PartialEq for Bucket {
    fn eq(&self, other: &Self) -> bool {
        self.project == other.project && self.name == other.name
    }
}

impl Eq for Bucket {}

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

    pub(crate) fn has_bucket(&self) -> bool {
        self.source.record.as_ref().is_some_and(|record| record.bucket.is_some())
    }

    /// The members of a disabled pool get no requests.
    pub(crate) fn is_enabled(&self) -> bool {
        self.source.record.as_ref().is_some_and(|record| record.is_enabled)
    }
}

impl Target {
    /// A server that speaks plain HTTP/1.1.
    pub(crate) fn plain(address: SocketAddr) -> Self {
        Self {
            address,
            check_address: address,
            host: None,
            interface: None,
            is_http2: false,
            proxy: None,
            tls: None,
            bucket: None,
        }
    }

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

    pub(crate) fn with_storage(self, storage: Option<Channel>) -> Self {
        Self { storage, ..self }
    }

    /// A served listener with its current address.
    pub(crate) fn listener(&self, id: Uuid) -> Option<&(SocketAddr, Arc<Listener>)> {
        self.served.get(&id)
    }

    /// Returns the ids of all listeners, including those that only have an error to report. May contain
    /// duplicates.
    pub(crate) fn listener_ids(&self) -> impl Iterator<Item = Uuid> {
        self.served.keys().chain(self.outdated.keys()).copied()
    }

    /// Whether [`Self::listener_ids`] has this ID.
    pub(crate) fn has_listener(&self, id: Uuid) -> bool {
        self.served.contains_key(&id) || self.outdated.contains_key(&id)
    }

    fn all_listeners(&self) -> impl Iterator<Item = &Arc<Listener>> {
        let listeners = self.listeners.values().chain(self.sites.values()).chain(self.udp_listeners.values());
        listeners.filter(|listener| !listener.is_placeholder())
    }

    /// All listeners of a TCP port.
    pub(crate) fn listeners_at(&self, address: SocketAddr) -> impl Iterator<Item = &Arc<Listener>> {
        let sites = self.sites.range((address, Uuid::nil())..=(address, Uuid::max()));
        sites.map(|(_, listener)| listener).chain(self.default_at(address))
    }

    /// The projects that have listeners on a TCP port. May contain duplicates.
    pub(crate) fn projects_at(&self, address: SocketAddr) -> impl Iterator<Item = &str> {
        let sites = self.site_names.get(&address).into_iter().flat_map(SiteNames::projects);
        let default = self.default_at(address).map(|listener| &listener.tenant.project);
        sites.chain(default).map(String::as_str)
    }

    /// The listener without host names of a TCP port.
    pub(crate) fn default_at(&self, address: SocketAddr) -> Option<&Arc<Listener>> {
        self.listeners.get(&address).filter(|listener| !listener.is_placeholder())
    }

    /// The records of the pools with a property, including those of disabled load balancers.
    pub(crate) fn pools_with(&self, property: Property) -> impl Iterator<Item = (&Uuid, &Arc<DesiredPool>)> {
        self.index.with(property).filter_map(|id| self.source.pools.get_key_value(&id))
    }

    fn tenant_of(&self, balancer: Uuid) -> Arc<Tenant> {
        self.tenants.get(self.source.project_of(balancer)).cloned().unwrap_or_default()
    }

    /// The ACME orders whose challenges listeners answer.
    fn challenged_orders(&self) -> impl Iterator<Item = &OrderRecord> {
        self.index.with(Property::HasChallenges).filter_map(|id| self.source.order(id))
    }
}

#[cfg(test)]
pub(crate) mod examples;
#[cfg(test)]
mod tests;
