//! L7 policies and their rules, which are as their listener is.

use fiberlb_proto::v1::{Policy, PolicyRule};
use serde_json::{Value, json};

use super::{
    super::{
        enums::{COMPARE_TYPE, POLICY_ACTION, RULE_TYPE},
        status::{ResourceStatus, Statuses},
    },
    Common, said,
};
use crate::{editor::Stored, metadata::records::ListenerRecord};

/// How a part of a listener is, which may be disabled by itself.
fn statuses(standing: ResourceStatus<'_>, listener: &Stored<ListenerRecord>, is_enabled: bool) -> Statuses {
    let whole = standing.listener(listener);
    if is_enabled { whole } else { Statuses { operating: "OFFLINE", ..whole } }
}

fn times(policy: &Policy) -> [u64; 2] {
    [policy.created_unix_ms, policy.updated_unix_ms].map(i64::unsigned_abs)
}

pub(in crate::api::octavia) fn policy(
    standing: ResourceStatus<'_>,
    listener: &Stored<ListenerRecord>,
    shown: &Policy,
) -> Value {
    let common = Common {
        id: &shown.id,
        name: &shown.name,
        project: &shown.project_id,
        is_enabled: shown.admin_state_up,
        times_unix_ms: times(shown),
        notes: shown.notes.as_ref(),
        statuses: statuses(standing, listener, shown.admin_state_up),
    };
    let code = if shown.redirect_http_code == 0 { Value::Null } else { shown.redirect_http_code.into() };
    common.with(json!({
        "description": shown.description,
        "listener_id": shown.listener_id,
        "action": POLICY_ACTION.show(shown.action),
        "redirect_pool_id": said(&shown.redirect_pool_id),
        "redirect_url": said(&shown.redirect_url),
        "redirect_prefix": said(&shown.redirect_prefix),
        "redirect_http_code": code,
        "position": shown.position,
        "rules": shown.rules.iter().map(|rule| json!({ "id": rule.id })).collect::<Vec<_>>(),
    }))
}

/// A rule of a policy. It has no name.
pub(in crate::api::octavia) fn rule(
    standing: ResourceStatus<'_>,
    listener: &Stored<ListenerRecord>,
    policy: &Policy,
    shown: &PolicyRule,
) -> Value {
    let is_enabled = shown.admin_state_up.unwrap_or(true);
    let common = Common {
        id: &shown.id,
        name: "",
        project: &policy.project_id,
        is_enabled,
        times_unix_ms: [shown.created_unix_ms, shown.updated_unix_ms].map(i64::unsigned_abs),
        notes: shown.notes.as_ref(),
        statuses: statuses(standing, listener, policy.admin_state_up && is_enabled),
    };
    let mut rule = common.with(json!({
        "type": RULE_TYPE.show(shown.r#type),
        "compare_type": COMPARE_TYPE.show(shown.compare_type),
        "key": said(&shown.key),
        "value": shown.value,
        "invert": shown.invert,
    }));
    if let Value::Object(fields) = &mut rule {
        fields.remove("name");
    }
    rule
}
