//! Passes a request through a listener's compiled allowlist, policies and access rules. Pure.
//!
//! These do not name the entry that refuses a request. It is found by compiling each entry alone.

use std::net::IpAddr;

use fiberlb_http::Request;
use photon_runtime::advice::FixKind;
use uuid::Uuid;

use super::{
    Url,
    site::{Site, name_or_id},
    step::{Layer, Outcome, Step, list},
};
use crate::{
    cidr::Cidr,
    handling::{ANONYMOUS, Handling, LocalResponse, Login, PolicyDecision},
    metadata::{
        access::AccessRuleRecord,
        handling::{ActionRecord, HandlingRecord, PolicyRecord, RewriteRecord},
        records::ListenerProtocol,
        tls::Authentication,
    },
    plan::Listener,
};

/// Where an admitted request goes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Route {
    Forward {
        pools: Vec<Uuid>,
        needs_login: bool,
        /// The pools of the logins' auth servers.
        auth_pools: Vec<Uuid>,
    },
    Redirect(String),
    /// A Prometheus listener responds itself.
    Metrics,
}

impl Route {
    pub(super) fn pools(&self) -> &[Uuid] {
        if let Self::Forward { pools, .. } = self { pools } else { &[] }
    }

    fn needs_login(&self) -> bool {
        matches!(self, Self::Forward { needs_login: true, .. })
    }

    fn auth_pools(&self) -> &[Uuid] {
        if let Self::Forward { auth_pools, .. } = self { auth_pools } else { &[] }
    }

    /// Interprets the probe's response if auth servers saw the request first. The probe has no credentials, so a
    /// refusal shows only that they work.
    pub(super) fn interpret(&self, site: &Site<'_>, status: Option<u16>, mut response: Step) -> Step {
        match status.filter(|_| !self.auth_pools().is_empty()) {
            Some(300..500) => Layer::Response.unknown(format!("it needs a login: {}", response.message)),
            Some(500..) => {
                let name = |id: &Uuid| {
                    let record = site.plan.source.pools.get(id).and_then(|pool| pool.record.as_ref());
                    site.pool_name(record.map_or("", |record| &record.name), *id)
                };
                let pools = list(self.auth_pools().iter().map(name));
                response.message += &format!(" without a login; check the auth servers in pool {pools}");
                response
            }
            _ => response,
        }
    }

    /// `is_node`: the caller has named no client.
    pub(super) fn step(&self, handling: &HandlingRecord, client: IpAddr, is_node: bool) -> Step {
        let condition = if self.needs_login() { " after a login" } else { "" };
        let subject = if is_node { "the node's address " } else { "" };
        let message = format!("{subject}{client} is admitted{condition}");
        let mut rules = handling.access_rules.iter();
        let filters_clients = !handling.allowed_cidrs.is_empty()
            || rules.any(|rule| !rule.allowed_cidrs.is_empty() || !rule.denied_cidrs.is_empty());
        if is_node && filters_clients {
            let message =
                format!("{message}, but other clients may be refused; check one with `photon why --from`");
            return Layer::AccessRule.step(Outcome::Warning, message);
        }
        Layer::AccessRule.ok(message)
    }
}

/// Routes an anonymous GET from `client`, or explains its refusal.
pub(super) fn route(site: &Site<'_>, listener: &Listener, url: &Url, client: IpAddr) -> Result<Route, Step> {
    let handling = &listener.handling;
    if handling.access.as_ref().is_some_and(|access| !access.allows(client)) {
        let name = site.listener_name();
        let allowed = with_client(&site.record.handling.allowed_cidrs, client);
        let step = Layer::AccessRule.broken(format!("the allowlist of listener {name} refuses {client}"));
        let fix = FixKind::SetAllowlist.fix().with("listener", name).with("cidrs", allowed);
        return Err(step.with_fix(site.project, fix));
    }
    if site.record.protocol == ListenerProtocol::Prometheus {
        return Ok(Route::Metrics);
    }
    // Policies must see the headers that the probe sends.
    let headers = format!("Host: {}\r\nUser-Agent: fiberlb\r\nAccept: */*\r\n", url.authority());
    let head = format!("GET {} HTTP/1.1\r\n{headers}\r\n", url.target);
    let Ok(Some(request)) = Request::read(head.as_bytes(), 0) else {
        return Err(Layer::AccessRule.broken("the listener refuses this URL as malformed"));
    };
    let (pools, rewrite) = match evaluate_policies(handling, &request) {
        Some(PolicyDecision::Respond(response)) => {
            let redirect = response.location().map(|location| Route::Redirect(location.to_owned()));
            return redirect
                .ok_or_else(|| rejecting_policy(site, &request).unwrap_or_else(|| refusal(&response)));
        }
        _ if handling.is_ambiguous(request.target) => return Err(refusal(&LocalResponse::ambiguous_path())),
        None => (Vec::from_iter(site.record.pool), handling.rewrite.clone()),
        Some(PolicyDecision::Pool(pool)) => (vec![pool], handling.rewrite.clone()),
        Some(PolicyDecision::Split(shares, rewrite)) => {
            (shares.iter().map(|share| share.pool).collect(), rewrite)
        }
    };
    let rewrite = rewrite.as_deref();
    let logins =
        handling.access_rules.as_ref().map(|_| handling.check_access_rules(&request, client, rewrite));
    match logins.transpose() {
        Ok(logins) => {
            let logins = logins.unwrap_or_default();
            let auth_pool = |login: &Login| match login {
                Login::Basic(_) => None,
                Login::Forward(auth) => Some(auth.pool),
            };
            let auth_pools = logins.iter().filter_map(auth_pool).collect();
            Ok(Route::Forward { pools, needs_login: !logins.is_empty(), auth_pools })
        }
        Err(response) => {
            Err(refusing_rule(site, &request, client, rewrite).unwrap_or_else(|| refusal(&response)))
        }
    }
}

