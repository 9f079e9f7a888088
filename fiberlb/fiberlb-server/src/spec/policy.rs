//! Validates L7 policies and their rules.

use fiberlb_proto::v1::{CompareType, PolicyAction, PolicyRule, PolicySpec, RuleType};
use photon_records::Annotations;
use uuid::Uuid;

use super::{InvalidField, TEXT_BYTES_MAX, handling::is_token, notes::notes, quoted, updated_text};
use crate::{
    handling::compile_regex,
    metadata::{
        handling::{
            ActionRecord, Comparison, PartRecord, PolicyRecord, RewriteRecord, RuleRecord, WeightedPoolRecord,
        },
        records::Stamp,
    },
};

/// The same limit as Octavia's.
const RULES_MAX: usize = 50;
const POOLS_MAX: usize = 16;
const WEIGHT_MAX: u32 = 1_000;
const URL_BYTES_MAX: usize = 2_048;
const REDIRECT_STATUSES: [u32; 5] = [301, 302, 303, 307, 308];

/// The fields of a policy's current action, used as defaults in an update.
#[derive(Debug, Default)]
struct ActionFields {
    pools: Vec<WeightedPoolRecord>,
    rewrite: RewriteRecord,
    url: Option<String>,
    prefix: Option<String>,
    status: Option<u16>,
}

/// The names and weights of the pools that a specification forwards to.
pub(crate) fn weights(spec: &PolicySpec) -> Result<Vec<(&str, u32)>, InvalidField> {
    let reject = |accepted: &str| Err(InvalidField::new("weighted_pools", "this split", accepted));
    match (spec.redirect_pool(), &spec.weighted_pools[..]) {
        ("", []) => Ok(Vec::new()),
        (pool, []) => Ok(vec![(pool, 1)]),
        ("", pools) if pools.len() > POOLS_MAX => reject(&format!("at most {POOLS_MAX} pools")),
        ("", pools) => match pools.iter().map(|share| share.weight).max() {
            Some(1..=WEIGHT_MAX) => {
                Ok(pools.iter().map(|share| (share.pool.as_str(), share.weight)).collect())
            }
            _ => reject(&format!("weights from 0 to {WEIGHT_MAX}, not all 0")),
        },
        _ => reject("either weighted_pools or redirect_pool"),
    }
}

