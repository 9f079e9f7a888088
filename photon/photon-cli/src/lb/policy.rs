//! `photon lb policy`: requests that go another way than the others.

mod row;

use anyhow::Result;
use clap::{ArgGroup, Args, Subcommand};
use fiberlb_proto::v1::{
    CreatePolicyRequest, DeletePolicyRequest, GetListenerRequest, GetPolicyRequest, ListPoliciesRequest,
    Listener, ListenerProtocol, Policy, PolicyAction, PolicyRule, PolicyRules, PolicySpec,
    UpdatePolicyRequest, WeightedPool,
};
use photon_runtime::operator::{Alone, confirm};
use tonic::Code;

use self::row::PolicyRow;
use super::{
    Session, answer, called,
    change::{Change, Naming, State, Terms, Wait},
    condition::condition,
    listener,
    rewrite::RewriteArgs,
};
use crate::{failure::Misuse, outcome::report};

/// What every request matches.
const EVERYTHING: &str = "path starts with /";
const HTTPS_PORT: u32 = 443;

/// Subcommands for policies.
#[derive(Debug, Subcommand)]
pub(super) enum PolicyVerb {
    /// Send requests that match all conditions to another pool, redirect them, or reject them.
    Create(Create),
    /// List a listener's policies by position.
    List {
        /// Listener name or ID, or a load balancer with a single listener.
        listener: String,
    },
    /// Show a policy.
    Show {
        /// Listener name or ID.
        listener: String,
        /// Policy name or ID.
        policy: String,
    },
    /// Change a policy.
    Update(Update),
    /// Delete a policy. Asks for confirmation on a terminal.
    Delete {
        /// Listener name or ID.
        listener: String,
        /// Policy name or ID.
        policy: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        terms: Terms,
    },
}

/// Specification of a policy.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub(super) struct Create {
    /// Listener name or ID, or a load balancer with a single listener.
    listener: String,
    /// Redirect to the same URL over HTTPS.
    #[arg(long, group = "action")]
    to_https: bool,
    /// Policy name.
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    wait: Wait,
}

/// Changes to a policy.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Listener name or ID.
    listener: String,
    /// Policy name or ID.
    policy: String,
    #[command(flatten)]
    settings: Settings,
    #[command(flatten)]
    change: Change,
}

/// Match conditions and action.
#[derive(Debug, Args)]
struct Settings {
    /// Match condition, e.g. 'host = shop.example.org' or 'path starts with /api'. Repeatable; all must match. A new policy without
    /// conditions matches all requests.
    #[arg(long = "if", value_name = "CONDITION", value_parser = condition)]
    conditions: Vec<PolicyRule>,
    /// Route to this pool (name or ID).
    #[arg(long, value_name = "POOL", group = "action")]
    to_pool: Option<String>,
    /// Split requests between pools by weight (0 to 1000), e.g. web=90,canary=10.
    #[arg(long, value_name = "POOL=WEIGHT", value_parser = weighted_pool, value_delimiter = ',', group = "action")]
    split: Vec<WeightedPool>,
    /// Redirect to this URL. `{host}` expands to the requested host.
    #[arg(long, value_name = "URL", group = "action")]
    to_url: Option<String>,
    /// Redirect to this URL prefix, keeping the request path.
    #[arg(long, value_name = "URL", group = "action")]
    to_prefix: Option<String>,
    /// Reject with 403.
    #[arg(long, group = "action")]
    reject: bool,
    /// Redirect status code: 301, 302, 303, 307 or 308. Default: 302; 301 for redirects to HTTPS.
    #[arg(long, value_name = "STATUS")]
    code: Option<u32>,
    /// Position in the policy list, starting at 1. Default: last.
    #[arg(long, value_name = "NUMBER")]
    position: Option<u32>,
    #[command(flatten)]
    rewrite: RewriteArgs,
}

fn weighted_pool(text: &str) -> Result<WeightedPool, &'static str> {
    match text.rsplit_once('=').map(|(pool, weight)| (pool.trim(), weight.trim().parse())) {
        Some((pool, Ok(weight))) if !pool.is_empty() => Ok(WeightedPool { pool: pool.to_owned(), weight }),
        _ => Err("expected pools with weights, such as web=90,canary=10"),
    }
}

