//! Resources in Octavia's representation. What it has fields for and FiberLB does not do yet is shown as not used.

mod policies;
mod tls;

use fiberlb_proto::v1::{HealthMonitor, Listener, ListenerProtocol, Member, Notes, SessionPersistence};
use photon_projects::keystone::date;
use serde_json::{Value, json};
use uuid::Uuid;

pub(super) use self::policies::{policy, rule};
use super::{
    enums::{
        ALGORITHM, LISTENER_PROTOCOL, MONITOR_TYPE, PERSISTENCE_TYPE, POOL_PROTOCOL, PROVIDER, introduced,
    },
    networks::{MACHINES, of_pool},
    specs::{EVERYWHERE, INSERTED, note},
    status::{ResourceStatus, ScopedStatuses, Statuses},
};
use crate::{
    api::wire,
    editor::Stored,
    metadata::{
        addresses::AddressPools,
        records::{ListenerRecord, Stamp},
        tls::CertificateHeader,
    },
    status::Branch,
};

/// What everything has.
struct Common<'a> {
    id: &'a str,
    name: &'a str,
    project: &'a str,
    is_enabled: bool,
    times_unix_ms: [u64; 2],
    notes: Option<&'a Notes>,
    statuses: Statuses,
}

impl Common<'_> {
    /// With what only its kind has.
    fn with(&self, own: Value) -> Value {
        let [created, updated] = self.times_unix_ms.map(date);
        let tags = self.notes.and_then(|notes| notes.tags.as_ref()).map(|tags| tags.tags.as_slice());
        let mut whole = json!({
            "id": self.id,
            "name": self.name,
            "project_id": self.project,
            "admin_state_up": self.is_enabled,
            "created_at": created,
            "updated_at": updated,
            "provisioning_status": self.statuses.provisioning,
            "operating_status": self.statuses.operating,
            "tags": tags.unwrap_or_default(),
        });
        if let (Value::Object(whole), Value::Object(mut own)) = (&mut whole, own) {
            whole.append(&mut own);
        }
        whole
    }
}

fn times(stamp: &Stamp) -> [u64; 2] {
    [stamp.created_unix_ms, stamp.updated_unix_ms]
}

fn ids(ids: impl Iterator<Item = Uuid>) -> Value {
    ids.map(|id| json!({ "id": id.to_string() })).collect()
}

/// A text, or null if it is empty.
fn said(text: &str) -> Value {
    if text.is_empty() { Value::Null } else { text.into() }
}

pub(super) fn balancer(standing: ResourceStatus<'_>, pools: &AddressPools) -> Value {
    let tree = standing.tree;
    let pool = tree.balancer.record.address.and_then(|address| pools.of(address));
    let shown = wire::balancer(tree.balancer.clone(), String::new());
    let common = Common {
        id: &shown.id,
        name: &shown.name,
        project: &shown.project_id,
        is_enabled: shown.admin_state_up,
        times_unix_ms: times(&tree.balancer.record.stamp),
        notes: shown.notes.as_ref(),
        statuses: standing.balancer(),
    };
    let noted = |name: &str, usual: &str| match note(shown.notes.as_ref(), name) {
        Value::Null => usual.into(),
        noted => noted,
    };
    let vip = tree.balancer.record.vip;
    // A note may say anything; an address is where it is.
    let place = |name: &str| pool.map_or_else(|| noted(name, MACHINES), |(pool, _)| of_pool(pool).into());
    common.with(json!({
        "description": shown.description,
        "provider": PROVIDER,
        "vip_address": if shown.vip_address.is_empty() { EVERYWHERE } else { shown.vip_address.as_str() },
        "vip_network_id": vip.map_or_else(|| place("vip_network_id"), |vip| json!(vip.network)),
        "vip_subnet_id": vip.map_or_else(|| place("vip_subnet_id"), |vip| json!(vip.subnet)),
        "vip_port_id": noted("vip_port_id", &shown.id),
        "vip_qos_policy_id": null,
        "vip_vnic_type": "normal",
        "vip_sg_ids": [],
        "additional_vips": [],
        "flavor_id": null,
        "availability_zone": null,
        "listeners": ids(tree.listeners.iter().map(|listener| listener.id)),
        "pools": ids(tree.pools.iter().map(|branch| branch.pool.id)),
    }))
}

