//! Decides which access rules cover a request, and applies their address conditions. Pure.
//!
//! Every covering rule applies, so their order does not matter. A rule covers a path if any server could read
//! it as a protected one (`paths`), while an exception matches only the normalized path that the member gets.

mod basic;
mod forward;
mod paths;

use std::{cell::LazyCell, net::IpAddr, ptr, sync::Arc};

use fiberlb_http::Request;

pub(crate) use self::{
    basic::{BasicAuth, Credentials},
    forward::{AuthResponse, ForwardAuth},
    paths::is_canonical_path,
};
use super::{
    INDEX_PAGE, LocalResponse, normalize,
    rewrite::is_same_header,
    view::{canonical_host, host_name},
};
use crate::{
    cidr::Cidr,
    metadata::{
        access::{AccessRuleRecord, LoginRecord},
        handling::{HandlingRecord, RewriteRecord},
    },
};

/// Members verify these themselves, so clients may send them even if an auth server can replace them.
const CREDENTIAL_HEADERS: [&str; 2] = ["Authorization", "Cookie"];
/// With these, frameworks replace the path or the host that the rules have checked.
const PATH_OVERRIDE_HEADERS: [&str; 2] = ["X-Original-URL", "X-Rewrite-URL"];
const HOST_OVERRIDE_HEADERS: [&str; 2] = ["X-Forwarded-Host", "Forwarded"];
/// With these, frameworks replace the method.
const METHOD_OVERRIDE_HEADERS: [&str; 3] = ["X-HTTP-Method", "X-HTTP-Method-Override", "X-Method-Override"];

/// The compiled access rules of a listener.
#[derive(Debug)]
pub(crate) struct AccessRules {
    rules: Vec<Arc<AccessRule>>,
    /// The headers that members never get from clients, on any route.
    reserved_headers: Vec<String>,
    /// The prefix that the listener strips. A path with it and one without it name the same resource.
    optional_prefix: String,
}

#[derive(Debug)]
struct AccessRule {
    /// The protected prefixes, as [`paths::skeleton`]s.
    prefixes: Vec<String>,
    exceptions: Vec<String>,
    login: Option<Login>,
    source: AccessRuleRecord,
}

/// A normalized path, with the forms under which a member could serve it.
struct Readings<'a> {
    path: &'a str,
    forms: Vec<String>,
    /// The same for the path without the prefix that the route strips.
    stripped: Option<(&'a str, Vec<String>)>,
}

impl<'a> Readings<'a> {
    /// `None` if the path is ambiguous.
    fn new(path: &'a str, optional_prefix: &str, rewrite: Option<&RewriteRecord>) -> Option<Self> {
        let stripped = rewrite.and_then(|rewrite| rewrite.strip(path));
        let stripped = stripped.and_then(|path| Some((path, paths::readings(path, "")?)));
        Some(Self { path, forms: paths::readings(path, optional_prefix)?, stripped })
    }
}

/// An authentication that a request must pass.
#[derive(Debug, Clone)]
pub(crate) enum Login {
    Basic(Arc<BasicAuth>),
    Forward(Arc<ForwardAuth>),
}

/// What a request's logins add to it and to its response.
#[derive(Debug, Default)]
pub(crate) struct Grant {
    pub(crate) request_headers: Vec<(String, Vec<u8>)>,
    /// Header lines for the response, each with its CRLF.
    pub(crate) set_cookies: String,
}

/// Compares by pointer identity.
impl PartialEq for AccessRules {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

impl Eq for AccessRules {}

impl AccessRules {
    /// Compiles a listener's rules. Unchanged rules keep their verified passwords.
    pub(super) fn from_record(previous: Option<&Arc<Self>>, record: &HandlingRecord) -> Option<Arc<Self>> {
        if record.access_rules.is_empty() {
            return None;
        }
        let compile = |source: &AccessRuleRecord| {
            let mut old_rules = previous.into_iter().flat_map(|previous| &previous.rules);
            let unchanged = old_rules.find(|rule| rule.source == *source);
            unchanged.map_or_else(|| Arc::new(AccessRule::new(source)), Arc::clone)
        };
        let next = Self {
            rules: record.access_rules.iter().map(compile).collect(),
            reserved_headers: reserved_headers(record),
            optional_prefix: paths::skeleton(&record.rewrite.strip_path_prefix),
        };
        let is_same = |previous: &&Arc<Self>| {
            previous.rules.iter().map(Arc::as_ptr).eq(next.rules.iter().map(Arc::as_ptr))
                && previous.reserved_headers == next.reserved_headers
                && previous.optional_prefix == next.optional_prefix
        };
        let unchanged = previous.filter(is_same).cloned();
        Some(unchanged.unwrap_or_else(|| Arc::new(next)))
    }

    /// Whether a client's header or trailer with this name must not reach a member.
    pub(crate) fn is_reserved(&self, name: &[u8]) -> bool {
        self.reserved_headers.iter().any(|reserved| is_same_header(name, reserved))
    }

