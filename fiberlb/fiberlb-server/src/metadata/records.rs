//! Stored record types. Their field names must stay readable forever.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use metadata_store::{Entity, Version};
pub(crate) use photon_records::Stamp;
use photon_records::{Annotations, Machine};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use super::protocols::{KernelPath, ListenerProtocol, PoolProtocol};
use super::{
    acme::AcmeRecord,
    handling::{HandlingRecord, PersistenceRecord, is_default},
    instances::Origin,
    networks::{GroupRecord, GuestRecord, HostRecord, VipRecord},
    sites::SiteRecord,
    tls::{ClientTlsRecord, MemberTlsRecord, Purpose},
};
use crate::{cidr::Cidr, interfaces::Interfaces, proxy_protocol::ProxyVersion};

const TUNNEL_TIMEOUT_MS: u64 = 3_600_000;

/// A load balancer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BalancerRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) is_enabled: bool,
    /// The address to listen on. `None` means all addresses of every node.
    pub(crate) address: Option<IpAddr>,
    /// The addresses that it has left, and still serves. `None` stands for all addresses.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) previous_addresses: Vec<Option<IpAddr>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) vip: Option<VipRecord>,
    /// Its name in FlashDNS.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) dns_name: String,
    /// A member gave `dns_name`, so it is published only in a zone of the project.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_dns_name_restricted: bool,
    /// The DNS names that replace the records which they find.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) replacing_dns_names: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) site: Option<SiteRecord>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

impl BalancerRecord {
    /// The names that resolve to it in FlashDNS, each with whether it must be in a zone of the project.
    pub(crate) fn dns_names(&self) -> impl Iterator<Item = (&str, bool)> {
        let own =
            Some((self.dns_name.as_str(), self.is_dns_name_restricted)).filter(|(name, _)| !name.is_empty());
        let of_site = self.site.iter().flat_map(|site| &site.dns_names);
        own.into_iter().chain(of_site.map(|entry| (entry.name.as_str(), entry.is_restricted)))
    }

    /// The specific addresses at which nodes listen for it, including previous ones.
    pub(crate) fn bound_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.address.into_iter().chain(self.previous_addresses.iter().flatten().copied())
    }

    /// The address that clients connect to.
    pub(crate) fn client_address(&self) -> Option<IpAddr> {
        self.vip.map(|vip| vip.address).or(self.address)
    }
}

impl Entity for BalancerRecord {
    const KIND: &'static str = "LoadBalancer";
    const SCHEMA: u32 = 1;
}

/// A listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListenerRecord {
    pub(crate) balancer: Uuid,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) is_enabled: bool,
    pub(crate) protocol: ListenerProtocol,
    pub(crate) port: u16,
    /// The default pool.
    pub(crate) pool: Option<Uuid>,
    /// The connection limit on each node. 0 means unlimited.
    pub(crate) connections_max: u32,
    pub(crate) client_data_timeout_ms: u64,
    pub(crate) member_connect_timeout_ms: u64,
    pub(crate) member_data_timeout_ms: u64,
    /// The certificates and TLS settings. Set only for terminated HTTPS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) certificates: Option<ListenerTlsRecord>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) handling: HandlingRecord,
    /// The networks of upstream proxies that send a PROXY protocol header.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) proxies: Vec<Cidr>,
    /// `None` if the kernel data path is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kernel_path: Option<KernelPath>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

impl ListenerRecord {
    /// Returns the default pool and all pools that policies and access rules use.
    pub(crate) fn pools(&self) -> BTreeSet<Uuid> {
        self.pool.into_iter().chain(self.handling.pools()).collect()
    }

    /// How long a WebSocket or an event stream may be silent.
    pub(crate) fn tunnel_timeout_ms(&self) -> u64 {
        self.handling.tunnel_timeout_ms.unwrap_or_else(|| self.member_data_timeout_ms.max(TUNNEL_TIMEOUT_MS))
    }
}

