//! Policies and their rules, as people ask for them.

use fiberlb_proto::v1::{CompareType, PolicyAction, PolicyRule, PolicySpec, RuleType};
use uuid::Uuid;

use super::{Invalid, TEXT_BYTES_MAX, handling::is_token, notes::notes, quoted, text};
use crate::{
    handling::regex,
    metadata::{
        handling::{
            ActionRecord, Comparison, PartRecord, PolicyRecord, RewriteRecord, RuleRecord, WeightedPoolRecord,
        },
        notes::Notes,
        records::Stamp,
    },
};

/// As many as in Octavia's own limits.
const RULES_MAX: usize = 50;
const POOLS_MAX: usize = 16;
const WEIGHT_MAX: u32 = 1_000;
const URL_BYTES_MAX: usize = 2_048;
const STATUSES: [u32; 5] = [301, 302, 303, 307, 308];

/// What is told of an action, or was told before.
#[derive(Debug, Default)]
struct ActionFields {
    pools: Vec<WeightedPoolRecord>,
    rewrite: RewriteRecord,
    url: Option<String>,
    prefix: Option<String>,
    status: Option<u16>,
}

/// The names and weights of the pools that a specification forwards to.
pub(crate) fn weights(spec: &PolicySpec) -> Result<Vec<(&str, u32)>, Invalid> {
    let refuse = |accepted: &str| Err(Invalid::new("weighted_pools", "this split", accepted));
    match (spec.redirect_pool(), &spec.weighted_pools[..]) {
        ("", []) => Ok(Vec::new()),
        (pool, []) => Ok(vec![(pool, 1)]),
        ("", pools) if pools.len() > POOLS_MAX => refuse(&format!("at most {POOLS_MAX} pools")),
        ("", pools) => match pools.iter().map(|share| share.weight).max() {
            Some(1..=WEIGHT_MAX) => {
                Ok(pools.iter().map(|share| (share.pool.as_str(), share.weight)).collect())
            }
            _ => refuse(&format!("weights from 0 to {WEIGHT_MAX}, not all 0")),
        },
        _ => refuse("either weighted_pools or redirect_pool"),
    }
}

/// A policy. `pools` are its [`weights`], looked up. New rules have no ids yet.
pub(crate) fn policy(
    spec: &PolicySpec,
    before: Option<PolicyRecord>,
    pools: Vec<WeightedPoolRecord>,
) -> Result<PolicyRecord, Invalid> {
    let action = action(spec, before.as_ref().map(|before| &before.action), pools)?;
    let before = before.unwrap_or_else(|| PolicyRecord {
        id: Uuid::nil(),
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        action: ActionRecord::Reject,
        rules: Vec::new(),
        stamp: Stamp::default(),
        notes: Notes::default(),
    });
    let rules: Vec<RuleRecord> = match &spec.rules {
        Some(wanted) if wanted.rules.len() > RULES_MAX => {
            let found = format!("a list of {}", wanted.rules.len());
            return Err(Invalid::new("rules", found, format!("at most {RULES_MAX}")));
        }
        Some(wanted) => {
            let rules = wanted.rules.iter().enumerate();
            let rule =
                |(index, wanted)| rule(wanted, &before.rules).map_err(|error| error.within("rules", index));
            rules.map(rule).collect::<Result<_, _>>()?
        }
        None => before.rules,
    };
    Ok(PolicyRecord {
        name: super::name(spec.name.as_deref(), before.name)?,
        description: text("description", spec.description.as_deref(), before.description)?,
        is_enabled: spec.admin_state_up.unwrap_or(before.is_enabled),
        action,
        rules,
        notes: notes(spec.notes.as_ref(), before.notes)?,
        ..before
    })
}