    /// See [`Handling::check_access_rules`](super::Handling::check_access_rules). With `serves_index`, a path is
    /// also covered if the index page below it is.
    pub(super) fn check(
        &self,
        request: &Request<'_>,
        client: IpAddr,
        rewrite: Option<&RewriteRecord>,
        serves_index: bool,
    ) -> Result<Vec<Login>, LocalResponse> {
        let host = canonical_host(request.host);
        let target = normalize::normalized(request.target);
        let path = target.split('?').next().unwrap_or_default();
        let requested = LazyCell::new(|| Readings::new(path, &self.optional_prefix, rewrite));
        let index_path =
            serves_index.then(|| format!("{}/{INDEX_PAGE}", path.strip_suffix('/').unwrap_or(path)));
        let index = LazyCell::new(|| Readings::new(index_path.as_ref()?, &self.optional_prefix, rewrite));
        let contains_client = |cidrs: &[Cidr]| cidrs.iter().any(|cidr| cidr.contains(client));
        let mut logins = Vec::new();
        for rule in self.rules.iter().filter(|rule| rule.covers_host(host_name(&host))) {
            let source = &rule.source;
            if source.except_methods.iter().any(|method| method == request.method) {
                continue;
            }
            if reads_path(source) {
                let requested = requested.as_ref().ok_or_else(LocalResponse::ambiguous_path)?;
                if !rule.covers(requested) && !index.as_ref().is_some_and(|index| rule.covers(index)) {
                    continue;
                }
            }
            let is_allowed = source.allowed_cidrs.is_empty() || contains_client(&source.allowed_cidrs);
            if !is_allowed || contains_client(&source.denied_cidrs) {
                return Err(LocalResponse::forbidden());
            }
            if !contains_client(&source.no_login_cidrs) {
                logins.extend(rule.login.clone());
            }
        }
        Ok(logins)
    }
}

/// Whether the rule or its auth server decides by path, so that members must get the normalized one.
pub(super) fn reads_path(rule: &AccessRuleRecord) -> bool {
    !rule.paths.is_empty() || !rule.except_paths.is_empty() || rule.auth_pool().is_some()
}

fn reserved_headers(record: &HandlingRecord) -> Vec<String> {
    let rules = &record.access_rules;
    let mut names: Vec<String> = rules.iter().flat_map(AccessRuleRecord::identity_headers).cloned().collect();
    names.retain(|name| !CREDENTIAL_HEADERS.iter().any(|other| name.eq_ignore_ascii_case(other)));
    if rules.iter().any(reads_path) {
        names.extend(PATH_OVERRIDE_HEADERS.map(str::to_owned));
    }
    if rules.iter().any(|rule| !rule.except_methods.is_empty()) {
        names.extend(METHOD_OVERRIDE_HEADERS.map(str::to_owned));
    }
    let reads_host = |rule: &AccessRuleRecord| !rule.hosts.is_empty() || rule.auth_pool().is_some();
    if !record.replaces_forwarded && rules.iter().any(reads_host) {
        names.extend(HOST_OVERRIDE_HEADERS.map(str::to_owned));
    }
    names.sort_unstable();
    names.dedup();
    names
}

impl AccessRule {
    fn new(source: &AccessRuleRecord) -> Self {
        let login = source.login.as_ref().map(|login| match login {
            LoginRecord::Basic { users, user_header } => {
                Login::Basic(Arc::new(BasicAuth::new(&source.name, users, user_header.clone())))
            }
            LoginRecord::Forward { pool, path, headers } => {
                let auth = ForwardAuth { pool: *pool, path: path.clone(), headers: headers.clone() };
                Login::Forward(Arc::new(auth))
            }
        });
        let normalize_exception = |path: &String| normalize::canonical_escapes(path).into_owned();
        Self {
            prefixes: source.paths.iter().map(|path| paths::skeleton(path)).collect(),
            exceptions: source.except_paths.iter().map(normalize_exception).collect(),
            login,
            source: source.clone(),
        }
    }

    /// A request without a host is covered, because the member chooses its site.
    fn covers_host(&self, host: &str) -> bool {
        let matches = |pattern: &String| match pattern.strip_prefix('*') {
            Some(suffix) => host.ends_with(suffix),
            None => host == pattern,
        };
        host.is_empty() || self.source.hosts.is_empty() || self.source.hosts.iter().any(matches)
    }

    fn covers(&self, readings: &Readings<'_>) -> bool {
        let covers_stripped = || {
            !self.prefixes.is_empty()
                && !self.is_excepted(readings.path)
                && readings.stripped.as_ref().is_some_and(|(path, forms)| self.covers_path(path, forms))
        };
        self.covers_path(readings.path, &readings.forms) || covers_stripped()
    }

    fn covers_path(&self, path: &str, readings: &[String]) -> bool {
        let is_protected = |reading: &String| self.prefixes.iter().any(|prefix| reading.starts_with(prefix));
        !self.is_excepted(path) && (self.prefixes.is_empty() || readings.iter().any(is_protected))
    }

    fn is_excepted(&self, path: &str) -> bool {
        self.exceptions.iter().any(|exception| paths::is_within(path, exception))
    }
}

impl Grant {
    /// Whether the grant replaces the request header with this name.
    pub(crate) fn sets(&self, name: &[u8]) -> bool {
        self.request_headers.iter().any(|(other, _)| is_same_header(name, other))
    }
}