/// A listener, for a client that thinks that we are at this address.
pub(super) fn listener(
    standing: ResourceStatus<'_>,
    stored: &Stored<ListenerRecord>,
    address: &str,
) -> Value {
    let shown = wire::listener(stored.clone());
    let common = Common {
        id: &shown.id,
        name: &shown.name,
        project: &shown.project_id,
        is_enabled: shown.admin_state_up,
        times_unix_ms: times(&stored.record.stamp),
        notes: shown.notes.as_ref(),
        statuses: standing.listener(stored),
    };
    let noted = |name: &str| {
        let note = note(shown.notes.as_ref(), name);
        note.as_str().and_then(|text| serde_json::from_str::<Value>(text).ok())
    };
    let limit = if shown.connection_limit == 0 { -1 } else { i64::from(shown.connection_limit) };
    let own = json!({
        "description": shown.description,
        "protocol": noted_protocol(shown.notes.as_ref(), LISTENER_PROTOCOL.show(shown.protocol)),
        "protocol_port": shown.protocol_port,
        "connection_limit": limit,
        "default_pool_id": said(&shown.default_pool_id),
        "loadbalancers": [{ "id": shown.load_balancer_id }],
        "timeout_client_data": shown.timeout_client_data_ms,
        "timeout_member_connect": shown.timeout_member_connect_ms,
        "timeout_member_data": shown.timeout_member_data_ms,
        "timeout_tcp_inspect": noted("timeout_tcp_inspect").unwrap_or_else(|| json!(0)),
        "insert_headers": inserted(&shown, &noted("insert_headers").unwrap_or_default()),
        "l7policies": ids(stored.record.handling.policies.iter().map(|policy| policy.id)),
        "allowed_cidrs": some(&shown.allowed_cidrs),
    });
    common.with(joined(own, tls::listener(&shown, address)))
}

/// The headers that members get from a listener, and those that it was told to leave out.
fn inserted(shown: &Listener, noted: &Value) -> Value {
    let headers = shown.insert_headers.unwrap_or_default();
    let is_http = [ListenerProtocol::Http, ListenerProtocol::TerminatedHttps].contains(&shown.protocol());
    let is_inserted = [headers.x_forwarded_for, headers.x_forwarded_port, headers.x_forwarded_proto];
    let usual = is_inserted.map(|is_inserted| is_http && is_inserted == Some(true));
    let of_certificates = CertificateHeader::ALL.map(|header| {
        let mut told = shown.tls.iter().flat_map(|tls| &tls.client_certificate_headers);
        (header.name(), told.any(|name| name == header.name()))
    });
    let told = INSERTED.into_iter().zip(usual).chain(of_certificates).filter_map(|(name, is_inserted)| {
        let is_told = is_inserted || noted.get(name).is_some();
        is_told.then(|| (name.to_owned(), Value::from(is_inserted.to_string())))
    });
    Value::Object(told.collect())
}

/// The protocol that Octavia's client has named, where that is another word for the same.
fn noted_protocol(notes: Option<&Notes>, usual: &str) -> Value {
    match note(notes, "protocol") {
        Value::Null => usual.into(),
        noted => noted,
    }
}

/// A list, or null if it is empty.
fn some(list: &[String]) -> Value {
    if list.is_empty() { Value::Null } else { list.into() }
}

fn joined(mut one: Value, other: Value) -> Value {
    if let (Value::Object(one), Value::Object(mut other)) = (&mut one, other) {
        one.append(&mut other);
    }
    one
}

/// A pool, for a client that thinks that we are at this address.
pub(super) fn pool(standing: ResourceStatus<'_>, branch: &Branch, address: &str) -> Value {
    let shown = wire::pool(branch.pool.clone());
    let common = Common {
        id: &shown.id,
        name: &shown.name,
        project: &shown.project_id,
        is_enabled: shown.admin_state_up,
        times_unix_ms: times(&branch.pool.record.stamp),
        notes: shown.notes.as_ref(),
        statuses: standing.pool(branch),
    };
    let usual = || noted_protocol(shown.notes.as_ref(), POOL_PROTOCOL.show(shown.protocol));
    let listeners = standing.tree.listeners.iter();
    let listeners = listeners.filter(|listener| listener.record.pools().contains(&branch.pool.id));
    let own = json!({
        "description": shown.description,
        "protocol": introduced(shown.proxy_protocol()).map_or_else(usual, Value::from),
        "lb_algorithm": ALGORITHM.show(shown.lb_algorithm),
        "loadbalancers": [{ "id": shown.load_balancer_id }],
        "listeners": ids(listeners.map(|listener| listener.id)),
        "members": ids(branch.members.iter().map(|(_, _, member)| member.id)),
        "healthmonitor_id": monitor_id(branch),
        "session_persistence": shown.session_persistence.as_ref().map(persistence),
    });
    common.with(joined(own, tls::pool(&shown.tls.unwrap_or_default(), address)))
}

