//! Renders resources in Octavia's representation. Fields for features that FiberLB lacks get their empty or
//! default values.

mod policies;
mod tls;

use fiberlb_proto::v1::{HealthMonitor, Listener, ListenerProtocol, Member, Notes, SessionPersistence};
use photon_projects::keystone::date;
use serde_json::{Value, json};
use uuid::Uuid;

pub(super) use self::policies::{policy, rule};
use super::{
    enums::{
        ALGORITHM, LISTENER_PROTOCOL, MONITOR_TYPE, PERSISTENCE_TYPE, POOL_PROTOCOL, PROVIDER,
        proxy_protocol_name,
    },
    networks::{NODE_SUBNET_ID, pool_subnet_id},
    specs::{FORWARDED_HEADERS, WILDCARD_ADDRESS, note},
    status::{MemberEntry, ResourceStatus, Statuses},
};
use crate::{
    api::wire,
    editor::Stored,
    metadata::{
        addresses::AddressPools,
        records::{ListenerRecord, Stamp},
        tls::CertificateHeader,
    },
    status::PoolTree,
};

/// The fields that all resource kinds share.
struct CommonFields<'a> {
    id: &'a str,
    name: &'a str,
    project: &'a str,
    is_enabled: bool,
    times_unix_ms: [u64; 2],
    notes: Option<&'a Notes>,
    statuses: Statuses,
}

