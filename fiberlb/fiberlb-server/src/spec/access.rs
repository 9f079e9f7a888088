//! Validates access rules and htpasswd files.

use std::collections::BTreeMap;

use fiberlb_proto::v1::{AccessPaths, AccessRuleSpec, Cidrs};
use percent_encoding::{CONTROLS, utf8_percent_encode};
use uuid::Uuid;

use super::{
    InvalidField, TEXT_BYTES_MAX,
    acme::normalize_host,
    handling::{is_token, parse_cidrs},
    quoted,
    rewrite::RESERVED,
    validate_len,
};
use crate::{
    handling::{is_canonical_path, rewrite::is_same_header},
    metadata::access::{AccessRuleRecord, LoginRecord, PasswordHash},
    passwords,
};

const RULES_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 63;
const HOSTS_MAX: usize = 100;
const PATHS_MAX: usize = 32;
const METHODS_MAX: usize = 16;
const HEADERS_MAX: usize = 32;
const AUTH_PATH_BYTES_MAX: usize = 2_048;
/// This many fit in the listener's record.
const USERS_MAX: usize = 1_000;

/// Validates a spec and merges it into the current record, which is empty but for its name on creation.
/// `pool` is the resolved `auth_pool`.
pub(crate) fn access_rule(
    spec: &AccessRuleSpec,
    current: AccessRuleRecord,
    pool: Option<Uuid>,
) -> Result<AccessRuleRecord, InvalidField> {
    validate_name(&current.name)?;
    let cidrs = |field, requested: &Option<Cidrs>, current| match requested {
        Some(list) => parse_cidrs(field, &list.cidrs),
        None => Ok(current),
    };
    let rule = AccessRuleRecord {
        hosts: match &spec.hosts {
            Some(list) => hosts(&list.hosts)?,
            None => current.hosts,
        },
        paths: paths("paths", spec.paths.as_ref(), current.paths)?,
        except_paths: paths("except_paths", spec.except_paths.as_ref(), current.except_paths)?,
        except_methods: match &spec.except_methods {
            Some(list) => methods(&list.methods)?,
            None => current.except_methods,
        },
        allowed_cidrs: cidrs("allowed_cidrs", &spec.allowed_cidrs, current.allowed_cidrs)?,
        denied_cidrs: cidrs("denied_cidrs", &spec.denied_cidrs, current.denied_cidrs)?,
        no_login_cidrs: cidrs("no_login_cidrs", &spec.no_login_cidrs, current.no_login_cidrs)?,
        login: login(spec, current.login, pool)?,
        ..current
    };
    if rule.except_paths.iter().any(|path| path == "/") {
        return Err(InvalidField::new(
            "except_paths",
            quoted("/"),
            "a path that leaves something to protect",
        ));
    }
    if rule.login.is_none() && !rule.no_login_cidrs.is_empty() {
        return Err(InvalidField::new("no_login_cidrs", "a list", "no value without basic or forward auth"));
    }
    if rule.login.is_none() && rule.allowed_cidrs.is_empty() && rule.denied_cidrs.is_empty() {
        let accepted = "allowed or denied networks, basic auth or forward auth";
        return Err(InvalidField::new("spec", "a rule that admits every request", accepted));
    }
    Ok(rule)
}

/// Checks the limits on all rules of a listener.
pub(crate) fn ensure_access_rules_fit(rules: &[AccessRuleRecord]) -> Result<(), InvalidField> {
    validate_len("access rules", rules, RULES_MAX)?;
    match rules.iter().map(AccessRuleRecord::user_count).sum::<usize>() {
        ..=USERS_MAX => Ok(()),
        count => Err(too_many_users(count)),
    }
}

fn too_many_users(count: usize) -> InvalidField {
    let accepted = format!("at most {USERS_MAX} per listener; use forward auth for more");
    InvalidField::new("htpasswd", format!("a total of {count} users"), accepted)
}

/// The name is copied into `WWW-Authenticate` unescaped.
fn validate_name(name: &str) -> Result<(), InvalidField> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    let accepted = format!("1 to {NAME_BYTES_MAX} letters, digits, '.', '_' and '-'");
    Err(InvalidField::new("name", quoted(name), accepted))
}

fn hosts(names: &[String]) -> Result<Vec<String>, InvalidField> {
    validate_len("hosts", names, HOSTS_MAX)?;
    names.iter().map(|name| normalize_host("hosts", name)).collect()
}