/// A listener's server certificates and TLS settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListenerTlsRecord {
    /// The certificate for clients that send no SNI name, or one that no other certificate covers.
    pub(crate) default: Uuid,
    /// The certificates that are selected by SNI.
    pub(crate) by_host: Vec<Uuid>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) tls: ClientTlsRecord,
}

impl ListenerTlsRecord {
    /// Returns all server certificates, starting with the default one.
    pub(crate) fn all(&self) -> impl Iterator<Item = Uuid> {
        [self.default].into_iter().chain(self.by_host.iter().copied())
    }
}

impl Entity for ListenerRecord {
    const KIND: &'static str = "Listener";
    const SCHEMA: u32 = 1;
}

/// A pool. Its members are separate records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PoolRecord {
    pub(crate) balancer: Uuid,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) is_enabled: bool,
    pub(crate) protocol: PoolProtocol,
    pub(crate) algorithm: Algorithm,
    pub(crate) monitor: Option<MonitorRecord>,
    /// `None` if session persistence is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) persistence: Option<PersistenceRecord>,
    /// The PROXY protocol version sent to members, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) proxy: Option<ProxyVersion>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) tls: MemberTlsRecord,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) groups: Vec<GroupRecord>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) hosts: Vec<HostRecord>,
    /// Members that are down get no traffic, even if none is up.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) fail_closed: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) close_on_down: bool,
    /// The bucket that serves the pool's requests instead of its members.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) bucket: Option<String>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

/// The load balancing algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Algorithm {
    RoundRobin,
    LeastConnections,
    SourceIp,
    SourceIpPort,
    TwoRandom,
}

/// A pool's health monitor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MonitorRecord {
    pub(crate) interval_ms: u64,
    pub(crate) timeout_ms: u64,
    /// The number of consecutive successes that mark a member as up.
    pub(crate) rise: u32,
    /// The number of consecutive failures that mark a member as down.
    pub(crate) fall: u32,
    pub(crate) check: CheckRecord,
    #[serde(flatten)]
    pub(crate) common: MonitorCommon,
}

/// The fields that a monitor has in common with other resources. They are flattened into its record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MonitorCommon {
    pub(crate) id: Uuid,
    /// If false, members are not checked.
    pub(crate) is_enabled: bool,
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

impl Default for MonitorCommon {
    fn default() -> Self {
        Self { id: Uuid::nil(), is_enabled: true, notes: Annotations::default() }
    }
}

impl PoolRecord {
    /// Returns the pool's health monitor, if it is enabled.
    pub(crate) fn enabled_monitor(&self) -> Option<&MonitorRecord> {
        self.monitor.as_ref().filter(|monitor| monitor.common.is_enabled)
    }
}

/// The type of a health check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CheckRecord {
    /// Opens a TCP connection.
    Tcp,
    /// Sends an HTTP request.
    Http {
        method: String,
        path: String,
        /// The expected statuses, in the syntax of [`Codes`](crate::codes::Codes).
        codes: String,
        /// The Host header. `None` means the member's host name or address.
        host: Option<String>,
    },
    /// Sends an HTTP request over TLS.
    Https { method: String, path: String, codes: String, host: Option<String> },
    /// Performs a TLS handshake.
    TlsHello,
    /// Sends a datagram, and passes unless the port is reported as closed.
    UdpConnect,
    /// Calls the standard gRPC health service.
    Grpc,
}

impl CheckRecord {
    /// Converts an HTTP check to HTTPS. Other checks are unchanged.
    pub(crate) fn into_https(self) -> Self {
        match self {
            Self::Http { method, path, codes, host } => Self::Https { method, path, codes, host },
            other => other,
        }
    }
}

impl Entity for PoolRecord {
    const KIND: &'static str = "Pool";
    const SCHEMA: u32 = 1;
}