fn action(
    spec: &PolicySpec,
    before: Option<&ActionRecord>,
    pools: Vec<WeightedPoolRecord>,
) -> Result<ActionRecord, Invalid> {
    use PolicyAction::{RedirectPrefix, RedirectToPool, RedirectToUrl, Reject, Unspecified};
    let told = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
    let (url, prefix) = (told(&spec.redirect_url), told(&spec.redirect_prefix));
    let (is_pool, is_url, is_prefix) = (!pools.is_empty(), url.is_some(), prefix.is_some());
    let kind = match PolicyAction::try_from(spec.action) {
        Ok(Unspecified) if is_pool => RedirectToPool,
        Ok(Unspecified) if is_url => RedirectToUrl,
        Ok(Unspecified) if is_prefix => RedirectPrefix,
        Ok(Unspecified) => before.map_or(Unspecified, kind),
        Ok(kind) => kind,
        Err(_unknown) => Unspecified,
    };
    // What would do nothing is refused.
    let is_redirect = matches!(kind, RedirectToUrl | RedirectPrefix);
    for (field, is_told, is_of) in [
        ("redirect_pool", is_pool, kind == RedirectToPool),
        ("rewrite", spec.rewrite.is_some(), kind == RedirectToPool),
        ("redirect_url", is_url, kind == RedirectToUrl),
        ("redirect_prefix", is_prefix, kind == RedirectPrefix),
        ("redirect_http_code", spec.redirect_http_code.is_some(), is_redirect),
    ] {
        if is_told && !is_of && kind != Unspecified {
            return Err(Invalid::new(field, "a value", "no value with this action"));
        }
    }
    let before = before.map(ActionFields::read).unwrap_or_default();
    let status = match spec.redirect_http_code {
        Some(code) if !STATUSES.contains(&code) => {
            return Err(Invalid::new("redirect_http_code", code, "301, 302, 303, 307 or 308"));
        }
        Some(code) => u16::try_from(code).unwrap_or(302),
        None => before.status.unwrap_or(302),
    };
    Ok(match kind {
        Reject => ActionRecord::Reject,
        RedirectToUrl => {
            ActionRecord::RedirectToUrl { url: self::url("redirect_url", url.or(before.url))?, status }
        }
        RedirectPrefix => ActionRecord::RedirectPrefix {
            prefix: self::url("redirect_prefix", prefix.or(before.prefix))?,
            status,
        },
        RedirectToPool => {
            let pools = if is_pool { pools } else { before.pools };
            let rewrite = super::rewrite::rewrite(spec.rewrite.as_ref(), spec.clear_rewrite, before.rewrite)?;
            match pools[..] {
                [] => {
                    return Err(Invalid::new("redirect_pool", "nothing", "a pool of the same load balancer"));
                }
                [only] if rewrite == RewriteRecord::default() => {
                    ActionRecord::RedirectToPool { pool: only.pool }
                }
                _ => ActionRecord::Forward { pools, rewrite },
            }
        }
        Unspecified => {
            let accepted = "REJECT, REDIRECT_TO_URL, REDIRECT_PREFIX or REDIRECT_TO_POOL";
            return Err(Invalid::new("action", spec.action, accepted));
        }
    })
}

fn kind(action: &ActionRecord) -> PolicyAction {
    match action {
        ActionRecord::Reject => PolicyAction::Reject,
        ActionRecord::RedirectToUrl { .. } => PolicyAction::RedirectToUrl,
        ActionRecord::RedirectPrefix { .. } => PolicyAction::RedirectPrefix,
        ActionRecord::RedirectToPool { .. } | ActionRecord::Forward { .. } => PolicyAction::RedirectToPool,
    }
}

impl ActionFields {
    fn read(action: &ActionRecord) -> Self {
        let none = Self::default();
        match action.clone() {
            ActionRecord::Reject => none,
            ActionRecord::RedirectToUrl { url, status } => {
                Self { url: Some(url), status: Some(status), ..none }
            }
            ActionRecord::RedirectPrefix { prefix, status } => {
                Self { prefix: Some(prefix), status: Some(status), ..none }
            }
            ActionRecord::RedirectToPool { pool } => {
                Self { pools: vec![WeightedPoolRecord { pool, weight: 1 }], ..none }
            }
            ActionRecord::Forward { pools, rewrite } => Self { pools, rewrite, ..none },
        }
    }
}

/// A URL that is written into answers as it is.
fn url(field: &str, wanted: Option<String>) -> Result<String, Invalid> {
    let wanted = wanted.unwrap_or_default();
    let rest = ["http://", "https://"].into_iter().find_map(|scheme| wanted.strip_prefix(scheme));
    let is_url = rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with('/'))
        && wanted.len() <= URL_BYTES_MAX
        && wanted.bytes().all(|byte| byte.is_ascii_graphic());
    match is_url {
        true => Ok(wanted),
        false => Err(Invalid::new(
            field,
            quoted(&wanted),
            "a URL such as https://www.example.org/ or https://{host}/",
        )),
    }
}

