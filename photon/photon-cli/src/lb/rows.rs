//! Table rows and JSON output, with the API's field names.

use fiberlb_proto::v1::{
    Finding, HealthMonitor, InsertHeaders, Listener, LoadBalancer, Member, MemberGroup, MemberHost, Pool,
    SessionPersistence, SiteSettings,
};
use photon_runtime::output::Row;
use serde::Serialize;

use super::{
    change::state,
    client_options, name_or_id,
    rewrite::RewriteRow,
    tls::{ListenerTlsRow, PoolTlsRow},
};
use crate::{convention::json, selection::list::ProjectRow};

/// Formats a number, or returns `zero_label` if it is 0.
fn number_or(number: u32, zero_label: &str) -> String {
    if number == 0 { zero_label.to_owned() } else { number.to_string() }
}

#[derive(Debug, Serialize)]
pub(super) struct BalancerRow {
    pub(super) id: String,
    project_id: String,
    project_name: String,
    name: String,
    description: String,
    pub(super) admin_state_up: bool,
    pub(super) vip_address: String,
    vip_subnet_id: String,
    dns_name: String,
    site: Option<SiteFields>,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

#[derive(Debug, Serialize)]
struct SiteFields {
    host_names: Vec<String>,
    certificate_id: String,
    dns_names: Vec<String>,
    access_rules: Vec<String>,
    settings: Option<SiteSettingsRow>,
    policies: Vec<String>,
    redirect_prefix: String,
    previous_addresses: Vec<String>,
}

#[derive(Debug, Serialize)]
struct SiteSettingsRow {
    replace_forwarded_headers: Option<bool>,
    trusted_proxies: Vec<String>,
    access_log: Option<bool>,
    compression: Option<bool>,
    timeout_client_data_ms: Option<u64>,
    timeout_client_pause_ms: Option<u64>,
    timeout_member_connect_ms: Option<u64>,
    timeout_member_data_ms: Option<u64>,
    timeout_tunnel_ms: Option<u64>,
    request_body_limit: Option<u64>,
}

impl From<SiteSettings> for SiteSettingsRow {
    fn from(settings: SiteSettings) -> Self {
        Self {
            replace_forwarded_headers: settings.replace_forwarded_headers,
            trusted_proxies: settings.trusted_proxies.unwrap_or_default().cidrs,
            access_log: settings.access_log,
            compression: settings.compression,
            timeout_client_data_ms: settings.timeout_client_data_ms,
            timeout_client_pause_ms: settings.timeout_client_pause_ms,
            timeout_member_connect_ms: settings.timeout_member_connect_ms,
            timeout_member_data_ms: settings.timeout_member_data_ms,
            timeout_tunnel_ms: settings.timeout_tunnel_ms,
            request_body_limit: settings.request_body_limit,
        }
    }
}

impl BalancerRow {
    /// The URL to which a site redirects all requests.
    pub(super) fn redirect(&self) -> Option<&str> {
        self.site.as_ref().map(|site| site.redirect_prefix.as_str()).filter(|prefix| !prefix.is_empty())
    }
}

impl From<LoadBalancer> for BalancerRow {
    fn from(balancer: LoadBalancer) -> Self {
        Self {
            id: balancer.id,
            project_id: balancer.project_id,
            project_name: balancer.project_name,
            name: balancer.name,
            description: balancer.description,
            admin_state_up: balancer.admin_state_up,
            vip_address: balancer.vip_address,
            vip_subnet_id: balancer.vip_subnet_id,
            dns_name: balancer.dns_name,
            site: balancer.site.map(|site| SiteFields {
                host_names: site.host_names,
                certificate_id: site.certificate_id,
                dns_names: site.dns_names,
                access_rules: site.access_rules,
                settings: site.settings.map(SiteSettingsRow::from),
                policies: site.policies,
                redirect_prefix: site.redirect_prefix,
                previous_addresses: site.previous_addresses,
            }),
            version: balancer.version,
            created_unix_ms: balancer.created_unix_ms,
            updated_unix_ms: balancer.updated_unix_ms,
            updated_by: balancer.updated_by,
        }
    }
}

impl Row for BalancerRow {
    const COLUMNS: &'static [&'static str] = &["LOAD BALANCER", "PROJECT", "ADDRESS", "STATE", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        let address = if self.vip_address.is_empty() { "all" } else { &self.vip_address };
        vec![
            name_or_id(&self.name, &self.id),
            name_or_id(&self.project_name, &self.project_id),
            if self.dns_name.is_empty() {
                address.to_owned()
            } else {
                format!("{address} ({})", self.dns_name)
            },
            state(self.admin_state_up),
            self.description.clone(),
        ]
    }
}

