//! Stored record types. Their field names must stay readable forever.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use metadata_store::{Entity, Version};
use photon_records::Machine;
pub(crate) use photon_records::Stamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub(crate) use super::protocols::{KernelPath, ListenerProtocol, PoolProtocol};
use super::{
    acme::AcmeRecord,
    handling::{HandlingRecord, PersistenceRecord, PolicyRecord, is_usual},
    networks::{GroupRecord, GuestRecord, HostRecord, VipRecord},
    notes::Notes,
    tls::{ClientTlsRecord, MemberTlsRecord, Purpose},
};
use crate::{cidr::Cidr, proxy_protocol::ProxyVersion};

/// A load balancer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BalancerRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) is_enabled: bool,
    /// `None`: all addresses of every machine.
    pub(crate) address: Option<IpAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) vip: Option<VipRecord>,
    /// Its name in FlashDNS.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) dns_name: String,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub(crate) notes: Notes,
}

impl BalancerRecord {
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
    /// Who answers.
    pub(crate) pool: Option<Uuid>,
    /// On each machine; 0: any number.
    pub(crate) connections_max: u32,
    pub(crate) client_data_timeout_ms: u64,
    pub(crate) member_connect_timeout_ms: u64,
    pub(crate) member_data_timeout_ms: u64,
    /// What clients are shown; there if they speak HTTPS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) certificates: Option<ShownRecord>,
    #[serde(default, skip_serializing_if = "is_usual")]
    pub(crate) handling: HandlingRecord,
    /// Where proxies are that name their clients by the PROXY protocol.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) proxies: Vec<Cidr>,
    /// `None`: the kernel balances no packets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kernel_path: Option<KernelPath>,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub(crate) notes: Notes,
}

impl ListenerRecord {
    /// All pools that answer: the default one, and those that policies choose.
    pub(crate) fn pools(&self) -> BTreeSet<Uuid> {
        self.pool.into_iter().chain(self.handling.policies.iter().flat_map(PolicyRecord::pools)).collect()
    }
}

/// The certificates of a listener, and what is spoken over TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShownRecord {
    /// For clients that ask for no host, or for one that none of the others is for.
    pub(crate) default: Uuid,
    pub(crate) by_host: Vec<Uuid>,
    #[serde(default, skip_serializing_if = "is_usual")]
    pub(crate) tls: ClientTlsRecord,
}

impl ShownRecord {
    /// All of them, the default one first.
    pub(crate) fn all(&self) -> impl Iterator<Item = Uuid> {
        [self.default].into_iter().chain(self.by_host.iter().copied())
    }
}

impl Entity for ListenerRecord {
    const KIND: &'static str = "Listener";
    const SCHEMA: u32 = 1;
}

/// A pool. Its members are records of their own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PoolRecord {
    pub(crate) balancer: Uuid,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) is_enabled: bool,
    pub(crate) protocol: PoolProtocol,
    pub(crate) algorithm: Algorithm,
    pub(crate) monitor: Option<MonitorRecord>,
    /// `None`: clients are bound to nobody.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) persistence: Option<PersistenceRecord>,
    /// How members are told who the client is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) proxy: Option<ProxyVersion>,
    #[serde(default, skip_serializing_if = "is_usual")]
    pub(crate) tls: MemberTlsRecord,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) groups: Vec<GroupRecord>,
    #[serde(default, skip_serializing_if = "is_usual")]
    pub(crate) hosts: Vec<HostRecord>,
    /// Members that are down get no traffic, even if none is up.
    #[serde(default, skip_serializing_if = "is_usual")]
    pub(crate) fail_closed: bool,
    #[serde(default, skip_serializing_if = "is_usual")]
    pub(crate) close_on_down: bool,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub(crate) notes: Notes,
}

/// Who gets the next request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Algorithm {
    RoundRobin,
    LeastConnections,
    SourceIp,
    SourceIpPort,
    TwoRandom,
}

