//! Renders L7 policies and their rules, which inherit the statuses of their listener.

use fiberlb_proto::v1::{Policy, PolicyRule};
use serde_json::{Value, json};

use super::{
    super::{
        enums::{COMPARE_TYPE, POLICY_ACTION, RULE_TYPE},
        status::{ResourceStatus, Statuses},
    },
    CommonFields, string_or_null,
};
use crate::{editor::Stored, metadata::records::ListenerRecord};

/// Returns the listener's statuses, with OFFLINE if the policy or rule itself is disabled.
fn statuses(status: ResourceStatus<'_>, listener: &Stored<ListenerRecord>, is_enabled: bool) -> Statuses {
    let inherited = status.listener(listener);
    if is_enabled { inherited } else { Statuses { operating: "OFFLINE", ..inherited } }
}

fn times(policy: &Policy) -> [u64; 2] {
    [policy.created_unix_ms, policy.updated_unix_ms].map(i64::unsigned_abs)
}

pub(in crate::api::octavia) fn policy(
    status: ResourceStatus<'_>,
    listener: &Stored<ListenerRecord>,
    proto: &Policy,
) -> Value {
    let common = CommonFields {
        id: &proto.id,
        name: &proto.name,
        project: &proto.project_id,
        is_enabled: proto.admin_state_up,
        times_unix_ms: times(proto),
        notes: proto.notes.as_ref(),
        statuses: statuses(status, listener, proto.admin_state_up),
    };
    let code = if proto.redirect_http_code == 0 { Value::Null } else { proto.redirect_http_code.into() };
    common.render_with(json!({
        "description": proto.description,
        "listener_id": proto.listener_id,
        "action": POLICY_ACTION.name(proto.action),
        "redirect_pool_id": string_or_null(&proto.redirect_pool_id),
        "redirect_url": string_or_null(&proto.redirect_url),
        "redirect_prefix": string_or_null(&proto.redirect_prefix),
        "redirect_http_code": code,
        "position": proto.position,
        "rules": proto.rules.iter().map(|rule| json!({ "id": rule.id })).collect::<Vec<_>>(),
    }))
}

/// Renders a rule. Unlike other resources, rules have no `name` field.
pub(in crate::api::octavia) fn rule(
    status: ResourceStatus<'_>,
    listener: &Stored<ListenerRecord>,
    policy: &Policy,
    proto: &PolicyRule,
) -> Value {
    let is_enabled = proto.admin_state_up.unwrap_or(true);
    let common = CommonFields {
        id: &proto.id,
        name: "",
        project: &policy.project_id,
        is_enabled,
        times_unix_ms: [proto.created_unix_ms, proto.updated_unix_ms].map(i64::unsigned_abs),
        notes: proto.notes.as_ref(),
        statuses: statuses(status, listener, policy.admin_state_up && is_enabled),
    };
    let mut rule = common.render_with(json!({
        "type": RULE_TYPE.name(proto.r#type),
        "compare_type": COMPARE_TYPE.name(proto.compare_type),
        "key": string_or_null(&proto.key),
        "value": proto.value,
        "invert": proto.invert,
    }));
    if let Value::Object(fields) = &mut rule {
        fields.remove("name");
    }
    rule
}