impl Settings {
    fn spec(self) -> PolicySpec {
        let rules = Some(PolicyRules { rules: self.conditions }).filter(|rules| !rules.rules.is_empty());
        let action = if self.reject { PolicyAction::Reject } else { PolicyAction::Unspecified };
        PolicySpec {
            action: action.into(),
            redirect_pool: self.to_pool,
            weighted_pools: self.split,
            clear_rewrite: self.rewrite.clear_rewrite,
            rewrite: self.rewrite.spec(),
            redirect_url: self.to_url,
            redirect_prefix: self.to_prefix,
            redirect_http_code: self.code,
            position: self.position,
            rules,
            ..PolicySpec::default()
        }
    }
}

/// Carries out a verb on policies.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: PolicyVerb, session: &Session) -> Result<()> {
    match verb {
        PolicyVerb::Create(wanted) => create(wanted, session).await,
        PolicyVerb::List { listener } => list(&listener, session).await,
        PolicyVerb::Show { listener, policy } => {
            let (project, listener) = (session.project(), meant(&listener, false, session).await?.id);
            let request = GetPolicyRequest { project, listener, policy: policy.clone() };
            let found = session.client.policies().get_policy(session.request(request)).await;
            show(answer(found, || format!("policy {policy} cannot be shown"))?, session).await
        }
        PolicyVerb::Update(wanted) => update(wanted, session).await,
        PolicyVerb::Delete { listener, policy, yes, terms } => {
            confirm(&format!("This deletes policy {policy} of listener {listener}."), yes, Alone::Done)?;
            let (project, listener) = (session.project(), meant(&listener, false, session).await?.id);
            let expected_version = terms.if_version;
            let request = DeletePolicyRequest { project, listener, policy: policy.clone(), expected_version };
            let deleted = session.client.policies().delete_policy(session.request(request)).await;
            let deleted = answer(deleted, || format!("policy {policy} was not deleted"))?;
            session.until_served(deleted.version, &terms.wait).await?;
            Ok(report(&format!("deleted {policy}"))?)
        }
    }
}

/// The listener of this name or id. A load balancer will do, if it has one listener, or one that speaks HTTP in the clear where only that
/// is meant.
async fn meant(named: &str, is_plain: bool, session: &Session) -> Result<Listener> {
    let request = GetListenerRequest { project: session.project(), listener: named.to_owned() };
    let found = session.client.listeners().get_listener(session.request(request)).await;
    let missing = match found {
        Err(status) if status.code() == Code::NotFound => status,
        found => return answer(found, || format!("could not find listener {named}")),
    };
    let listeners = listener::all_of(session, named).await.unwrap_or_default().into_iter();
    let mut meant: Vec<Listener> =
        listeners.filter(|listener| !is_plain || listener.protocol() == ListenerProtocol::Http).collect();
    match (meant.pop(), meant.is_empty()) {
        (Some(listener), true) => Ok(listener),
        (Some(last), false) => {
            let names: Vec<String> =
                meant.iter().chain([&last]).map(|listener| called(&listener.name, &listener.id)).collect();
            Err(Misuse(format!("{named} has several listeners; name one of: {}", names.join(", "))).into())
        }
        (None, _) => answer(Err(missing), || format!("could not find listener {named}")),
    }
}

/// Where the load balancer of a listener speaks HTTPS, for the hosts that clients ask for.
async fn https(listener: &Listener, session: &Session) -> Result<String> {
    let all = listener::all_of(session, &listener.load_balancer_id).await?;
    let is_https = |listener: &&Listener| listener.protocol() == ListenerProtocol::TerminatedHttps;
    let ports: Vec<u32> = all.iter().filter(is_https).map(|listener| listener.protocol_port).collect();
    match ports.first() {
        None => {
            let next =
                session.command(&["listener", "create", "NAME", "443", "--certificate", "CERTIFICATE"]);
            Err(Misuse(format!("the load balancer has no HTTPS listener; add one: {next}")).into())
        }
        Some(port) if !ports.contains(&HTTPS_PORT) => Ok(format!("https://{{host}}:{port}")),
        Some(_) => Ok("https://{host}".to_owned()),
    }
}