fn methods(names: &[String]) -> Result<Vec<String>, InvalidField> {
    validate_len("except_methods", names, METHODS_MAX)?;
    let validate = |name: &String| {
        let is_valid = name.len() <= NAME_BYTES_MAX && is_token(name);
        let invalid = || InvalidField::new("except_methods", quoted(name), "a method, such as OPTIONS");
        is_valid.then(|| name.to_ascii_uppercase()).ok_or_else(invalid)
    };
    names.iter().map(validate).collect()
}

fn paths(
    field: &str,
    requested: Option<&AccessPaths>,
    current: Vec<String>,
) -> Result<Vec<String>, InvalidField> {
    let Some(AccessPaths { paths }) = requested else { return Ok(current) };
    validate_len(field, paths, PATHS_MAX)?;
    let validate = |text: &String| {
        let path = utf8_percent_encode(text, CONTROLS).to_string().replace(' ', "%20");
        let is_plain = !text.contains(['*', '?', '#']) && !text.contains(char::is_control);
        if is_plain && path.len() <= TEXT_BYTES_MAX && is_canonical_path(&path) {
            return Ok(path);
        }
        let accepted = "a path prefix such as /admin, without wildcards, dot segments or a query";
        Err(InvalidField::new(field, quoted(text), accepted))
    };
    paths.iter().map(validate).collect()
}

fn login(
    spec: &AccessRuleSpec,
    current: Option<LoginRecord>,
    pool: Option<Uuid>,
) -> Result<Option<LoginRecord>, InvalidField> {
    match (basic_auth(spec, current.as_ref())?, forward_auth(spec, current.as_ref(), pool)?) {
        (Some(_), Some(_)) => {
            let accepted = "either basic auth or forward auth in one rule; clear the other, or add a rule";
            Err(InvalidField::new("spec", "a rule with both logins", accepted))
        }
        (basic, forward) => Ok(basic.or(forward)),
    }
}

fn basic_auth(
    spec: &AccessRuleSpec,
    current: Option<&LoginRecord>,
) -> Result<Option<LoginRecord>, InvalidField> {
    let (mut users, mut user_header) = match current.cloned() {
        Some(LoginRecord::Basic { users, user_header }) => (users, user_header),
        _ => Default::default(),
    };
    match spec.htpasswd.as_deref() {
        None => {}
        Some("") => users.clear(),
        Some(text) => users = parse_htpasswd(text)?,
    }
    match spec.user_header.as_deref() {
        None => {}
        Some("") => user_header = None,
        Some(name) if users.is_empty() => {
            return Err(InvalidField::new("user_header", quoted(name), "no value without basic auth"));
        }
        Some(name) => user_header = Some(identity_header("user_header", name)?),
    }
    Ok((!users.is_empty()).then_some(LoginRecord::Basic { users, user_header }))
}

fn forward_auth(
    spec: &AccessRuleSpec,
    current: Option<&LoginRecord>,
    requested_pool: Option<Uuid>,
) -> Result<Option<LoginRecord>, InvalidField> {
    let (current_pool, mut path, mut headers) = match current.cloned() {
        Some(LoginRecord::Forward { pool, path, headers }) => (Some(pool), path, headers),
        _ => (None, "/".to_owned(), Vec::new()),
    };
    let names = spec.auth_headers.as_ref().map(|list| &list.names[..]);
    let pool = if spec.auth_pool.is_some() { requested_pool } else { current_pool };
    let Some(pool) = pool else {
        let has_headers = names.is_some_and(|names| !names.is_empty());
        for (field, is_set) in [("auth_path", !spec.auth_path().is_empty()), ("auth_headers", has_headers)] {
            if is_set {
                return Err(InvalidField::new(field, "a value", "no value without forward auth"));
            }
        }
        return Ok(None);
    };
    if let Some(requested) = spec.auth_path.as_deref() {
        path = auth_path(requested)?;
    }
    if let Some(names) = names {
        validate_len("auth_headers", names, HEADERS_MAX)?;
        let validate = |name: &String| identity_header("auth_headers", name);
        headers = names.iter().map(validate).collect::<Result<_, _>>()?;
    }
    Ok(Some(LoginRecord::Forward { pool, path, headers }))
}