fn rule(wanted: &PolicyRule, before: &[RuleRecord]) -> Result<RuleRecord, Invalid> {
    let part = part(wanted)?;
    let comparison = comparison(wanted.compare_type)?;
    if part == PartRecord::FileType && !matches!(comparison, Comparison::EqualTo | Comparison::Regex) {
        return Err(Invalid::new(
            "compare_type",
            wanted.compare_type().as_str_name(),
            "EQUAL_TO or REGEX for a FILE_TYPE",
        ));
    }
    let value = text("value", Some(&wanted.value), String::new())?;
    if value.is_empty() {
        return Err(Invalid::new("value", "nothing", format!("1 to {TEXT_BYTES_MAX} bytes")));
    }
    if matches!(part, PartRecord::HasCertificate | PartRecord::VerifyResult) {
        plain(&part, comparison, &value)?;
    }
    if comparison == Comparison::Regex
        && let Err(why) = regex(&value, part == PartRecord::HostName)
    {
        let accepted = format!("a regular expression without look-around or backreferences ({why})");
        return Err(Invalid::new("value", quoted(&value), accepted));
    }
    let (id, before) = match wanted.id.as_str() {
        "" => (Uuid::nil(), Notes::default()),
        id => {
            let wanted = id.parse::<Uuid>().ok();
            let known = before.iter().find(|known| wanted == Some(known.id));
            let known = known.map(|known| (known.id, known.notes.clone()));
            known.ok_or_else(|| {
                Invalid::new("id", quoted(id), "the ID of one of the policy's rules, or empty for a new rule")
            })?
        }
    };
    let is_enabled = wanted.admin_state_up.unwrap_or(true);
    let notes = notes(wanted.notes.as_ref(), before)?;
    Ok(RuleRecord {
        id,
        is_enabled,
        part,
        comparison,
        value,
        is_inverted: wanted.invert,
        times_unix_ms: None,
        notes,
    })
}

/// What is no text has one way to be compared.
fn plain(part: &PartRecord, comparison: Comparison, value: &str) -> Result<(), Invalid> {
    let (is_accepted, accepted) = match part {
        PartRecord::HasCertificate => (value.eq_ignore_ascii_case("true"), "true; negate it with `invert`"),
        _ => (value.parse::<u32>().is_ok_and(|code| code.to_string() == value), "a number, such as 0"),
    };
    if comparison != Comparison::EqualTo {
        return Err(Invalid::new(
            "compare_type",
            "another way",
            "EQUAL_TO for SSL_CONN_HAS_CERT and SSL_VERIFY_RESULT",
        ));
    }
    if is_accepted { Ok(()) } else { Err(Invalid::new("value", quoted(value), accepted)) }
}

fn part(wanted: &PolicyRule) -> Result<PartRecord, Invalid> {
    let kind = RuleType::try_from(wanted.r#type);
    let has_key = matches!(kind, Ok(RuleType::Header | RuleType::Cookie | RuleType::SslDnField));
    if has_key && (wanted.key.len() > TEXT_BYTES_MAX || !is_token(&wanted.key)) {
        return Err(Invalid::new("key", quoted(&wanted.key), "the name of a header, a cookie or a field"));
    }
    if !has_key && !wanted.key.is_empty() {
        return Err(Invalid::new(
            "key",
            quoted(&wanted.key),
            "nothing, unless the type is HEADER, COOKIE or SSL_DN_FIELD",
        ));
    }
    let key = wanted.key.clone();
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
            return Err(Invalid::new("type", wanted.r#type, accepted));
        }
    })
}

fn comparison(wanted: i32) -> Result<Comparison, Invalid> {
    Ok(match CompareType::try_from(wanted) {
        Ok(CompareType::Unspecified | CompareType::EqualTo) => Comparison::EqualTo,
        Ok(CompareType::StartsWith) => Comparison::StartsWith,
        Ok(CompareType::EndsWith) => Comparison::EndsWith,
        Ok(CompareType::Contains) => Comparison::Contains,
        Ok(CompareType::Regex) => Comparison::Regex,
        Err(_unknown) => {
            let accepted = "EQUAL_TO, STARTS_WITH, ENDS_WITH, CONTAINS or REGEX";
            return Err(Invalid::new("compare_type", wanted, accepted));
        }
    })
}

#[cfg(test)]
mod tests;
