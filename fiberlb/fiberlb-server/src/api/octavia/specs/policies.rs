//! Parses L7 policies and their rules.

use fiberlb_proto::v1::{PolicyAction, PolicyRule, PolicyRules, PolicySpec, RuleType};

use super::{
    super::enums::{COMPARE_TYPE, POLICY_ACTION, RULE_TYPE},
    Fault, Fields,
};

/// Parses a policy. The caller reads `listener_id`. As in Octavia, fields that do not apply to the action are
/// ignored.
pub(in crate::api::octavia) fn policy(mut fields: Fields, is_new: bool) -> Result<PolicySpec, Fault> {
    let action =
        if is_new { Some(fields.required_text("action")?) } else { fields.non_empty_text("action")? };
    let action = action.map(|name| POLICY_ACTION.parse(&name)).transpose()?.unwrap_or_default();
    let applies_to = |candidate: PolicyAction| action == 0 || action == i32::from(candidate);
    let is_redirect = applies_to(PolicyAction::RedirectToUrl) || applies_to(PolicyAction::RedirectPrefix);
    let code = match fields.ensure_present("redirect_http_code") {
        Ok(()) => fields.number("redirect_http_code", 0)?,
        Err(_null) => fields.take("redirect_http_code").and(None),
    };
    let rules = if is_new { fields.list("rules", "rule")? } else { Vec::new() };
    let rules = rules.into_iter().map(|fields| rule(fields, None)).collect::<Result<Vec<_>, _>>()?;
    let spec = PolicySpec {
        name: fields.text("name")?,
        description: fields.text("description")?,
        admin_state_up: fields.flag("admin_state_up")?,
        action,
        redirect_pool: fields.text("redirect_pool_id")?.filter(|_| applies_to(PolicyAction::RedirectToPool)),
        redirect_url: fields.text("redirect_url")?.filter(|_| applies_to(PolicyAction::RedirectToUrl)),
        redirect_prefix: fields.text("redirect_prefix")?.filter(|_| applies_to(PolicyAction::RedirectPrefix)),
        redirect_http_code: code.filter(|_| is_redirect),
        position: fields.number("position", i32::MAX.into())?,
        rules: is_new.then_some(PolicyRules { rules }),
        notes: fields.notes(&[])?,
        ..PolicySpec::default()
    };
    fields.end().map(|()| spec)
}

/// Parses a rule. In an update, omitted fields keep their values from `current`.
pub(in crate::api::octavia) fn rule(
    mut fields: Fields,
    current: Option<PolicyRule>,
) -> Result<PolicyRule, Fault> {
    if current.is_none() {
        // Octavia requires these fields.
        for name in ["type", "compare_type", "value"] {
            fields.ensure_present(name)?;
        }
    }
    let current = current.unwrap_or_default();
    let kind = fields.non_empty_text("type")?;
    let comparison = fields.non_empty_text("compare_type")?;
    let kind = kind.map_or(Ok(current.r#type), |name| RULE_TYPE.parse(&name))?;
    let has_key = [RuleType::Header, RuleType::Cookie, RuleType::SslDnField].map(i32::from).contains(&kind);
    let rule = PolicyRule {
        r#type: kind,
        compare_type: comparison.map_or(Ok(current.compare_type), |name| COMPARE_TYPE.parse(&name))?,
        key: fields.text("key")?.unwrap_or(current.key),
        value: fields.text("value")?.unwrap_or(current.value),
        invert: fields.flag("invert")?.unwrap_or(current.invert),
        admin_state_up: fields.flag("admin_state_up")?.or(current.admin_state_up),
        notes: fields.notes(&[])?,
        id: current.id,
        ..PolicyRule::default()
    };
    fields.end()?;
    Ok(if has_key { rule } else { PolicyRule { key: String::new(), ..rule } })
}