/// A member. Its pool and its address are in its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberRecord {
    pub(crate) id: Uuid,
    pub(crate) name: String,
    pub(crate) weight: u16,
    pub(crate) is_backup: bool,
    pub(crate) is_enabled: bool,
    /// Overrides the address used for health checks.
    pub(crate) monitor_address: Option<IpAddr>,
    /// Overrides the port used for health checks.
    pub(crate) monitor_port: Option<u16>,
    /// The TLS server name. `None` means the pool's setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tls_server_name: Option<String>,
    /// The member's placement in PrismNET. If `None`, it is reached through the node's own routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) guest: Option<GuestRecord>,
    /// `None` for a member without a port, one of a group, and one that an earlier release added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) origin: Option<Origin>,
    /// The host name that resolved to it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) host: Option<String>,
    /// True if a non-operator added the member. It is then excluded while another project holds its address.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_restricted: bool,
    /// The project file whose deployment has drained the member, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) drained_by: String,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub(crate) notes: Annotations,
}

impl MemberRecord {
    /// Whether a deployment keeps requests from the member. It never does from a pool's last usable members.
    pub(crate) fn is_held_back<'a>(&self, mut pool: impl Iterator<Item = &'a Self>) -> bool {
        !self.drained_by.is_empty()
            && pool.any(|other| other.is_enabled && other.weight > 0 && other.drained_by.is_empty())
    }

    /// Returns the health check address of the member at `address`.
    pub(crate) fn check_address(&self, address: SocketAddr) -> SocketAddr {
        let ip = self.monitor_address.unwrap_or_else(|| address.ip());
        SocketAddr::new(ip, self.monitor_port.unwrap_or_else(|| address.port()))
    }
}

impl Entity for MemberRecord {
    const KIND: &'static str = "Member";
    const SCHEMA: u32 = 1;
}

/// A certificate with its private key, or only one of the two, which a listener cannot serve. A record
/// without a key may hold CA certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CertificateRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    /// The leaf certificate and its intermediates, in PEM.
    pub(crate) chain: String,
    /// Sealed by [`Vault`](crate::certificates::Vault).
    pub(crate) sealed_key: String,
    pub(crate) stamp: Stamp,
    /// The secrets from which the certificate was assembled, by role.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) parts: BTreeMap<String, Uuid>,
    /// Certificate revocation lists in PEM, stored instead of certificates.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) crl: String,
    /// The ACME state, or `None` for an uploaded certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) acme: Option<AcmeRecord>,
}

impl CertificateRecord {
    /// True if the record has the content that `purpose` requires.
    pub(crate) fn is_usable_for(&self, purpose: Purpose) -> bool {
        match purpose {
            Purpose::Identity => !self.chain.is_empty() && !self.sealed_key.is_empty(),
            Purpose::Ca => !self.chain.is_empty(),
            Purpose::Crl => !self.crl.is_empty(),
        }
    }
}

impl Entity for CertificateRecord {
    const KIND: &'static str = "Certificate";
    const SCHEMA: u32 = 1;
}

/// The allocation of a port to a listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PortRecord {
    pub(crate) project: String,
    pub(crate) listener: Uuid,
}

impl Entity for PortRecord {
    const KIND: &'static str = "Port";
    const SCHEMA: u32 = 1;
}

/// A node's status report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeRecord {
    /// The node's name in ChainFire.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) node: String,
    /// The version of the last change that the node has applied.
    pub(crate) version: Version,
    pub(crate) reported_unix_ms: u64,
    /// Reports on listeners that the node does not serve normally.
    pub(crate) listeners: Vec<StatusMessage>,
    /// Reports on members that are not fully healthy.
    pub(crate) members: Vec<StatusMessage>,
    /// True if the report is incomplete because it did not fit in a record.
    pub(crate) is_partial: bool,
    /// The node has bound a port, and PrismNET has yet to say whether that port is forwarded.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) awaits_forwards: bool,
    /// The pool addresses that the node holds.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// The node's own addresses, and the one at which clients usually reach it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) node_addresses: BTreeSet<IpAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) public_address: Option<IpAddr>,
    /// URL of its control API; empty for earlier releases.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) api_url: String,
    #[serde(default, skip_serializing_if = "Interfaces::is_empty")]
    pub(crate) interfaces: Interfaces,
    /// The interfaces of address pools that the node cannot open.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) failed_interfaces: BTreeSet<String>,
    /// The BGP sessions, by router address.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) routers: BTreeMap<IpAddr, super::addresses::RouterRecord>,
}