/// The path is copied into requests unescaped.
fn auth_path(text: &str) -> Result<String, InvalidField> {
    let path = if text.is_empty() { "/" } else { text };
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && byte != b'#';
    if path.starts_with('/') && path.len() <= AUTH_PATH_BYTES_MAX && path.bytes().all(is_allowed) {
        return Ok(path.to_owned());
    }
    let accepted = "a percent-encoded path, such as /api/authz/forward-auth";
    Err(InvalidField::new("auth_path", quoted(text), accepted))
}

fn identity_header(field: &str, name: &str) -> Result<String, InvalidField> {
    if name.len() > TEXT_BYTES_MAX || !is_token(name) || name.contains('*') {
        return Err(InvalidField::new(field, quoted(name), "a header name, such as Remote-User"));
    }
    let mut reserved = RESERVED.iter().chain(&["host"]);
    if reserved.any(|other| is_same_header(name.as_bytes(), other)) {
        let accepted = format!("any header except host, {}", RESERVED.join(", "));
        return Err(InvalidField::new(field, quoted(name), accepted));
    }
    Ok(name.to_owned())
}

/// Errors name only the line, since its text may be a password.
fn parse_htpasswd(text: &str) -> Result<BTreeMap<String, PasswordHash>, InvalidField> {
    let mut users = BTreeMap::new();
    for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
        let reject = |accepted: &str| InvalidField::new("htpasswd", format!("line {}", index + 1), accepted);
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        // As in nginx, a third field is a comment.
        let mut fields = line.split(':');
        let user = fields.next().unwrap_or_default();
        let hash = fields.next().ok_or_else(|| reject("USER:HASH, as `htpasswd -B` writes it"))?;
        if !(1..=TEXT_BYTES_MAX).contains(&user.len()) || user.contains(char::is_control) {
            return Err(reject("a user name of 1 to 255 bytes, without control characters"));
        }
        // Docker Compose files double each dollar sign.
        let hash = if hash.starts_with("$$") { hash.replace("$$", "$") } else { hash.to_owned() };
        passwords::validate(&hash).map_err(reject)?;
        if users.insert(user.to_owned(), PasswordHash(hash)).is_some() {
            return Err(reject("each user once"));
        }
    }
    match users.len() {
        0 => Err(InvalidField::new("htpasswd", "a file without users", "at least one line with USER:HASH")),
        1..=USERS_MAX => Ok(users),
        count => Err(too_many_users(count)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: &str = "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";

    fn validate(spec: &AccessRuleSpec) -> Result<AccessRuleRecord, InvalidField> {
        access_rule(spec, AccessRuleRecord { name: "a".to_owned(), ..Default::default() }, None)
    }

    #[test]
    fn htpasswd_accepts_files_of_other_tools() {
        let text = format!("\u{feff}# staff\r\n\r\nada:{HASH}:Ada L.\r\n  jürgen:{HASH}\n");
        let users = parse_htpasswd(&text).unwrap();
        assert_eq!(users.keys().collect::<Vec<_>>(), ["ada", "jürgen"]);
    }

    #[test]
    fn htpasswd_errors_name_the_line_but_not_its_text() {
        for line in ["ada:hunter2", "hunter2", &format!("eve:{HASH}")] {
            let message = parse_htpasswd(&format!("eve:{HASH}\n{line}")).unwrap_err().to_string();
            assert!(message.contains("line 2") && !message.contains("hunter2"), "{message}");
        }
        assert!(parse_htpasswd("# empty\n").is_err());
    }

    #[test]
    fn settings_without_effect_are_rejected() {
        let cidrs = Some(Cidrs { cidrs: vec!["10.0.0.0/8".to_owned()] });
        let valid = AccessRuleSpec { allowed_cidrs: cidrs.clone(), ..Default::default() };
        let paths = |path: &str| Some(AccessPaths { paths: vec![path.to_owned()] });
        assert!(validate(&valid).is_ok());
        for spec in [
            AccessRuleSpec::default(),
            AccessRuleSpec { no_login_cidrs: cidrs, ..valid.clone() },
            AccessRuleSpec { user_header: Some("X-User".to_owned()), ..valid.clone() },
            AccessRuleSpec { auth_path: Some("/auth".to_owned()), ..valid.clone() },
            AccessRuleSpec { paths: paths("/admin/*"), ..valid.clone() },
            AccessRuleSpec { paths: paths("admin"), ..valid.clone() },
            AccessRuleSpec { paths: paths("/a/../b"), ..valid.clone() },
            AccessRuleSpec { except_paths: paths("/"), ..valid.clone() },
        ] {
            assert!(validate(&spec).is_err(), "{spec:?}");
        }
    }
}
