//! A node's desired state: the interface between the records and the data plane.
//!
//! A [`Plan`] is made of the records by a pure function, and does not change any more. What is the same as in the plan before is the same
//! object, so that a change costs as much as it changes, and the data plane finds out what is new by comparing pointers. Members are the
//! same objects for as long as their addresses stay: their health and their load go on through all plans.

mod outdated;
mod router;
mod tenants;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    ptr,
    sync::Arc,
    time::Duration,
};

use fiberlb_balance::{Algorithm, Member, Monitor, Rules, Seat};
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
    handling::Handling,
    host_names::HostNames,
    metadata::{
        addresses::Floating,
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

/// All that a machine serves.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// Of the last change that is in it; 0: nothing is known yet.
    pub(crate) version: Version,
    /// The default listener of each TCP port, or a [placeholder](Listener::is_placeholder). `[::]` means all addresses, those of IPv4 as well.
    pub(crate) listeners: BTreeMap<SocketAddr, Arc<Listener>>,
    /// The same for those of UDP.
    pub(crate) datagrams: BTreeMap<SocketAddr, Arc<Listener>>,
    /// The listeners with host names.
    pub(crate) sites: BTreeMap<(SocketAddr, Uuid), Arc<Listener>>,
    /// For the ports whose default listener does not get all traffic.
    pub(crate) routers: BTreeMap<SocketAddr, Arc<HostRouter>>,
    pub(crate) host_names: Arc<HostNames>,
    /// Whose members are checked, also if no listener uses them yet.
    pub(crate) pools: BTreeMap<Uuid, Arc<Pool>>,
    /// For listeners of metrics, and for who counts what passes.
    pub(crate) exposed: Exports,
    /// Those that listeners show.
    pub(crate) certificates: Certificates,
    /// Opens their private keys.
    pub(crate) vault: Arc<Vault>,
    /// Those that one machine at a time has, and that all are ready to serve.
    pub(crate) addresses: BTreeMap<IpAddr, Floating>,
    /// Listeners of which this program cannot read all, as a newer one has written it. Some of them are in none of the lists above.
    pub(crate) outdated: BTreeMap<Uuid, ListenerError>,
    pub(crate) tenants: Tenants,
    /// What it was made of.
    pub(crate) source: DesiredState,
}

/// Where clients connect, and what becomes of their requests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Listener {
    pub(crate) id: Uuid,
    pub(crate) tenant: Arc<Tenant>,
    /// Most connections at the same time; 0: any number.
    pub(crate) connections_max: u32,
    /// A client that sends or takes nothing for so long is cut off.
    pub(crate) client_data_timeout: Duration,
    pub(crate) member_connect_timeout: Duration,
    /// A member that sends or takes nothing for so long is given up.
    pub(crate) member_data_timeout: Duration,
    /// Who answers; `None`: nobody, so that it is 503.
    pub(crate) pool: Option<Arc<Pool>>,
    /// How clients are spoken to; `None`: in the clear.
    pub(crate) tls: Option<Arc<Tls>>,
    pub(crate) handling: Handling,
    /// Whatever clients send passes as it is.
    pub(crate) is_tcp: bool,
    /// Whoever connects from there is a proxy, and begins with who its client is.
    pub(crate) proxies: Vec<Cidr>,
    /// How its packets are balanced before they reach its sockets, where that is possible.
    pub(crate) kernel_path: Option<KernelPath>,
}

/// Members that share requests.
#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) id: Uuid,
    /// How members are checked; `None`: they are not.
    pub(crate) check: Option<Check>,
    pub(crate) members: Arc<fiberlb_balance::Pool<Target>>,
    /// How clients come back to their members; `None`: they do not.
    pub(crate) persistence: Option<Persistence>,
    /// How members are spoken to; `None`: in the clear.
    tls: Option<Arc<PoolTls>>,
    /// Members that only newer programs can read. They may be in the pool as they were before.
    outdated: Vec<Arc<Member<Target>>>,
    /// What it was made of.
    source: Arc<DesiredPool>,
    /// The members that the project may no longer reach, with the reasons.
    blocked: BTreeMap<u128, String>,
    pub(crate) tenant: Arc<Tenant>,
}