/// A status message that applies to several listeners or members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StatusMessage {
    /// Whether they still receive new traffic.
    pub(crate) gets_traffic: bool,
    /// True for a failure, false for any other condition.
    #[serde(default)]
    pub(crate) is_down: bool,
    /// True if the node cannot bind the listener's port or address until an operator changes the node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_barred: bool,
    /// The text shown to users.
    pub(crate) message: String,
    pub(crate) ids: BTreeSet<Uuid>,
}

impl Entity for NodeRecord {
    const KIND: &'static str = "Machine";
    const SCHEMA: u32 = 1;
}

impl Machine for NodeRecord {
    fn node(&self) -> &str {
        &self.node
    }

    fn version(&self) -> Version {
        self.version
    }

    fn newer(node: String, version: Version) -> Self {
        Self { node, version, is_partial: true, ..Self::default() }
    }

    fn stamped(self, reported_unix_ms: u64) -> Self {
        Self { reported_unix_ms, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Changing these expectations would make existing records unreadable.
    #[test]
    fn stored_format_is_stable() {
        let to_text = |value: bytes::Bytes| String::from_utf8(value.to_vec()).unwrap();
        let stamp = Stamp { created_unix_ms: 1, updated_unix_ms: 2, updated_by: "ada".to_owned() };
        let pool = PoolRecord {
            groups: Vec::new(),
            balancer: Uuid::nil(),
            name: "web".to_owned(),
            description: String::new(),
            is_enabled: true,
            protocol: PoolProtocol::Http,
            algorithm: Algorithm::SourceIpPort,
            monitor: Some(MonitorRecord {
                interval_ms: 5_000,
                timeout_ms: 2_000,
                rise: 2,
                fall: 3,
                check: CheckRecord::Tcp,
                common: MonitorCommon::default(),
            }),
            persistence: None,
            proxy: None,
            tls: MemberTlsRecord::default(),
            stamp: stamp.clone(),
            notes: Annotations::default(),
            hosts: Vec::new(),
            fail_closed: false,
            close_on_down: false,
            bucket: None,
        };
        let value = metadata_store::encode(&pool).unwrap();
        assert_eq!(metadata_store::decode::<PoolRecord>("/x", &value).unwrap(), pool);
        assert_eq!(
            to_text(value),
            r#"{"kind":"Pool","schema":1,"record":{"balancer":"00000000-0000-0000-0000-000000000000","name":"web","description":"","is_enabled":true,"protocol":"http","algorithm":"source_ip_port","monitor":{"interval_ms":5000,"timeout_ms":2000,"rise":2,"fall":3,"check":"tcp","id":"00000000-0000-0000-0000-000000000000","is_enabled":true},"stamp":{"created_unix_ms":1,"updated_unix_ms":2,"updated_by":"ada"}}}"#
        );
        let balancer = BalancerRecord {
            replacing_dns_names: BTreeSet::new(),
            dns_name: String::new(),
            is_dns_name_restricted: false,
            site: None,
            previous_addresses: Vec::new(),
            vip: None,
            name: "web".to_owned(),
            description: String::new(),
            is_enabled: true,
            address: Some("10.0.0.9".parse().unwrap()),
            stamp,
            notes: Annotations::default(),
        };
        assert_eq!(
            to_text(metadata_store::encode(&balancer).unwrap()),
            r#"{"kind":"LoadBalancer","schema":1,"record":{"name":"web","description":"","is_enabled":true,"address":"10.0.0.9","stamp":{"created_unix_ms":1,"updated_unix_ms":2,"updated_by":"ada"}}}"#
        );
    }
}
