//! Converts stored records to the protobuf messages used in responses.

mod tls;

use std::net::{IpAddr, SocketAddr};

use fiberlb_proto::v1;
use metadata_store::Version;
use photon_records::Annotations;
use uuid::Uuid;

use crate::{
    editor::{MemberKey, Stored},
    metadata::{
        handling::{HeaderRuleRecord, PassthroughHeaders, PersistenceRecord, RewriteRecord},
        keys::Kind,
        records::{
            Algorithm, BalancerRecord, CheckRecord, KernelPath, ListenerProtocol, ListenerRecord,
            MemberRecord, MonitorRecord, PoolProtocol, PoolRecord,
        },
        sites::SiteRecord,
    },
    proxy_protocol::ProxyVersion,
    quota::QuotaUsage,
    status::Finding,
};

fn site(record: SiteRecord, previous_addresses: &[Option<IpAddr>]) -> v1::Site {
    let address_text =
        |address: &Option<IpAddr>| address.map(|address| address.to_string()).unwrap_or_default();
    v1::Site {
        settings: record.settings.as_ref().map(v1::SiteSettings::from),
        redirect_prefix: record.redirect_prefix().unwrap_or_default().to_owned(),
        previous_addresses: previous_addresses.iter().map(address_text).collect(),
        policies: record.policies.into_iter().map(|policy| policy.name).collect(),
        host_names: record.host_names,
        certificate_id: record.certificate.map(|id| id.to_string()).unwrap_or_default(),
        dns_names: record.dns_names.into_iter().map(|entry| entry.name).collect(),
        access_rules: record.access_rules.into_iter().map(|rule| rule.name).collect(),
    }
}

pub(super) fn balancer(stored: Stored<BalancerRecord>, project_name: String) -> v1::LoadBalancer {
    let Stored { project, id, version, record } = stored;
    let vip_address = record.client_address().map(|address| address.to_string()).unwrap_or_default();
    v1::LoadBalancer {
        id: id.to_string(),
        project_id: project,
        project_name,
        name: record.name,
        description: record.description,
        admin_state_up: record.is_enabled,
        vip_address,
        vip_subnet_id: record.vip.map(|vip| vip.subnet.to_string()).unwrap_or_default(),
        dns_name: record.dns_name,
        site: record.site.map(|stored| site(stored, &record.previous_addresses)),
        warnings: Vec::new(),
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        notes: notes(record.notes),
    }
}

pub(super) fn listener(stored: Stored<ListenerRecord>) -> v1::Listener {
    let Stored { project, id, version, record } = stored;
    let protocol = match record.protocol {
        ListenerProtocol::Http => v1::ListenerProtocol::Http,
        ListenerProtocol::TerminatedHttps => v1::ListenerProtocol::TerminatedHttps,
        ListenerProtocol::Tcp => v1::ListenerProtocol::Tcp,
        ListenerProtocol::Udp => v1::ListenerProtocol::Udp,
        ListenerProtocol::Prometheus => v1::ListenerProtocol::Prometheus,
    };
    let certificates = record.certificates.as_ref();
    let handling = &record.handling;
    let timeout_tunnel_ms = if record.protocol.has_requests() { record.tunnel_timeout_ms() } else { 0 };
    v1::Listener {
        id: id.to_string(),
        project_id: project,
        load_balancer_id: record.balancer.to_string(),
        name: record.name,
        description: record.description,
        admin_state_up: record.is_enabled,
        protocol: protocol.into(),
        protocol_port: record.port.into(),
        default_certificate_id: certificates
            .map(|certificates| certificates.default.to_string())
            .unwrap_or_default(),
        sni_certificate_ids: certificates
            .into_iter()
            .flat_map(|certificates| &certificates.by_host)
            .map(Uuid::to_string)
            .collect(),
        insert_headers: Some(insert_headers(handling.passed)),
        allowed_cidrs: handling.allowed_cidrs.iter().map(ToString::to_string).collect(),
        timeout_tunnel_ms,
        request_body_limit: handling.body_bytes_max,
        compression: handling.compresses,
        timeout_client_pause_ms: handling.client_pause_timeout_ms.unwrap_or_default(),
        access_log: handling.access_log,
        abort_on_close: handling.abort_on_close,
        host_names: handling.host_names.clone(),
        replace_forwarded_headers: handling.replaces_forwarded,
        trusted_proxies: handling.trusted_proxies.iter().map(ToString::to_string).collect(),
        rewrite: rewrite(&handling.rewrite),
        client_request_limit: handling.client_requests_max,
        client_connection_limit: handling.client_connections_max,
        tls: certificates.map(|certificates| tls::listener_tls(certificates.tls.clone())),
        proxy_protocol_from: record.proxies.iter().map(ToString::to_string).collect(),
        kernel_path: kernel_path(record.kernel_path).into(),
        default_pool_id: record.pool.map(|pool| pool.to_string()).unwrap_or_default(),
        connection_limit: record.connections_max,
        timeout_client_data_ms: record.client_data_timeout_ms,
        timeout_member_connect_ms: record.member_connect_timeout_ms,
        timeout_member_data_ms: record.member_data_timeout_ms,
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        notes: notes(record.notes),
    }
}