/// How members are checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MonitorRecord {
    pub(crate) interval_ms: u64,
    pub(crate) timeout_ms: u64,
    /// Checks in a row that succeed until a member is up again.
    pub(crate) rise: u32,
    /// Checks in a row that fail until a member is down.
    pub(crate) fall: u32,
    pub(crate) check: CheckRecord,
    #[serde(flatten)]
    pub(crate) about: MonitorAbout,
}

/// What a monitor has as all other things have it. In the record, it stands beside the rest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MonitorAbout {
    pub(crate) id: Uuid,
    /// If not, members are not checked.
    pub(crate) is_enabled: bool,
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub(crate) notes: Notes,
}

impl Default for MonitorAbout {
    fn default() -> Self {
        Self { id: Uuid::nil(), is_enabled: true, notes: Notes::default() }
    }
}

impl PoolRecord {
    /// How members are checked, if they are.
    pub(crate) fn checked_by(&self) -> Option<&MonitorRecord> {
        self.monitor.as_ref().filter(|monitor| monitor.about.is_enabled)
    }
}

/// What a check is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CheckRecord {
    /// A connection.
    Tcp,
    /// A request.
    Http {
        method: String,
        path: String,
        /// The statuses that are expected, as [`Codes`](crate::codes::Codes) reads them.
        codes: String,
        /// `None`: the member's address.
        host: Option<String>,
    },
    /// The same over TLS.
    Https { method: String, path: String, codes: String, host: Option<String> },
    /// A handshake.
    TlsHello,
    /// A datagram that is not refused.
    UdpConnect,
    /// gRPC's own health service.
    Grpc,
}

impl CheckRecord {
    /// A request over TLS in place of one in the clear.
    pub(crate) fn secured(self) -> Self {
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
    /// Where it is checked, if not at its own address.
    pub(crate) monitor_address: Option<IpAddr>,
    /// As above, of its port.
    pub(crate) monitor_port: Option<u16>,
    /// The host that it is asked for by TLS; `None`: that of its pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tls_server_name: Option<String>,
    /// `None`: it is reached by the node's own routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) guest: Option<GuestRecord>,
    /// The host name that resolved to it.
    #[serde(default, skip_serializing_if = "is_usual")]
    pub(crate) host: Option<String>,
    /// No operator has added it, so it is left out while another project has its address.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_restricted: bool,
    pub(crate) stamp: Stamp,
    #[serde(default, skip_serializing_if = "Notes::is_empty")]
    pub(crate) notes: Notes,
}

impl MemberRecord {
    /// Where the member at this address is checked.
    pub(crate) fn checked_at(&self, address: SocketAddr) -> SocketAddr {
        let ip = self.monitor_address.unwrap_or_else(|| address.ip());
        SocketAddr::new(ip, self.monitor_port.unwrap_or_else(|| address.port()))
    }
}

impl Entity for MemberRecord {
    const KIND: &'static str = "Member";
    const SCHEMA: u32 = 1;
}

/// A certificate with its private key, or one of the two, which no listener can show. Without a key, it may be those of CAs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CertificateRecord {
    pub(crate) name: String,
    pub(crate) description: String,
    /// PEM: the certificate, and those that lead to its root.
    pub(crate) chain: String,
    /// Sealed by [`Vault`](crate::certificates::Vault).
    pub(crate) sealed_key: String,
    pub(crate) stamp: Stamp,
    /// The records of which it was put together, by what each was for.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) parts: BTreeMap<String, Uuid>,
    /// PEM: in place of certificates, lists of those that are revoked.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) crl: String,
    /// `None`: people bring it, and no CA is asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) acme: Option<AcmeRecord>,
}

impl CertificateRecord {
    /// Whether it will do for what it is needed for.
    pub(crate) fn is_for(&self, purpose: Purpose) -> bool {
        match purpose {
            Purpose::Proof => !self.chain.is_empty() && !self.sealed_key.is_empty(),
            Purpose::Ca => !self.chain.is_empty(),
            Purpose::Crl => !self.crl.is_empty(),
        }
    }
}

