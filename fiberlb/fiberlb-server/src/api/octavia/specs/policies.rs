//! L7 policies and their rules.

use fiberlb_proto::v1::{PolicyAction, PolicyRule, PolicyRules, PolicySpec, RuleType};

use super::{
    super::enums::{COMPARE_TYPE, POLICY_ACTION, RULE_TYPE},
    Fault, Fields,
};

/// A policy. Its listener is somewhere else. As in Octavia, what its action has no use for is ignored.
pub(in crate::api::octavia) fn policy(mut fields: Fields, is_new: bool) -> Result<PolicySpec, Fault> {
    let action = if is_new { Some(fields.needed("action")?) } else { fields.said("action")? };
    let action = action.map(|word| POLICY_ACTION.read(&word)).transpose()?.unwrap_or_default();
    let is_for = |own: PolicyAction| action == 0 || action == i32::from(own);
    let is_redirect = is_for(PolicyAction::RedirectToUrl) || is_for(PolicyAction::RedirectPrefix);
    let code = match fields.is_told("redirect_http_code") {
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
        redirect_pool: fields.text("redirect_pool_id")?.filter(|_| is_for(PolicyAction::RedirectToPool)),
        redirect_url: fields.text("redirect_url")?.filter(|_| is_for(PolicyAction::RedirectToUrl)),
        redirect_prefix: fields.text("redirect_prefix")?.filter(|_| is_for(PolicyAction::RedirectPrefix)),
        redirect_http_code: code.filter(|_| is_redirect),
        position: fields.number("position", i32::MAX.into())?,
        rules: is_new.then_some(PolicyRules { rules }),
        notes: fields.notes(&[])?,
        ..PolicySpec::default()
    };
    fields.end().map(|()| spec)
}

/// A rule. `before` is what it is now, of which stays what is not told.
pub(in crate::api::octavia) fn rule(
    mut fields: Fields,
    before: Option<PolicyRule>,
) -> Result<PolicyRule, Fault> {
    if before.is_none() {
        // Octavia insists on them.
        for name in ["type", "compare_type", "value"] {
            fields.is_told(name)?;
        }
    }
    let before = before.unwrap_or_default();
    let (kind, comparison) = (fields.said("type")?, fields.said("compare_type")?);
    let kind = kind.map_or(Ok(before.r#type), |word| RULE_TYPE.read(&word))?;
    let has_key = [RuleType::Header, RuleType::Cookie, RuleType::SslDnField].map(i32::from).contains(&kind);
    let rule = PolicyRule {
        r#type: kind,
        compare_type: comparison.map_or(Ok(before.compare_type), |word| COMPARE_TYPE.read(&word))?,
        key: fields.text("key")?.unwrap_or(before.key),
        value: fields.text("value")?.unwrap_or(before.value),
        invert: fields.flag("invert")?.unwrap_or(before.invert),
        admin_state_up: fields.flag("admin_state_up")?.or(before.admin_state_up),
        notes: fields.notes(&[])?,
        id: before.id,
        ..PolicyRule::default()
    };
    fields.end()?;
    Ok(if has_key { rule } else { PolicyRule { key: String::new(), ..rule } })
}