pub(super) fn rewrite(record: &RewriteRecord) -> Option<v1::Rewrite> {
    let rule =
        |rule: &HeaderRuleRecord| v1::HeaderRule { name: rule.name.clone(), value: rule.value.clone() };
    (*record != RewriteRecord::default()).then(|| v1::Rewrite {
        request_headers: record.request_headers.iter().map(rule).collect(),
        response_headers: record.response_headers.iter().map(rule).collect(),
        strip_path_prefix: Some(record.strip_path_prefix.clone()),
    })
}

fn kernel_path(path: Option<KernelPath>) -> v1::KernelPath {
    match path {
        None => v1::KernelPath::None,
        Some(KernelPath::Nat) => v1::KernelPath::Nat,
        Some(KernelPath::Direct) => v1::KernelPath::Direct,
    }
}

fn insert_headers(passthrough: PassthroughHeaders) -> v1::InsertHeaders {
    v1::InsertHeaders {
        x_forwarded_for: Some(!passthrough.x_forwarded_for),
        x_forwarded_port: Some(!passthrough.x_forwarded_port),
        x_forwarded_proto: Some(!passthrough.x_forwarded_proto),
    }
}

pub(super) fn pool(stored: Stored<PoolRecord>) -> v1::Pool {
    let Stored { project, id, version, record } = stored;
    let protocol = match record.protocol {
        PoolProtocol::Http => v1::PoolProtocol::Http,
        PoolProtocol::H2 => v1::PoolProtocol::H2,
        PoolProtocol::Tcp => v1::PoolProtocol::Tcp,
        PoolProtocol::Udp => v1::PoolProtocol::Udp,
    };
    let proxy_protocol = match record.proxy {
        None => v1::ProxyProtocol::None,
        Some(ProxyVersion::V1) => v1::ProxyProtocol::V1,
        Some(ProxyVersion::V2) => v1::ProxyProtocol::V2,
    };
    let algorithm = match record.algorithm {
        Algorithm::RoundRobin => v1::LbAlgorithm::RoundRobin,
        Algorithm::LeastConnections => v1::LbAlgorithm::LeastConnections,
        Algorithm::SourceIp => v1::LbAlgorithm::SourceIp,
        Algorithm::SourceIpPort => v1::LbAlgorithm::SourceIpPort,
        Algorithm::TwoRandom => v1::LbAlgorithm::TwoRandom,
    };
    v1::Pool {
        id: id.to_string(),
        hosts: record
            .hosts
            .into_iter()
            .map(|host| v1::MemberHost { host: host.name, protocol_port: host.port.into() })
            .collect(),
        fail_open: !record.fail_closed,
        close_on_down: record.close_on_down,
        bucket: record.bucket.unwrap_or_default(),
        groups: record
            .groups
            .into_iter()
            .map(|group| v1::MemberGroup { group: group.name, protocol_port: group.port.into() })
            .collect(),
        project_id: project,
        load_balancer_id: record.balancer.to_string(),
        name: record.name,
        description: record.description,
        admin_state_up: record.is_enabled,
        protocol: protocol.into(),
        lb_algorithm: algorithm.into(),
        health_monitor: record.monitor.map(monitor),
        session_persistence: record.persistence.map(persistence),
        proxy_protocol: proxy_protocol.into(),
        tls: Some(tls::pool_tls(record.tls)),
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        notes: notes(record.notes),
    }
}