impl Entity for CertificateRecord {
    const KIND: &'static str = "Certificate";
    const SCHEMA: u32 = 1;
}

/// Something cannot be without something else. Its key says it all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UseRecord {}

impl Entity for UseRecord {
    const KIND: &'static str = "Use";
    const SCHEMA: u32 = 1;
}

/// Whose a port is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PortRecord {
    pub(crate) project: String,
    pub(crate) listener: Uuid,
}

impl Entity for PortRecord {
    const KIND: &'static str = "Port";
    const SCHEMA: u32 = 1;
}

/// What a machine makes of the records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MachineRecord {
    /// What ChainFire calls the machine.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) node: String,
    /// The last change that it works by.
    pub(crate) version: Version,
    pub(crate) reported_unix_ms: u64,
    /// Of listeners that are not served there.
    pub(crate) listeners: Vec<Remark>,
    /// Of members with which all is not well.
    pub(crate) members: Vec<Remark>,
    /// There is more to say than a record can hold.
    pub(crate) is_partial: bool,
    /// Those of address pools that the machine has.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// The node's own addresses, and the one at which clients usually reach it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) node_addresses: BTreeSet<IpAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) public_address: Option<IpAddr>,
    /// URL of its control API; empty for earlier releases.
    #[serde(default, skip_serializing_if = "is_usual")]
    pub(crate) api_url: String,
    /// By their addresses.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) routers: BTreeMap<IpAddr, super::addresses::RouterRecord>,
}

/// The same that is to be said of several listeners or members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Remark {
    /// New requests are taken or sent there all the same.
    pub(crate) gets_traffic: bool,
    /// It fails; otherwise something else is to be said of it.
    #[serde(default)]
    pub(crate) is_down: bool,
    /// The machine cannot have the listener's port or address until somebody changes the machine.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_barred: bool,
    /// For people.
    pub(crate) message: String,
    pub(crate) ids: BTreeSet<Uuid>,
}

impl Entity for MachineRecord {
    const KIND: &'static str = "Machine";
    const SCHEMA: u32 = 1;
}

impl Machine for MachineRecord {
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

    /// Who changes what is expected here makes records unreadable that were written before.
    #[test]
    fn records_are_written_as_they_were_at_first() {
        let written = |value: bytes::Bytes| String::from_utf8(value.to_vec()).unwrap();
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
                about: MonitorAbout::default(),
            }),
            persistence: None,
            proxy: None,
            tls: MemberTlsRecord::default(),
            stamp: stamp.clone(),
            notes: Notes::default(),
            hosts: Vec::new(),
            fail_closed: false,
            close_on_down: false,
        };
        let value = metadata_store::encode(&pool).unwrap();
        assert_eq!(metadata_store::decode::<PoolRecord>("/x", &value).unwrap(), pool);
        assert_eq!(
            written(value),
            r#"{"kind":"Pool","schema":1,"record":{"balancer":"00000000-0000-0000-0000-000000000000","name":"web","description":"","is_enabled":true,"protocol":"http","algorithm":"source_ip_port","monitor":{"interval_ms":5000,"timeout_ms":2000,"rise":2,"fall":3,"check":"tcp","id":"00000000-0000-0000-0000-000000000000","is_enabled":true},"stamp":{"created_unix_ms":1,"updated_unix_ms":2,"updated_by":"ada"}}}"#
        );
        let balancer = BalancerRecord {
            dns_name: String::new(),
            vip: None,
            name: "web".to_owned(),
            description: String::new(),
            is_enabled: true,
            address: Some("10.0.0.9".parse().unwrap()),
            stamp,
            notes: Notes::default(),
        };
        assert_eq!(
            written(metadata_store::encode(&balancer).unwrap()),
            r#"{"kind":"LoadBalancer","schema":1,"record":{"name":"web","description":"","is_enabled":true,"address":"10.0.0.9","stamp":{"created_unix_ms":1,"updated_unix_ms":2,"updated_by":"ada"}}}"#
        );
    }
}