#[derive(Debug, Serialize)]
pub(super) struct ListenerRow {
    pub(super) id: String,
    project_id: String,
    load_balancer_id: String,
    name: String,
    description: String,
    pub(super) admin_state_up: bool,
    protocol: &'static str,
    pub(super) protocol_port: u32,
    pub(super) default_pool_id: String,
    /// The pool's display name, for the table only.
    #[serde(skip)]
    pub(super) pool: String,
    default_certificate_id: String,
    sni_certificate_ids: Vec<String>,
    proxy_protocol_from: Vec<String>,
    tls: Option<ListenerTlsRow>,
    kernel_path: &'static str,
    connection_limit: u32,
    timeout_client_data_ms: u64,
    timeout_client_pause_ms: u64,
    compression: bool,
    timeout_member_connect_ms: u64,
    timeout_member_data_ms: u64,
    timeout_tunnel_ms: u64,
    request_body_limit: u64,
    insert_headers: HeadersRow,
    allowed_cidrs: Vec<String>,
    client_request_limit: u32,
    client_connection_limit: u32,
    access_log: bool,
    abort_on_close: bool,
    host_names: Vec<String>,
    replace_forwarded_headers: bool,
    trusted_proxies: Vec<String>,
    rewrite: Option<RewriteRow>,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

impl From<Listener> for ListenerRow {
    fn from(listener: Listener) -> Self {
        Self {
            protocol: listener.protocol().as_str_name().trim_start_matches("LISTENER_PROTOCOL_"),
            kernel_path: listener.kernel_path().as_str_name().trim_start_matches("KERNEL_PATH_"),
            id: listener.id,
            project_id: listener.project_id,
            load_balancer_id: listener.load_balancer_id,
            name: listener.name,
            description: listener.description,
            admin_state_up: listener.admin_state_up,
            protocol_port: listener.protocol_port,
            pool: listener.default_pool_id.clone(),
            default_pool_id: listener.default_pool_id,
            default_certificate_id: listener.default_certificate_id,
            sni_certificate_ids: listener.sni_certificate_ids,
            proxy_protocol_from: listener.proxy_protocol_from,
            tls: listener.tls.map(ListenerTlsRow::from),
            connection_limit: listener.connection_limit,
            timeout_client_data_ms: listener.timeout_client_data_ms,
            timeout_client_pause_ms: listener.timeout_client_pause_ms,
            compression: listener.compression,
            timeout_member_connect_ms: listener.timeout_member_connect_ms,
            timeout_member_data_ms: listener.timeout_member_data_ms,
            timeout_tunnel_ms: listener.timeout_tunnel_ms,
            request_body_limit: listener.request_body_limit,
            insert_headers: listener.insert_headers.unwrap_or_default().into(),
            allowed_cidrs: listener.allowed_cidrs,
            client_request_limit: listener.client_request_limit,
            client_connection_limit: listener.client_connection_limit,
            access_log: listener.access_log,
            abort_on_close: listener.abort_on_close,
            host_names: listener.host_names,
            replace_forwarded_headers: listener.replace_forwarded_headers,
            trusted_proxies: listener.trusted_proxies,
            rewrite: listener.rewrite.map(RewriteRow::from),
            version: listener.version,
            created_unix_ms: listener.created_unix_ms,
            updated_unix_ms: listener.updated_unix_ms,
            updated_by: listener.updated_by,
        }
    }
}

impl ListenerRow {
    /// Formats the port in command-line syntax, e.g. `53/udp`.
    pub(super) fn port(&self) -> String {
        let transport = if self.protocol == "UDP" { "/udp" } else { "" };
        format!("{}{transport}", self.protocol_port)
    }
}

impl ProjectRow for ListenerRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for ListenerRow {
    const COLUMNS: &'static [&'static str] =
        &["LISTENER", "PORT", "PROTOCOL", "POOL", "STATE", "CONNECTION LIMIT", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        vec![
            name_or_id(&self.name, &self.id),
            match self.host_names.is_empty() {
                true => self.protocol_port.to_string(),
                false => format!("{} ({})", self.protocol_port, self.host_names.join(", ")),
            },
            self.protocol.to_owned(),
            if self.pool.is_empty() { "none" } else { &self.pool }.to_owned(),
            state(self.admin_state_up),
            number_or(self.connection_limit, "none"),
            self.description.clone(),
        ]
    }
}

#[derive(Debug, Serialize)]
struct HeadersRow {
    x_forwarded_for: bool,
    x_forwarded_port: bool,
    x_forwarded_proto: bool,
}

impl From<InsertHeaders> for HeadersRow {
    fn from(headers: InsertHeaders) -> Self {
        Self {
            x_forwarded_for: headers.x_forwarded_for.unwrap_or(true),
            x_forwarded_port: headers.x_forwarded_port.unwrap_or(true),
            x_forwarded_proto: headers.x_forwarded_proto.unwrap_or(true),
        }
    }
}