/// Where a member is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    pub(crate) checked_at: SocketAddr,
    /// The interface of its network, if it is in a subnet.
    pub(crate) interface: Option<std::num::NonZeroU32>,
    /// How it is spoken to; otherwise by HTTP/1.1.
    pub(crate) is_http2: bool,
    /// How it is told who the client is, before anything else.
    pub(crate) proxy: Option<ProxyVersion>,
    /// How it is spoken to over TLS; `None`: in the clear.
    pub(crate) tls: Option<Arc<MemberTls>>,
}

/// One check of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Check {
    /// A check that takes longer has failed.
    pub(crate) timeout: Duration,
    pub(crate) over: Over,
    /// What is asked for by HTTP; `None`: it is enough to be there.
    pub(crate) request: Option<CheckRequest>,
}

/// What a check goes over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Over {
    Tcp,
    Tls,
    Udp,
    Grpc,
}

/// A request whose answer tells how a member is. Its parts may stand in a request as they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CheckRequest {
    pub(crate) method: String,
    pub(crate) path: String,
    /// `None`: the address that is checked.
    pub(crate) host: Option<String>,
    /// What a member that is well answers.
    pub(crate) codes: Codes,
}

/// Two pools are equal if they are one.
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

    /// Whether the member at this address must stay off the nodes and other projects.
    pub(crate) fn is_restricted(&self, address: SocketAddr) -> bool {
        self.source.members.get(&address).is_some_and(|member| member.is_restricted && member.guest.is_none())
    }

    /// If not, its members get no requests.
    pub(crate) fn is_enabled(&self) -> bool {
        self.source.record.as_ref().is_some_and(|record| record.is_enabled)
    }
}

impl Listener {
    /// Whether it stands in for the missing default listener of a shared port. It belongs to no project and serves no name.
    pub(crate) fn is_placeholder(&self) -> bool {
        self.id.is_nil()
    }

    /// Whoever connects from there speaks for somebody else.
    pub(crate) fn is_proxy(&self, address: IpAddr) -> bool {
        self.proxies.iter().any(|cidr| cidr.contains(address))
    }

    /// The same for requests that a policy gives to another pool.
    pub(crate) fn answered_by(&self, pool: &Arc<Pool>) -> Self {
        Self { pool: Some(Arc::clone(pool)), handling: self.handling.without_policies(), ..self.clone() }
    }
}

impl Plan {
    /// A plan without anything, after which private keys are opened by this vault, and listeners of metrics are answered.
    pub(crate) fn opening_by(vault: Arc<Vault>) -> Self {
        Self { vault, exposed: Exports::open(), ..Self::default() }
    }