/// Why a probe from `source` cannot stand in for the client whose request takes `client_route`.
pub(super) fn probe_obstacle(
    site: &Site<'_>,
    listener: &Listener,
    url: &Url,
    client_route: &Route,
    source: IpAddr,
) -> Option<Step> {
    let authentication = site.record.certificates.as_ref().map(|served| served.tls.authentication);
    let reason = if authentication == Some(Authentication::Mandatory) {
        "it needs a client certificate".to_owned()
    } else if client_route.needs_login() && client_route.auth_pools().is_empty() {
        "it needs a login".to_owned()
    } else if route(site, listener, url, source).as_ref() != Ok(client_route) {
        format!("the access rules do not admit the node's address {source}")
    } else {
        return None;
    };
    Some(Layer::Response.unknown(format!("the request was not sent, because {reason}")))
}

fn evaluate_policies<'h>(handling: &'h Handling, request: &Request<'_>) -> Option<PolicyDecision<'h>> {
    handling.policies.as_ref()?.evaluate(request.host, request.target, request.headers(), &ANONYMOUS)
}

fn refusal(response: &LocalResponse) -> Step {
    Layer::AccessRule.broken(format!(
        "the listener responds with {}: {}",
        response.status,
        response.message().trim()
    ))
}

fn rejecting_policy(site: &Site<'_>, request: &Request<'_>) -> Option<Step> {
    let matches = |policy: &&PolicyRecord| {
        let record = HandlingRecord { policies: vec![(*policy).clone()], ..HandlingRecord::default() };
        evaluate_policies(&Handling::from_record(None, &record, &site.plan.pools), request).is_some()
    };
    let policies = site.record.handling.policies.iter();
    let policy = policies.filter(|policy| policy.action == ActionRecord::Reject).find(matches)?;
    let name = name_or_id(&policy.name, policy.id);
    let step = Layer::AccessRule.broken(format!("policy {name} rejects the request"));
    let fix = FixKind::DisablePolicy.fix().with("listener", site.listener_name()).with("policy", name);
    Some(step.with_fix(site.project, fix))
}

fn refusing_rule(
    site: &Site<'_>,
    request: &Request<'_>,
    client: IpAddr,
    rewrite: Option<&RewriteRecord>,
) -> Option<Step> {
    let refuses = |rule: &&AccessRuleRecord| {
        let record = HandlingRecord {
            access_rules: vec![(*rule).clone()],
            rewrite: site.record.handling.rewrite.clone(),
            ..HandlingRecord::default()
        };
        let mut handling = Handling::from_record(None, &record, &site.plan.pools);
        handling.serves_bucket = site.plan.pools.values().any(|pool| pool.has_bucket());
        handling.check_access_rules(request, client, rewrite).err() == Some(LocalResponse::forbidden())
    };
    let rule = site.record.handling.access_rules.iter().find(refuses)?;
    let step = Layer::AccessRule.broken(format!("access rule {} refuses {client}", rule.name));
    let listener = site.listener_name();
    let unrelated = rule.denied_cidrs.iter().filter(|cidr| !cidr.contains(client));
    let denied: Vec<String> = unrelated.map(ToString::to_string).collect();
    let fix = if denied.len() == rule.denied_cidrs.len() {
        FixKind::SetRuleAllowlist.fix().with("cidrs", with_client(&rule.allowed_cidrs, client))
    } else if denied.is_empty() && rule.allowed_cidrs.is_empty() && rule.login.is_none() {
        FixKind::DeleteAccessRule.fix()
    } else {
        FixKind::SetRuleDenylist.fix().with("cidrs", denied.join(","))
    };
    Some(step.with_fix(site.project, fix.with("listener", listener).with("name", &rule.name)))
}

fn with_client(cidrs: &[Cidr], client: IpAddr) -> String {
    let entries: Vec<String> = cidrs.iter().map(ToString::to_string).chain([client.to_string()]).collect();
    entries.join(",")
}
