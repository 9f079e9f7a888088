//! Records for tests.

use photon_records::Annotations;
use uuid::Uuid;

use crate::metadata::instances::{Cause, InstanceRecord};
use crate::metadata::{
    handling::HandlingRecord,
    records::{
        Algorithm, BalancerRecord, ListenerProtocol, ListenerRecord, MemberRecord, PoolProtocol, PoolRecord,
        Stamp,
    },
    tls::MemberTlsRecord,
};

pub(crate) fn balancer() -> BalancerRecord {
    BalancerRecord {
        dns_name: String::new(),
        is_dns_name_restricted: false,
        replacing_dns_names: std::collections::BTreeSet::new(),
        site: None,
        previous_addresses: Vec::new(),
        vip: None,
        name: "web".to_owned(),
        description: String::new(),
        is_enabled: true,
        address: None,
        stamp: Stamp::default(),
        notes: Annotations::default(),
    }
}

pub(crate) fn listener(balancer: Uuid, port: u16, pool: Option<Uuid>) -> ListenerRecord {
    ListenerRecord {
        balancer,
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        protocol: ListenerProtocol::Http,
        port,
        pool,
        connections_max: 0,
        client_data_timeout_ms: 50_000,
        member_connect_timeout_ms: 5_000,
        member_data_timeout_ms: 50_000,
        certificates: None,
        handling: HandlingRecord::default(),
        proxies: Vec::new(),
        kernel_path: None,
        stamp: Stamp::default(),
        notes: Annotations::default(),
    }
}

pub(crate) fn pool(balancer: Uuid) -> PoolRecord {
    PoolRecord {
        groups: Vec::new(),
        balancer,
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        protocol: PoolProtocol::Http,
        algorithm: Algorithm::RoundRobin,
        monitor: None,
        persistence: None,
        proxy: None,
        tls: MemberTlsRecord::default(),
        stamp: Stamp::default(),
        notes: Annotations::default(),
        hosts: Vec::new(),
        fail_closed: false,
        close_on_down: false,
        bucket: None,
    }
}

pub(crate) fn member() -> MemberRecord {
    MemberRecord {
        guest: None,
        origin: None,
        is_restricted: false,
        drained_by: String::new(),
        id: Uuid::now_v7(),
        name: String::new(),
        weight: 1,
        is_backup: false,
        is_enabled: true,
        monitor_address: None,
        monitor_port: None,
        tls_server_name: None,
        stamp: Stamp::default(),
        notes: Annotations::default(),
        host: None,
    }
}

/// The member `instance:web:80` after the deletion of its instance, with the address in its key.
pub(crate) fn broken_member() -> (std::net::SocketAddr, MemberRecord) {
    let instance = InstanceRecord { id: Uuid::from_u128(7), name: "web".to_owned(), breakage: None };
    (instance.placeholder(80), member().broken(instance, Cause::Deleted))
}