    /// The plan after this one.
    pub(crate) fn next(&self, wanted: &DesiredState) -> Self {
        let is_on =
            |balancer: Uuid| wanted.balancers.get(&balancer).is_some_and(|balancer| balancer.is_enabled);
        let certificates = self.certificates.next(wanted, &self.vault);
        let tenants = tenants::next(&self.tenants, wanted);
        let tenant = |balancer: Uuid| tenants.get(wanted.project_of(balancer)).cloned().unwrap_or_default();
        let pool = |(id, source): (&Uuid, &Arc<DesiredPool>)| {
            let record = source.record.as_ref().filter(|record| is_on(record.balancer))?;
            let outdated = outdated::members(*id, &wanted.unread);
            Some((*id, self.pool((*id, source), (record, tenant(record.balancer)), outdated, &certificates)))
        };
        let pools: BTreeMap<_, _> = wanted.pools.iter().filter_map(pool).collect();
        let exposed = self.exposed.next(wanted);
        let own = exposed.pools();
        let pools: BTreeMap<_, _> = pools.into_iter().chain(own.iter().filter_map(pool)).collect();
        let served = |(id, record): (&Uuid, &ListenerRecord)| {
            let balancer = wanted.balancers.get(&record.balancer).filter(|balancer| balancer.is_enabled)?;
            let address = balancer.address.unwrap_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED));
            let address = SocketAddr::new(address, record.port);
            record.is_enabled.then(|| {
                let before =
                    self.sites.get(&(address, *id)).or_else(|| self.of(record.protocol).get(&address));
                let known = before.filter(|before| before.id == *id);
                let known_tls = known.and_then(|known| known.tls.as_ref());
                let tls = record
                    .certificates
                    .as_ref()
                    .map(|shown| Tls::next(known_tls, *id, shown, &certificates, &self.vault));
                let handling = Handling::next(known.map(|known| &known.handling), &record.handling, &pools);
                (
                    address,
                    same(
                        before,
                        Listener {
                            tls,
                            handling,
                            tenant: tenant(record.balancer),
                            ..listener(*id, record, &pools)
                        },
                    ),
                )
            })
        };
        let (datagrams, listeners): (Vec<_>, Vec<_>) =
            wanted.listeners.iter().partition(|(_, record)| record.protocol == ListenerProtocol::Udp);
        let (listeners, sites): (Vec<_>, Vec<_>) =
            listeners.into_iter().partition(|(_, record)| record.handling.host_names.is_empty());
        let sites = sites.into_iter().filter_map(served);
        let floating = |balancer: &BalancerRecord| {
            let address = balancer.address.filter(|_address| balancer.is_enabled)?;
            Some((address, wanted.address_pools.floating(address)?))
        };
        let mut plan = Self {
            version: wanted.version,
            sites: sites.map(|(address, listener)| ((address, listener.id), listener)).collect(),
            routers: BTreeMap::new(),
            host_names: Arc::new(HostNames::collect(wanted, &|id| certificates.subject_names(id))),
            listeners: listeners.into_iter().filter_map(served).collect(),
            datagrams: datagrams.into_iter().filter_map(served).collect(),
            addresses: wanted.balancers.values().filter_map(floating).collect(),
            outdated: outdated::listeners(wanted),
            pools,
            certificates,
            vault: Arc::clone(&self.vault),
            exposed,
            tenants,
            source: wanted.clone(),
        };
        plan.add_routers();
        plan
    }

    /// Listeners by where they listen, those of the same transport as this protocol.
    fn of(&self, protocol: ListenerProtocol) -> &BTreeMap<SocketAddr, Arc<Listener>> {
        if protocol == ListenerProtocol::Udp { &self.datagrams } else { &self.listeners }
    }

    /// The ids of all listeners, also of those of which there is only something to say. Some come twice.
    pub(crate) fn served(&self) -> impl Iterator<Item = Uuid> {
        self.all_listeners().map(|listener| listener.id).chain(self.outdated.keys().copied())
    }

    fn all_listeners(&self) -> impl Iterator<Item = &Arc<Listener>> {
        let listeners = self.listeners.values().chain(self.sites.values()).chain(self.datagrams.values());
        listeners.filter(|listener| !listener.is_placeholder())
    }

    /// All listeners of a TCP port.
    pub(crate) fn listeners_at(&self, address: SocketAddr) -> impl Iterator<Item = &Arc<Listener>> {
        let sites = self.sites.range((address, Uuid::nil())..=(address, Uuid::max()));
        let default = self.listeners.get(&address).filter(|listener| !listener.is_placeholder());
        sites.map(|(_, listener)| listener).chain(default)
    }

    /// The pool of before, if it is the same.
    fn pool(
        &self,
        (id, source): (Uuid, &Arc<DesiredPool>),
        (record, tenant): (&PoolRecord, Arc<Tenant>),
        outdated: Vec<Arc<Member<Target>>>,
        certificates: &Certificates,
    ) -> Arc<Pool> {
        let before = self.pools.get(&id);
        let tls = PoolTls::next(before.and_then(|before| before.tls.as_ref()), record, certificates);
        let ids =
            |members: &[Arc<Member<Target>>]| members.iter().map(|member| member.id).collect::<Vec<_>>();
        let is_same = |before: &&Arc<Pool>| {
            before.source == *source
                && before.tenant == tenant
                && before.tls == tls
                && ids(&before.outdated) == ids(&outdated)
        };
        if let Some(same) = before.filter(is_same) {
            return Arc::clone(same);
        }
        let mut blocked = BTreeMap::new();
        let seats = source.members.iter().map(|(address, member)| {
            let target = Target {
                address: *address,
                checked_at: member.checked_at(*address),
                interface: member.guest.map(|guest| guest.interface),
                is_http2: record.speaks_http2(),
                proxy: record.proxy,
                tls: tls.as_ref().map(|tls| Arc::new(MemberTls::new(tls, member, address.ip()))),
            };
            let id = member.id.as_u128();
            let block = tenant.block(member, &target, record.protocol);
            blocked.extend(block.map(|reason| (id, format!("blocked: {reason}"))));
            let known =
                before.and_then(|before| before.members.member(id)).filter(|known| known.target == target);
            Seat {
                member: known.cloned().unwrap_or_else(|| Arc::new(Member::new(id, target))),
                weight: member.weight,
                is_backup: member.is_backup,
                is_enabled: member.is_enabled && record.is_enabled && block.is_none(),
            }
        });
        let members = Arc::new(fiberlb_balance::Pool::new(rules(record), seats));
        let persistence = record.persistence.as_ref().map(|persistence| {
            let ids = source.members.values().map(|member| member.id);
            Persistence::next(before.and_then(|before| before.persistence.as_ref()), persistence, id, ids)
        });
        let check = record.checked_by().map(check);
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

/// The listener of before, if it is the same.
fn same(before: Option<&Arc<Listener>>, listener: Listener) -> Arc<Listener> {
    let before = before.filter(|before| ***before == listener);
    before.cloned().unwrap_or_else(|| Arc::new(listener))
}

fn listener(id: Uuid, record: &ListenerRecord, pools: &BTreeMap<Uuid, Arc<Pool>>) -> Listener {
    Listener {
        id,
        tenant: Arc::default(),
        connections_max: record.connections_max,
        client_data_timeout: Duration::from_millis(record.client_data_timeout_ms),
        member_connect_timeout: Duration::from_millis(record.member_connect_timeout_ms),
        member_data_timeout: Duration::from_millis(record.member_data_timeout_ms),
        // One of metrics has a pool of its own id.
        pool: pools.get(&record.pool.unwrap_or(id)).cloned(),
        tls: None,
        handling: Handling::default(),
        is_tcp: record.protocol == ListenerProtocol::Tcp,
        proxies: record.proxies.clone(),
        kernel_path: record.kernel_path,
    }
}

fn rules(record: &PoolRecord) -> Rules {
    let algorithm = match record.algorithm {
        // Only so all machines give an address to the same member.
        _ if record.persistence == Some(PersistenceRecord::SourceIp) => Algorithm::SourceIp,
        records::Algorithm::RoundRobin => Algorithm::RoundRobin,
        records::Algorithm::LeastConnections => Algorithm::LeastConnections,
        records::Algorithm::SourceIp => Algorithm::SourceIp,
        records::Algorithm::SourceIpPort => Algorithm::SourceIpPort,
        records::Algorithm::TwoRandom => Algorithm::TwoRandom,
    };
    let monitor = record.checked_by().map(|monitor| Monitor {
        interval: Duration::from_millis(monitor.interval_ms),
        rise: monitor.rise,
        fall: monitor.fall,
    });
    let rules = Rules { algorithm, monitor, ..Rules::default() };
    if record.fail_closed { Rules { up_percent_min: 0, ..rules } } else { rules }
}

fn check(monitor: &MonitorRecord) -> Check {
    let over = match &monitor.check {
        CheckRecord::Tcp | CheckRecord::Http { .. } => Over::Tcp,
        CheckRecord::TlsHello | CheckRecord::Https { .. } => Over::Tls,
        CheckRecord::UdpConnect => Over::Udp,
        CheckRecord::Grpc => Over::Grpc,
    };
    let request = match &monitor.check {
        CheckRecord::Http { method, path, codes, host }
        | CheckRecord::Https { method, path, codes, host } => Some(CheckRequest {
            method: method.clone(),
            path: path.clone(),
            host: host.clone(),
            // They were read before they were taken over.
            codes: codes.parse().unwrap_or_default(),
        }),
        CheckRecord::Tcp | CheckRecord::TlsHello | CheckRecord::UdpConnect | CheckRecord::Grpc => None,
    };
    Check { timeout: Duration::from_millis(monitor.timeout_ms), over, request }
}

#[cfg(test)]
pub(crate) mod examples;
#[cfg(test)]
mod tests;