impl CommonFields<'_> {
    /// Renders the common fields, merged with the kind-specific ones.
    fn render_with(&self, specific: Value) -> Value {
        let [created, updated] = self.times_unix_ms.map(date);
        let tags = self.notes.and_then(|notes| notes.tags.as_ref()).map(|tags| tags.tags.as_slice());
        let mut object = json!({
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
        if let (Value::Object(object), Value::Object(mut specific)) = (&mut object, specific) {
            object.append(&mut specific);
        }
        object
    }
}

fn times(stamp: &Stamp) -> [u64; 2] {
    [stamp.created_unix_ms, stamp.updated_unix_ms]
}

fn ids(ids: impl Iterator<Item = Uuid>) -> Value {
    ids.map(|id| json!({ "id": id.to_string() })).collect()
}

fn string_or_null(text: &str) -> Value {
    if text.is_empty() { Value::Null } else { text.into() }
}

pub(super) fn balancer(status: ResourceStatus<'_>, pools: &AddressPools) -> Value {
    let tree = status.tree;
    let pool = tree.balancer.record.address.and_then(|address| pools.containing(address));
    let proto = wire::balancer(tree.balancer.clone(), String::new());
    let common = CommonFields {
        id: &proto.id,
        name: &proto.name,
        project: &proto.project_id,
        is_enabled: proto.admin_state_up,
        times_unix_ms: times(&tree.balancer.record.stamp),
        notes: proto.notes.as_ref(),
        statuses: status.balancer(),
    };
    let note_or = |name: &str, default: &str| match note(proto.notes.as_ref(), name) {
        Value::Null => default.into(),
        value => value,
    };
    let vip = tree.balancer.record.vip;
    // The pool that contains the address takes precedence over the note, which can hold any value.
    let placement_id = |name: &str| {
        pool.map_or_else(|| note_or(name, NODE_SUBNET_ID), |(pool, _)| pool_subnet_id(pool).into())
    };
    common.render_with(json!({
        "description": proto.description,
        "provider": PROVIDER,
        "vip_address": if proto.vip_address.is_empty() { WILDCARD_ADDRESS } else { proto.vip_address.as_str() },
        "vip_network_id": vip.map_or_else(|| placement_id("vip_network_id"), |vip| json!(vip.network)),
        "vip_subnet_id": vip.map_or_else(|| placement_id("vip_subnet_id"), |vip| json!(vip.subnet)),
        // Clients look a port up unless its ID is empty. Only a load balancer in a subnet has one.
        "vip_port_id": vip.map_or_else(|| note_or("vip_port_id", ""), |_| json!(proto.id)),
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

/// Renders a listener. `address` is this server's base URL as the client sees it.
pub(super) fn listener(status: ResourceStatus<'_>, stored: &Stored<ListenerRecord>, address: &str) -> Value {
    let proto = wire::listener(stored.clone());
    let common = CommonFields {
        id: &proto.id,
        name: &proto.name,
        project: &proto.project_id,
        is_enabled: proto.admin_state_up,
        times_unix_ms: times(&stored.record.stamp),
        notes: proto.notes.as_ref(),
        statuses: status.listener(stored),
    };
    let json_note = |name: &str| {
        let note = note(proto.notes.as_ref(), name);
        note.as_str().and_then(|text| serde_json::from_str::<Value>(text).ok())
    };
    let limit = if proto.connection_limit == 0 { -1 } else { i64::from(proto.connection_limit) };
    let specific = json!({
        "description": proto.description,
        "protocol": noted_protocol(proto.notes.as_ref(), LISTENER_PROTOCOL.name(proto.protocol)),
        "protocol_port": proto.protocol_port,
        "connection_limit": limit,
        "default_pool_id": string_or_null(&proto.default_pool_id),
        "loadbalancers": [{ "id": proto.load_balancer_id }],
        "timeout_client_data": proto.timeout_client_data_ms,
        "timeout_member_connect": proto.timeout_member_connect_ms,
        "timeout_member_data": proto.timeout_member_data_ms,
        "timeout_tcp_inspect": json_note("timeout_tcp_inspect").unwrap_or_else(|| json!(0)),
        "insert_headers": render_insert_headers(&proto, &json_note("insert_headers").unwrap_or_default()),
        "l7policies": ids(stored.record.handling.policies.iter().map(|policy| policy.id)),
        "allowed_cidrs": list_or_null(&proto.allowed_cidrs),
    });
    common.render_with(merge_objects(specific, tls::listener(&proto, address)))
}

/// Renders `insert_headers`: the headers that the listener inserts, and those that the client explicitly
/// disabled.
fn render_insert_headers(proto: &Listener, requested: &Value) -> Value {
    let headers = proto.insert_headers.unwrap_or_default();
    let is_http = [ListenerProtocol::Http, ListenerProtocol::TerminatedHttps].contains(&proto.protocol());
    let is_inserted = [headers.x_forwarded_for, headers.x_forwarded_port, headers.x_forwarded_proto];
    let forwarded_flags = is_inserted.map(|is_inserted| is_http && is_inserted == Some(true));
    let certificate_headers = CertificateHeader::ALL.map(|header| {
        let mut configured = proto.tls.iter().flat_map(|tls| &tls.client_certificate_headers);
        (header.name(), configured.any(|name| name == header.name()))
    });
    let entries = FORWARDED_HEADERS.into_iter().zip(forwarded_flags).chain(certificate_headers).filter_map(
        |(name, is_inserted)| {
            let is_listed = is_inserted || requested.get(name).is_some();
            is_listed.then(|| (name.to_owned(), Value::from(is_inserted.to_string())))
        },
    );
    Value::Object(entries.collect())
}

/// Returns the protocol alias that the client used, if a note records one, or else `default`.
fn noted_protocol(notes: Option<&Notes>, default: &str) -> Value {
    match note(notes, "protocol") {
        Value::Null => default.into(),
        value => value,
    }
}

fn list_or_null(list: &[String]) -> Value {
    if list.is_empty() { Value::Null } else { list.into() }
}

fn merge_objects(mut base: Value, extra: Value) -> Value {
    if let (Value::Object(base), Value::Object(mut extra)) = (&mut base, extra) {
        base.append(&mut extra);
    }
    base
}

/// Renders a pool. `address` is this server's base URL as the client sees it.
pub(super) fn pool(status: ResourceStatus<'_>, branch: &PoolTree, address: &str) -> Value {
    let proto = wire::pool(branch.pool.clone());
    let common = CommonFields {
        id: &proto.id,
        name: &proto.name,
        project: &proto.project_id,
        is_enabled: proto.admin_state_up,
        times_unix_ms: times(&branch.pool.record.stamp),
        notes: proto.notes.as_ref(),
        statuses: status.pool(branch),
    };
    let default = || noted_protocol(proto.notes.as_ref(), POOL_PROTOCOL.name(proto.protocol));
    let listeners = status.tree.listeners.iter();
    let listeners = listeners.filter(|listener| listener.record.pools().contains(&branch.pool.id));
    let specific = json!({
        "description": proto.description,
        "protocol": proxy_protocol_name(proto.proxy_protocol()).map_or_else(default, Value::from),
        "lb_algorithm": ALGORITHM.name(proto.lb_algorithm),
        "loadbalancers": [{ "id": proto.load_balancer_id }],
        "listeners": ids(listeners.map(|listener| listener.id)),
        "members": ids(branch.members.iter().map(|(_, _, member)| member.id)),
        "healthmonitor_id": monitor_id(branch),
        "session_persistence": proto.session_persistence.as_ref().map(persistence),
    });
    common.render_with(merge_objects(specific, tls::pool(&proto.tls.unwrap_or_default(), address)))
}

fn persistence(proto: &SessionPersistence) -> Value {
    json!({
        "type": PERSISTENCE_TYPE.name(proto.r#type),
        "cookie_name": string_or_null(&proto.cookie_name),
        "persistence_timeout": null,
        "persistence_granularity": null,
    })
}

pub(super) fn member(status: ResourceStatus<'_>, branch: &PoolTree, entry: &MemberEntry) -> Value {
    let pool = &branch.pool;
    let proto: Member = wire::member_from_entry(&pool.project, pool.id, entry.clone());
    let common = CommonFields {
        id: &proto.id,
        name: &proto.name,
        project: &proto.project_id,
        is_enabled: proto.admin_state_up,
        times_unix_ms: times(&entry.2.stamp),
        notes: proto.notes.as_ref(),
        statuses: status.member(branch, entry),
    };
    let port = if proto.monitor_port == 0 { Value::Null } else { proto.monitor_port.into() };
    common.render_with(json!({
        "address": proto.address,
        "protocol_port": proto.protocol_port,
        "weight": proto.weight,
        "backup": proto.backup,
        "subnet_id": if proto.subnet_id.is_empty() { note(proto.notes.as_ref(), "subnet_id") } else { json!(proto.subnet_id) },
        "monitor_address": string_or_null(&proto.monitor_address),
        "monitor_port": port,
        "vnic_type": "normal",
    }))
}

/// Returns the id of a pool's monitor, if it has one.
pub(super) fn monitor_id(branch: &PoolTree) -> Option<Uuid> {
    branch.pool.record.monitor.as_ref().map(|monitor| monitor.common.id)
}

/// Renders a pool's health monitor, if it has one.
pub(super) fn monitor(status: ResourceStatus<'_>, branch: &PoolTree) -> Option<Value> {
    let id = monitor_id(branch)?.to_string();
    let pool = wire::pool(branch.pool.clone());
    let proto: HealthMonitor = pool.health_monitor?;
    let name = note(proto.notes.as_ref(), "name");
    let timeout = note(proto.notes.as_ref(), "timeout").as_str().and_then(|value| value.parse::<u64>().ok());
    let common = CommonFields {
        id: &id,
        name: name.as_str().unwrap_or_default(),
        project: &pool.project_id,
        is_enabled: proto.admin_state_up,
        times_unix_ms: times(&branch.pool.record.stamp),
        notes: proto.notes.as_ref(),
        statuses: status.monitor(branch),
    };
    Some(common.render_with(json!({
        "type": MONITOR_TYPE.name(proto.r#type),
        "delay": proto.delay_ms.div_ceil(1_000),
        "timeout": timeout.unwrap_or_else(|| proto.timeout_ms.div_ceil(1_000)),
        "max_retries": proto.max_retries,
        "max_retries_down": proto.max_retries_down,
        "http_method": string_or_null(&proto.http_method),
        "url_path": string_or_null(&proto.url_path),
        "expected_codes": string_or_null(&proto.expected_codes),
        "domain_name": string_or_null(&proto.domain_name),
        "http_version": (!proto.http_method.is_empty()).then_some(1.1),
        "pools": [{ "id": pool.id }],
    })))
}

/// Renders the status tree of a load balancer.
pub(super) fn statuses(status: ResourceStatus<'_>) -> Value {
    let tree = status.tree;
    let summary = |id: Uuid, name: &str, Statuses { provisioning, operating }: Statuses| {
        let statuses = json!({ "provisioning_status": provisioning, "operating_status": operating });
        merge_objects(json!({ "id": id, "name": name }), statuses)
    };
    let member = |branch: &PoolTree, entry: &MemberEntry| {
        let (address, _, member) = entry;
        let endpoint = json!({ "address": address.ip(), "protocol_port": address.port() });
        merge_objects(summary(member.id, &member.name, status.member(branch, entry)), endpoint)
    };
    let pool = |branch: &PoolTree| {
        let members: Vec<_> = branch.members.iter().map(|entry| member(branch, entry)).collect();
        let mut specific = json!({ "members": members });
        if let Some(monitor) = monitor(status, branch) {
            let field_names = ["id", "name", "type", "provisioning_status", "operating_status"];
            specific["health_monitor"] =
                field_names.map(|name| (name.to_owned(), monitor[name].clone())).into_iter().collect();
        }
        merge_objects(summary(branch.pool.id, &branch.pool.record.name, status.pool(branch)), specific)
    };
    let listener = |listener: &Stored<ListenerRecord>| {
        let pools = tree.pools.iter().filter(|branch| listener.record.pools().contains(&branch.pool.id));
        let pools = json!({ "pools": pools.map(pool).collect::<Vec<_>>() });
        merge_objects(summary(listener.id, &listener.record.name, status.listener(listener)), pools)
    };
    let listeners = json!({ "listeners": tree.listeners.iter().map(listener).collect::<Vec<_>>() });
    let balancer = summary(tree.balancer.id, &tree.balancer.record.name, status.balancer());
    json!({ "statuses": { "loadbalancer": merge_objects(balancer, listeners) } })
}