/// Validates a policy spec and merges it into the current record. `pools` are its [`weights`] with the names
/// resolved. New rules have nil IDs.
pub(crate) fn policy(
    spec: &PolicySpec,
    current: Option<PolicyRecord>,
    pools: Vec<WeightedPoolRecord>,
) -> Result<PolicyRecord, InvalidField> {
    let action = action(spec, current.as_ref().map(|current| &current.action), pools)?;
    let current = current.unwrap_or_else(|| PolicyRecord {
        id: Uuid::nil(),
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        action: ActionRecord::Reject,
        rules: Vec::new(),
        stamp: Stamp::default(),
        notes: Annotations::default(),
    });
    let rules: Vec<RuleRecord> = match &spec.rules {
        Some(requested) if requested.rules.len() > RULES_MAX => {
            let found = format!("a list of {}", requested.rules.len());
            return Err(InvalidField::new("rules", found, format!("at most {RULES_MAX}")));
        }
        Some(requested) => {
            let rules = requested.rules.iter().enumerate();
            let rule = |(index, requested)| {
                rule(requested, &current.rules).map_err(|error| error.in_list("rules", index))
            };
            rules.map(rule).collect::<Result<_, _>>()?
        }
        None => current.rules,
    };
    Ok(PolicyRecord {
        name: super::updated_name(spec.name.as_deref(), current.name)?,
        description: updated_text("description", spec.description.as_deref(), current.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(current.is_enabled),
        action,
        rules,
        notes: notes(spec.notes.as_ref(), current.notes)?,
        ..current
    })
}

fn action(
    spec: &PolicySpec,
    current: Option<&ActionRecord>,
    pools: Vec<WeightedPoolRecord>,
) -> Result<ActionRecord, InvalidField> {
    use PolicyAction::{RedirectPrefix, RedirectToPool, RedirectToUrl, Reject, Unspecified};
    let non_empty = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
    let url = non_empty(&spec.redirect_url);
    let prefix = non_empty(&spec.redirect_prefix);
    for (field, text) in [("redirect_url", &url), ("redirect_prefix", &prefix)] {
        super::rewrite::validate_placeholders(field, text.as_deref().unwrap_or_default(), &["{host}"])?;
    }
    let has_pool = !pools.is_empty();
    let has_url = url.is_some();
    let has_prefix = prefix.is_some();
    let kind = match PolicyAction::try_from(spec.action) {
        Ok(Unspecified) if has_pool => RedirectToPool,
        Ok(Unspecified) if has_url => RedirectToUrl,
        Ok(Unspecified) if has_prefix => RedirectPrefix,
        Ok(Unspecified) => current.map_or(Unspecified, action_kind),
        Ok(kind) => kind,
        Err(_unknown) => Unspecified,
    };
    // Reject the fields that this action would ignore.
    let is_redirect = matches!(kind, RedirectToUrl | RedirectPrefix);
    for (field, is_set, is_applicable) in [
        ("redirect_pool", has_pool, kind == RedirectToPool),
        ("rewrite", spec.rewrite.is_some(), kind == RedirectToPool),
        ("redirect_url", has_url, kind == RedirectToUrl),
        ("redirect_prefix", has_prefix, kind == RedirectPrefix),
        ("redirect_http_code", spec.redirect_http_code.is_some(), is_redirect),
    ] {
        if is_set && !is_applicable && kind != Unspecified {
            return Err(InvalidField::new(field, "a value", "no value with this action"));
        }
    }
    let current = current.map(ActionFields::from_record).unwrap_or_default();
    let status = match spec.redirect_http_code {
        Some(code) if !REDIRECT_STATUSES.contains(&code) => {
            return Err(InvalidField::new("redirect_http_code", code, "301, 302, 303, 307 or 308"));
        }
        Some(code) => u16::try_from(code).unwrap_or(302),
        None => current.status.unwrap_or(302),
    };
    Ok(match kind {
        Reject => ActionRecord::Reject,
        RedirectToUrl => {
            ActionRecord::RedirectToUrl { url: validate_url("redirect_url", url.or(current.url))?, status }
        }
        RedirectPrefix => ActionRecord::RedirectPrefix {
            prefix: validate_url("redirect_prefix", prefix.or(current.prefix))?,
            status,
        },
        RedirectToPool => {
            let pools = if has_pool { pools } else { current.pools };
            let rewrite =
                super::rewrite::rewrite(spec.rewrite.as_ref(), spec.clear_rewrite, current.rewrite)?;
            match pools[..] {
                [] => {
                    return Err(InvalidField::new(
                        "redirect_pool",
                        "nothing",
                        "a pool of the same load balancer",
                    ));
                }
                [only] if rewrite == RewriteRecord::default() => {
                    ActionRecord::RedirectToPool { pool: only.pool }
                }
                _ => ActionRecord::Forward { pools, rewrite },
            }
        }
        Unspecified => {
            let accepted = "REJECT, REDIRECT_TO_URL, REDIRECT_PREFIX or REDIRECT_TO_POOL";
            return Err(InvalidField::new("action", spec.action, accepted));
        }
    })
}

fn action_kind(action: &ActionRecord) -> PolicyAction {
    match action {
        ActionRecord::Reject => PolicyAction::Reject,
        ActionRecord::RedirectToUrl { .. } => PolicyAction::RedirectToUrl,
        ActionRecord::RedirectPrefix { .. } => PolicyAction::RedirectPrefix,
        ActionRecord::RedirectToPool { .. } | ActionRecord::Forward { .. } => PolicyAction::RedirectToPool,
    }
}

impl ActionFields {
    fn from_record(action: &ActionRecord) -> Self {
        let defaults = Self::default();
        match action.clone() {
            ActionRecord::Reject => defaults,
            ActionRecord::RedirectToUrl { url, status } => {
                Self { url: Some(url), status: Some(status), ..defaults }
            }
            ActionRecord::RedirectPrefix { prefix, status } => {
                Self { prefix: Some(prefix), status: Some(status), ..defaults }
            }
            ActionRecord::RedirectToPool { pool } => {
                Self { pools: vec![WeightedPoolRecord { pool, weight: 1 }], ..defaults }
            }
            ActionRecord::Forward { pools, rewrite } => Self { pools, rewrite, ..defaults },
        }
    }
}

/// Validates a redirect URL, which is copied into responses unescaped.
fn validate_url(field: &str, requested: Option<String>) -> Result<String, InvalidField> {
    let requested = requested.unwrap_or_default();
    let rest = ["http://", "https://"].into_iter().find_map(|scheme| requested.strip_prefix(scheme));
    let is_url = rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with('/'))
        && requested.len() <= URL_BYTES_MAX
        && requested.bytes().all(|byte| byte.is_ascii_graphic());
    match is_url {
        true => Ok(requested),
        false => Err(InvalidField::new(
            field,
            quoted(&requested),
            "a URL such as https://www.example.org/ or https://{host}/",
        )),
    }
}