fn persistence(record: PersistenceRecord) -> v1::SessionPersistence {
    let (kind, cookie_name) = match record {
        PersistenceRecord::SourceIp => (v1::SessionPersistenceType::SourceIp, String::new()),
        PersistenceRecord::HttpCookie => (v1::SessionPersistenceType::HttpCookie, String::new()),
        PersistenceRecord::AppCookie { cookie } => (v1::SessionPersistenceType::AppCookie, cookie),
    };
    v1::SessionPersistence { r#type: kind.into(), cookie_name }
}

fn monitor(record: MonitorRecord) -> v1::HealthMonitor {
    let kind = match &record.check {
        CheckRecord::Tcp => v1::HealthMonitorType::Tcp,
        CheckRecord::Http { .. } => v1::HealthMonitorType::Http,
        CheckRecord::Https { .. } => v1::HealthMonitorType::Https,
        CheckRecord::TlsHello => v1::HealthMonitorType::TlsHello,
        CheckRecord::UdpConnect => v1::HealthMonitorType::UdpConnect,
        CheckRecord::Grpc => v1::HealthMonitorType::Grpc,
    };
    let common = v1::HealthMonitor {
        r#type: kind.into(),
        delay_ms: record.interval_ms,
        timeout_ms: record.timeout_ms,
        max_retries: record.rise,
        max_retries_down: record.fall,
        notes: notes(record.common.notes),
        admin_state_up: record.common.is_enabled,
        id: record.common.id.to_string(),
        ..v1::HealthMonitor::default()
    };
    match record.check {
        CheckRecord::Http { method, path, codes, host }
        | CheckRecord::Https { method, path, codes, host } => v1::HealthMonitor {
            http_method: method,
            url_path: path,
            expected_codes: codes,
            domain_name: host.unwrap_or_default(),
            ..common
        },
        _ => common,
    }
}

pub(super) fn member(project: &str, slot: &MemberKey, version: Version, record: MemberRecord) -> v1::Member {
    let MemberKey { pool, address } = slot;
    v1::Member {
        id: record.id.to_string(),
        project_id: project.to_owned(),
        pool_id: pool.to_string(),
        address: record.visible_address(*address).to_string(),
        admin_state_up: record.admin_state_up(),
        instance_id: record.instance().map(|instance| instance.id.to_string()).unwrap_or_default(),
        instance_name: record.instance().map(|instance| instance.name.clone()).unwrap_or_default(),
        broken_reason: record.broken_reason().unwrap_or_default(),
        subnet_id: record.guest.map(|guest| guest.subnet).map(String::from).unwrap_or_default(),
        port_id: record.guest.and_then(|guest| guest.port).map(String::from).unwrap_or_default(),
        group_id: record.guest.and_then(|guest| guest.group).map(String::from).unwrap_or_default(),
        drained_by: record.drained_by,
        name: record.name,
        protocol_port: address.port().into(),
        host: record.host.unwrap_or_default(),
        weight: record.weight.into(),
        backup: record.is_backup,
        monitor_address: record.monitor_address.map(|address| address.to_string()).unwrap_or_default(),
        monitor_port: record.monitor_port.unwrap_or_default().into(),
        tls_server_name: record.tls_server_name.unwrap_or_default(),
        version: version.0,
        created_unix_ms: saturating_i64(record.stamp.created_unix_ms),
        updated_unix_ms: saturating_i64(record.stamp.updated_unix_ms),
        updated_by: record.stamp.updated_by,
        notes: notes(record.notes),
    }
}

pub(super) fn notes(notes: Annotations) -> Option<v1::Notes> {
    let Annotations { tags, others, .. } = &notes;
    let tags = v1::Tags { tags: tags.iter().cloned().collect() };
    let note = |(name, value): (&String, &String)| v1::Note { name: name.clone(), value: value.clone() };
    let proto = v1::Notes { tags: Some(tags), others: others.iter().map(note).collect() };
    (!notes.is_empty()).then_some(proto)
}

/// Converts an entry of a pool's member list.
pub(super) fn member_from_entry(
    project: &str,
    pool: Uuid,
    (address, version, record): (SocketAddr, Version, MemberRecord),
) -> v1::Member {
    member(project, &MemberKey { pool, address }, version, record)
}

pub(super) fn findings(findings: Vec<Finding>) -> Vec<v1::Finding> {
    let finding = |Finding { gets_traffic, message, nodes }| v1::Finding {
        gets_traffic,
        message,
        machines: nodes,
        fix: None,
    };
    findings.into_iter().map(finding).collect()
}

pub(super) fn project(id: String, name: String, usage: &QuotaUsage) -> v1::Project {
    let (load_balancers, load_balancers_max) = usage.usage_and_limit(Kind::Balancer);
    let (listeners, listeners_max) = usage.usage_and_limit(Kind::Listener);
    let (pools, pools_max) = usage.usage_and_limit(Kind::Pool);
    let (members, members_max) = usage.usage_and_limit(Kind::Member);
    let (certificates, certificates_max) = usage.usage_and_limit(Kind::Certificate);
    v1::Project {
        id,
        name,
        is_closed: usage.is_closed(),
        load_balancers,
        load_balancers_max,
        listeners,
        listeners_max,
        pools,
        pools_max,
        members,
        members_max,
        certificates,
        certificates_max,
        ..v1::Project::default()
    }
}

pub(super) fn saturating_i64(unix_ms: u64) -> i64 {
    i64::try_from(unix_ms).unwrap_or(i64::MAX)
}