async fn create(wanted: Create, session: &Session) -> Result<()> {
    let Create { listener: named, to_https, name, settings, wait } = wanted;
    let listener = meant(&named, to_https, session).await?;
    let mut spec = PolicySpec { name, ..settings.spec() };
    if to_https {
        if listener.protocol() == ListenerProtocol::TerminatedHttps {
            return Err(Misuse(format!("{named} is already HTTPS; name the HTTP listener")).into());
        }
        spec.redirect_prefix = Some(https(&listener, session).await?);
        spec.redirect_http_code = spec.redirect_http_code.or(Some(301));
    }
    if spec.rules.is_none() {
        let rules = condition(EVERYTHING).into_iter().collect();
        spec.rules = Some(PolicyRules { rules });
    }
    let (project, id) = (session.project(), listener.id);
    let request = CreatePolicyRequest { project, listener: id, spec: Some(spec) };
    let created = session.client.policies().create_policy(session.request(request)).await;
    let created = answer(created, || format!("could not create a policy on {named}"))?;
    session.until_served(created.version, &wait).await?;
    show(created, session).await?;
    session.ensure_read(&listener.load_balancer_id, &wait).await
}

async fn list(named: &str, session: &Session) -> Result<()> {
    let (project, listener) = (session.project(), meant(named, false, session).await?.id);
    let request = session.request(ListPoliciesRequest { project, listener });
    let listed = session.client.policies().list_policies(request).await;
    let listed = answer(listed, || format!("the policies of {named} cannot be listed"))?.policies;
    Ok(session.output.rows(&rows(listed, session).await?)?)
}

async fn update(wanted: Update, session: &Session) -> Result<()> {
    let Update { listener, policy, settings, change } = wanted;
    let Change { naming: Naming { name, description }, state, terms } = change;
    let admin_state_up = state.map(State::admin_state_up);
    let spec = PolicySpec { name, description, admin_state_up, ..settings.spec() };
    let listener = meant(&listener, false, session).await?;
    let request = UpdatePolicyRequest {
        project: session.project(),
        listener: listener.id,
        policy: policy.clone(),
        spec: Some(spec),
        expected_version: terms.if_version,
    };
    let updated = session.client.policies().update_policy(session.request(request)).await;
    let updated = answer(updated, || format!("policy {policy} was not changed"))?;
    session.until_served(updated.version, &terms.wait).await?;
    show(updated, session).await?;
    session.ensure_read(&listener.load_balancer_id, &terms.wait).await
}

async fn show(policy: Policy, session: &Session) -> Result<()> {
    rows(vec![policy], session).await?.iter().try_for_each(|row| Ok(session.output.row(row)?))
}

/// Rows with the names of the pools.
async fn rows(policies: Vec<Policy>, session: &Session) -> Result<Vec<PolicyRow>> {
    let has_pools = policies.iter().any(|policy| !policy.redirect_pool_id.is_empty());
    let pools = if has_pools { super::pool::all_of(session, "").await? } else { Vec::new() };
    let row = |policy: Policy| {
        let mut row = PolicyRow::from(policy);
        row.name_pools(&pools);
        row
    };
    Ok(policies.into_iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use photon_runtime::output::Row as _;

    use super::*;

    #[derive(Debug, Parser)]
    struct Typed {
        #[command(flatten)]
        create: Create,
    }

    #[test]
    fn policy_says_what_matches_and_what_becomes_of_it() {
        let parse = |words: &[&str]| Typed::try_parse_from([&["create", "web"][..], words].concat());
        let typed = parse(&["--if", "host = a.example", "--if", "path starts with /api", "--to-pool", "api"])
            .unwrap();
        let spec = typed.create.settings.spec();
        let policy = Policy {
            name: "api".to_owned(),
            position: 1,
            action: PolicyAction::RedirectToPool.into(),
            redirect_pool_id: "p".to_owned(),
            rules: spec.rules.unwrap().rules,
            ..Policy::default()
        };
        let cells = PolicyRow::from(policy).cells();
        assert_eq!(cells, ["1", "api", "host = a.example and path starts with /api", "pool p", "off"]);
        assert_eq!(spec.redirect_pool.as_deref(), Some("api"));
        assert!(parse(&["--to-https"]).unwrap().create.to_https);
        for wrong in
            [&["--if", "path = /"][..], &["--reject", "--to-pool", "api"], &["--if", "path", "--reject"]]
        {
            assert!(parse(wrong).is_err(), "{wrong:?}");
        }
    }
}