#[derive(Debug, Serialize)]
struct PersistenceRow {
    r#type: &'static str,
    cookie_name: String,
    /// The setting in `--persistence` syntax, for the table only.
    #[serde(skip)]
    summary: String,
}

impl From<SessionPersistence> for PersistenceRow {
    fn from(persistence: SessionPersistence) -> Self {
        Self {
            r#type: persistence.r#type().as_str_name().trim_start_matches("SESSION_PERSISTENCE_TYPE_"),
            summary: client_options::format_persistence(&persistence),
            cookie_name: persistence.cookie_name,
        }
    }
}

#[derive(Debug, Serialize)]
struct MonitorRow {
    r#type: &'static str,
    delay_ms: u64,
    timeout_ms: u64,
    max_retries: u32,
    max_retries_down: u32,
    http_method: String,
    url_path: String,
    expected_codes: String,
    domain_name: String,
}

impl From<HealthMonitor> for MonitorRow {
    fn from(monitor: HealthMonitor) -> Self {
        Self {
            r#type: monitor.r#type().as_str_name().trim_start_matches("HEALTH_MONITOR_TYPE_"),
            delay_ms: monitor.delay_ms,
            timeout_ms: monitor.timeout_ms,
            max_retries: monitor.max_retries,
            max_retries_down: monitor.max_retries_down,
            http_method: monitor.http_method,
            url_path: monitor.url_path,
            expected_codes: monitor.expected_codes,
            domain_name: monitor.domain_name,
        }
    }
}

impl MonitorRow {
    /// Formats the monitor in `--check` syntax, followed by its interval.
    fn summary(&self) -> String {
        let kind = match self.r#type {
            "TLS_HELLO" => "tls".to_owned(),
            "UDP_CONNECT" => "udp".to_owned(),
            other => other.to_ascii_lowercase(),
        };
        let path = if self.url_path.is_empty() { String::new() } else { format!(":{}", self.url_path) };
        format!("{kind}{path} every {} ms", self.delay_ms)
    }
}

#[derive(Debug, Serialize)]
pub(super) struct PoolRow {
    pub(super) id: String,
    project_id: String,
    load_balancer_id: String,
    name: String,
    description: String,
    admin_state_up: bool,
    protocol: &'static str,
    lb_algorithm: &'static str,
    health_monitor: Option<MonitorRow>,
    session_persistence: Option<PersistenceRow>,
    proxy_protocol: &'static str,
    tls: Option<PoolTlsRow>,
    groups: Vec<GroupRow>,
    hosts: Vec<HostRow>,
    pub(super) bucket: String,
    fail_open: bool,
    close_on_down: bool,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

#[derive(Debug, Serialize)]
struct GroupRow {
    group: String,
    protocol_port: u32,
}

#[derive(Debug, Serialize)]
struct HostRow {
    host: String,
    protocol_port: u32,
}

impl From<Pool> for PoolRow {
    fn from(pool: Pool) -> Self {
        Self {
            protocol: pool.protocol().as_str_name().trim_start_matches("POOL_PROTOCOL_"),
            proxy_protocol: pool.proxy_protocol().as_str_name().trim_start_matches("PROXY_PROTOCOL_"),
            lb_algorithm: pool.lb_algorithm().as_str_name().trim_start_matches("LB_ALGORITHM_"),
            id: pool.id,
            project_id: pool.project_id,
            load_balancer_id: pool.load_balancer_id,
            name: pool.name,
            description: pool.description,
            admin_state_up: pool.admin_state_up,
            health_monitor: pool.health_monitor.map(MonitorRow::from),
            session_persistence: pool.session_persistence.map(PersistenceRow::from),
            tls: pool.tls.map(PoolTlsRow::from),
            groups: pool
                .groups
                .into_iter()
                .map(|MemberGroup { group, protocol_port }| GroupRow { group, protocol_port })
                .collect(),
            hosts: pool
                .hosts
                .into_iter()
                .map(|MemberHost { host, protocol_port }| HostRow { host, protocol_port })
                .collect(),
            bucket: pool.bucket,
            fail_open: pool.fail_open,
            close_on_down: pool.close_on_down,
            version: pool.version,
            created_unix_ms: pool.created_unix_ms,
            updated_unix_ms: pool.updated_unix_ms,
            updated_by: pool.updated_by,
        }
    }
}

impl PoolRow {
    pub(super) fn display_name(&self) -> String {
        name_or_id(&self.name, &self.id)
    }
}

impl ProjectRow for PoolRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for PoolRow {
    const COLUMNS: &'static [&'static str] =
        &["POOL", "ALGORITHM", "CHECK", "PERSISTENCE", "STATE", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.display_name(),
            self.lb_algorithm.to_ascii_lowercase().replace('_', "-"),
            self.health_monitor.as_ref().map_or_else(|| "none".to_owned(), MonitorRow::summary),
            self.session_persistence.as_ref().map_or_else(|| "none".to_owned(), |row| row.summary.clone()),
            state(self.admin_state_up),
            self.description.clone(),
        ]
    }
}