fn rule(requested: &PolicyRule, current: &[RuleRecord]) -> Result<RuleRecord, InvalidField> {
    let part = rule_part(requested)?;
    let comparison = comparison(requested.compare_type)?;
    if part == PartRecord::FileType && !matches!(comparison, Comparison::EqualTo | Comparison::Regex) {
        return Err(InvalidField::new(
            "compare_type",
            requested.compare_type().as_str_name(),
            "EQUAL_TO or REGEX for a FILE_TYPE",
        ));
    }
    let value = updated_text("value", Some(&requested.value), String::new())?;
    if value.is_empty() {
        return Err(InvalidField::new("value", "nothing", format!("1 to {TEXT_BYTES_MAX} bytes")));
    }
    if matches!(part, PartRecord::HasCertificate | PartRecord::VerifyResult) {
        validate_scalar_rule(&part, comparison, &value)?;
    }
    if comparison == Comparison::Regex
        && let Err(reason) = compile_regex(&value, part == PartRecord::HostName)
    {
        let accepted = format!("a regular expression without look-around or backreferences ({reason})");
        return Err(InvalidField::new("value", quoted(&value), accepted));
    }
    let (id, current_notes) = match requested.id.as_str() {
        "" => (Uuid::nil(), Annotations::default()),
        id => {
            let requested_id = id.parse::<Uuid>().ok();
            let existing = current.iter().find(|existing| requested_id == Some(existing.id));
            let existing = existing.map(|existing| (existing.id, existing.notes.clone()));
            existing.ok_or_else(|| {
                InvalidField::new(
                    "id",
                    quoted(id),
                    "the ID of one of the policy's rules, or empty for a new rule",
                )
            })?
        }
    };
    let is_enabled = requested.admin_state_up.unwrap_or(true);
    let notes = notes(requested.notes.as_ref(), current_notes)?;
    Ok(RuleRecord {
        id,
        is_enabled,
        part,
        comparison,
        value,
        is_inverted: requested.invert,
        times_unix_ms: None,
        notes,
    })
}

/// Validates a boolean or numeric rule, which supports only `EQUAL_TO`.
fn validate_scalar_rule(part: &PartRecord, comparison: Comparison, value: &str) -> Result<(), InvalidField> {
    let (is_accepted, accepted) = match part {
        PartRecord::HasCertificate => (value.eq_ignore_ascii_case("true"), "true; negate it with `invert`"),
        _ => (value.parse::<u32>().is_ok_and(|code| code.to_string() == value), "a number, such as 0"),
    };
    if comparison != Comparison::EqualTo {
        return Err(InvalidField::new(
            "compare_type",
            "another comparison",
            "EQUAL_TO for SSL_CONN_HAS_CERT and SSL_VERIFY_RESULT",
        ));
    }
    if is_accepted { Ok(()) } else { Err(InvalidField::new("value", quoted(value), accepted)) }
}

fn rule_part(requested: &PolicyRule) -> Result<PartRecord, InvalidField> {
    let kind = RuleType::try_from(requested.r#type);
    let has_key = matches!(kind, Ok(RuleType::Header | RuleType::Cookie | RuleType::SslDnField));
    if has_key && (requested.key.len() > TEXT_BYTES_MAX || !is_token(&requested.key)) {
        return Err(InvalidField::new(
            "key",
            quoted(&requested.key),
            "the name of a header, a cookie or a field",
        ));
    }
    if !has_key && !requested.key.is_empty() {
        return Err(InvalidField::new(
            "key",
            quoted(&requested.key),
            "no value, unless the type is HEADER, COOKIE or SSL_DN_FIELD",
        ));
    }
    let key = requested.key.clone();
    Ok(match kind {
        Ok(RuleType::HostName) => PartRecord::HostName,
        Ok(RuleType::Path) => PartRecord::Path,
        Ok(RuleType::FileType) => PartRecord::FileType,
        Ok(RuleType::Header) => PartRecord::Header(key),
        Ok(RuleType::Cookie) => PartRecord::Cookie(key),
        Ok(RuleType::SslConnHasCert) => PartRecord::HasCertificate,
        Ok(RuleType::SslVerifyResult) => PartRecord::VerifyResult,
        Ok(RuleType::SslDnField) => PartRecord::SubjectField(key),
        Ok(RuleType::Unspecified) | Err(_) => {
            let accepted = "HOST_NAME, PATH, FILE_TYPE, HEADER, COOKIE, SSL_CONN_HAS_CERT, SSL_VERIFY_RESULT or \
                            SSL_DN_FIELD";
            return Err(InvalidField::new("type", requested.r#type, accepted));
        }
    })
}

fn comparison(requested: i32) -> Result<Comparison, InvalidField> {
    Ok(match CompareType::try_from(requested) {
        Ok(CompareType::Unspecified | CompareType::EqualTo) => Comparison::EqualTo,
        Ok(CompareType::StartsWith) => Comparison::StartsWith,
        Ok(CompareType::EndsWith) => Comparison::EndsWith,
        Ok(CompareType::Contains) => Comparison::Contains,
        Ok(CompareType::Regex) => Comparison::Regex,
        Err(_unknown) => {
            let accepted = "EQUAL_TO, STARTS_WITH, ENDS_WITH, CONTAINS or REGEX";
            return Err(InvalidField::new("compare_type", requested, accepted));
        }
    })
}

#[cfg(test)]
mod tests;