fn persistence(shown: &SessionPersistence) -> Value {
    json!({
        "type": PERSISTENCE_TYPE.show(shown.r#type),
        "cookie_name": said(&shown.cookie_name),
        "persistence_timeout": null,
        "persistence_granularity": null,
    })
}

pub(super) fn member(standing: ResourceStatus<'_>, branch: &Branch, seated: &ScopedStatuses) -> Value {
    let pool = &branch.pool;
    let shown: Member = wire::seated(&pool.project, pool.id, seated.clone());
    let common = Common {
        id: &shown.id,
        name: &shown.name,
        project: &shown.project_id,
        is_enabled: shown.admin_state_up,
        times_unix_ms: times(&seated.2.stamp),
        notes: shown.notes.as_ref(),
        statuses: standing.member(branch, seated),
    };
    let port = if shown.monitor_port == 0 { Value::Null } else { shown.monitor_port.into() };
    common.with(json!({
        "address": shown.address,
        "protocol_port": shown.protocol_port,
        "weight": shown.weight,
        "backup": shown.backup,
        "subnet_id": if shown.subnet_id.is_empty() { note(shown.notes.as_ref(), "subnet_id") } else { json!(shown.subnet_id) },
        "monitor_address": said(&shown.monitor_address),
        "monitor_port": port,
        "vnic_type": "normal",
    }))
}

/// The id of a pool's monitor. Null if there is none.
pub(super) fn monitor_id(branch: &Branch) -> Option<Uuid> {
    branch.pool.record.monitor.as_ref().map(|monitor| monitor.about.id)
}

/// The health monitor of a pool; `None` if it has none.
pub(super) fn monitor(standing: ResourceStatus<'_>, branch: &Branch) -> Option<Value> {
    let id = monitor_id(branch)?.to_string();
    let pool = wire::pool(branch.pool.clone());
    let shown: HealthMonitor = pool.health_monitor?;
    let name = note(shown.notes.as_ref(), "name");
    let timeout = note(shown.notes.as_ref(), "timeout").as_str().and_then(|noted| noted.parse::<u64>().ok());
    let common = Common {
        id: &id,
        name: name.as_str().unwrap_or_default(),
        project: &pool.project_id,
        is_enabled: shown.admin_state_up,
        times_unix_ms: times(&branch.pool.record.stamp),
        notes: shown.notes.as_ref(),
        statuses: standing.monitor(branch),
    };
    Some(common.with(json!({
        "type": MONITOR_TYPE.show(shown.r#type),
        "delay": shown.delay_ms.div_ceil(1_000),
        "timeout": timeout.unwrap_or_else(|| shown.timeout_ms.div_ceil(1_000)),
        "max_retries": shown.max_retries,
        "max_retries_down": shown.max_retries_down,
        "http_method": said(&shown.http_method),
        "url_path": said(&shown.url_path),
        "expected_codes": said(&shown.expected_codes),
        "domain_name": said(&shown.domain_name),
        "http_version": (!shown.http_method.is_empty()).then_some(1.1),
        "pools": [{ "id": pool.id }],
    })))
}

/// How a load balancer and all that it has are.
pub(super) fn statuses(standing: ResourceStatus<'_>) -> Value {
    let tree = standing.tree;
    let line = |id: Uuid, name: &str, Statuses { provisioning, operating }: Statuses| {
        let statuses = json!({ "provisioning_status": provisioning, "operating_status": operating });
        joined(json!({ "id": id, "name": name }), statuses)
    };
    let member = |branch: &Branch, seated: &ScopedStatuses| {
        let (address, _, member) = seated;
        let place = json!({ "address": address.ip(), "protocol_port": address.port() });
        joined(line(member.id, &member.name, standing.member(branch, seated)), place)
    };
    let pool = |branch: &Branch| {
        let members: Vec<_> = branch.members.iter().map(|seated| member(branch, seated)).collect();
        let mut own = json!({ "members": members });
        if let Some(monitor) = monitor(standing, branch) {
            let shown = ["id", "name", "type", "provisioning_status", "operating_status"];
            own["health_monitor"] =
                shown.map(|name| (name.to_owned(), monitor[name].clone())).into_iter().collect();
        }
        joined(line(branch.pool.id, &branch.pool.record.name, standing.pool(branch)), own)
    };
    let listener = |listener: &Stored<ListenerRecord>| {
        let pools = tree.pools.iter().filter(|branch| listener.record.pools().contains(&branch.pool.id));
        let pools = json!({ "pools": pools.map(pool).collect::<Vec<_>>() });
        joined(line(listener.id, &listener.record.name, standing.listener(listener)), pools)
    };
    let listeners = json!({ "listeners": tree.listeners.iter().map(listener).collect::<Vec<_>>() });
    let balancer = line(tree.balancer.id, &tree.balancer.record.name, standing.balancer());
    json!({ "statuses": { "loadbalancer": joined(balancer, listeners) } })
}