#[derive(Debug, Serialize)]
pub(super) struct MemberRow {
    pub(super) id: String,
    project_id: String,
    pool_id: String,
    name: String,
    address: String,
    protocol_port: u32,
    weight: u32,
    backup: bool,
    admin_state_up: bool,
    monitor_address: String,
    monitor_port: u32,
    tls_server_name: String,
    subnet_id: String,
    port_id: String,
    group_id: String,
    host: String,
    instance_id: String,
    instance_name: String,
    broken_reason: String,
    drained_by: String,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

impl From<Member> for MemberRow {
    fn from(member: Member) -> Self {
        Self {
            id: member.id,
            project_id: member.project_id,
            pool_id: member.pool_id,
            name: member.name,
            address: member.address,
            protocol_port: member.protocol_port,
            weight: member.weight,
            backup: member.backup,
            admin_state_up: member.admin_state_up,
            monitor_address: member.monitor_address,
            monitor_port: member.monitor_port,
            tls_server_name: member.tls_server_name,
            subnet_id: member.subnet_id,
            port_id: member.port_id,
            group_id: member.group_id,
            host: member.host,
            instance_id: member.instance_id,
            instance_name: member.instance_name,
            broken_reason: member.broken_reason,
            drained_by: member.drained_by,
            version: member.version,
            created_unix_ms: member.created_unix_ms,
            updated_unix_ms: member.updated_unix_ms,
            updated_by: member.updated_by,
        }
    }
}

impl MemberRow {
    /// Formats the member as `ADDRESS:PORT`, the form that commands accept, or by its instance if it is broken.
    pub(super) fn endpoint(&self) -> String {
        let Self { address, protocol_port, .. } = self;
        if !self.broken_reason.is_empty() {
            format!("instance:{}:{protocol_port}", self.instance_name)
        } else if address.contains(':') {
            format!("[{address}]:{protocol_port}")
        } else {
            format!("{address}:{protocol_port}")
        }
    }
}

impl Row for MemberRow {
    const COLUMNS: &'static [&'static str] = &["MEMBER", "WEIGHT", "BACKUP", "STATE", "NAME"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.endpoint(),
            number_or(self.weight, "0 (drained)"),
            if self.backup { "yes" } else { "" }.to_owned(),
            match self.drained_by.as_str() {
                _ if !self.broken_reason.is_empty() => "broken".to_owned(),
                file if self.admin_state_up && !file.is_empty() => format!("drained by {file}"),
                _ => state(self.admin_state_up),
            },
            self.name.clone(),
        ]
    }
}

#[derive(Debug, Serialize)]
pub(super) struct FindingRow {
    pub(super) gets_traffic: bool,
    pub(super) message: String,
    #[serde(flatten, serialize_with = "json::nodes")]
    pub(super) machines: Vec<String>,
}

impl From<Finding> for FindingRow {
    fn from(Finding { gets_traffic, message, machines, .. }: Finding) -> Self {
        Self { gets_traffic, message, machines }
    }
}

#[cfg(test)]
mod tests {
    use fiberlb_proto::v1::{HealthMonitorType, LbAlgorithm};

    use super::*;

    #[test]
    fn enum_values_omit_type_prefix() {
        let monitor = HealthMonitor {
            r#type: HealthMonitorType::Http.into(),
            delay_ms: 5_000,
            url_path: "/health".to_owned(),
            ..HealthMonitor::default()
        };
        let row = PoolRow::from(Pool {
            name: "web".to_owned(),
            lb_algorithm: LbAlgorithm::LeastConnections.into(),
            health_monitor: Some(monitor),
            ..Pool::default()
        });
        assert_eq!(row.cells()[..3], ["web", "least-connections", "http:/health every 5000 ms"]);
        assert_eq!(serde_json::to_value(&row).unwrap()["lb_algorithm"], "LEAST_CONNECTIONS");
    }

    #[test]
    fn member_endpoint_brackets_ipv6() {
        let member =
            |address: &str| Member { address: address.to_owned(), protocol_port: 80, ..Member::default() };
        assert_eq!(MemberRow::from(member("10.0.0.5")).endpoint(), "10.0.0.5:80");
        assert_eq!(MemberRow::from(member("fd00::5")).endpoint(), "[fd00::5]:80");
    }
}
