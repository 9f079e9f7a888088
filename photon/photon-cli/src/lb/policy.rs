//! `photon lb policy`: L7 policies that route, redirect or reject matching requests.

mod row;
mod scope;

use anyhow::Result;
use clap::{ArgGroup, Args, Subcommand};
use fiberlb_proto::v1::{
    CreatePolicyRequest, DeletePolicyRequest, ListPoliciesRequest, Listener, ListenerProtocol, Policy,
    PolicyAction, PolicyRule, PolicyRules, PolicySpec, UpdatePolicyRequest, WeightedPool,
};
use photon_runtime::operator::NonInteractive;

use self::{row::PolicyRow, scope::Scope};
use super::{
    Session,
    change::{Change, NameArgs, State, Wait, WriteOptions},
    check_response,
    condition::condition,
    listener,
    rewrite::RewriteArgs,
};
use crate::{failure::Misuse, outcome::report, question::confirm};

const MATCH_ALL_CONDITION: &str = "path starts with /";
const HTTPS_PORT: u32 = 443;

/// Subcommands for policies.
#[derive(Debug, Subcommand)]
pub(super) enum PolicyCommand {
    /// Send requests that match all conditions to another pool, redirect them, or reject them.
    Create(Create),
    /// List a listener's policies by position.
    List {
        /// Listener name or ID, a load balancer with a single listener, or a site for all its listeners.
        listener: String,
    },
    /// Show a policy.
    Show {
        /// Listener or site, by name or ID.
        listener: String,
        /// Policy name or ID.
        policy: String,
    },
    /// Change a policy.
    Update(Update),
    /// Delete a policy. Asks for confirmation on a terminal.
    Delete {
        /// Listener or site, by name or ID.
        listener: String,
        /// Policy name or ID.
        policy: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        write_options: WriteOptions,
    },
}

/// Specification of a policy.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("action").required(true))]
pub(super) struct Create {
    /// Listener name or ID, a load balancer with a single listener, or a site for all its listeners.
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
    /// Listener or site, by name or ID.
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
    /// Match condition, e.g. 'host = shop.example.org' or 'path starts with /api'. Repeatable; all must
    /// match. A new policy without conditions matches all requests.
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

/// Runs a `photon lb policy` subcommand.
pub(super) async fn run(command: PolicyCommand, session: &Session) -> Result<()> {
    match command {
        PolicyCommand::Create(args) => create(args, session).await,
        PolicyCommand::List { listener } => list(&listener, session).await,
        PolicyCommand::Show { listener, policy } => {
            let scope = Scope::resolve(&listener, false, session).await?;
            show(scope.policy(&policy, session).await?, session).await
        }
        PolicyCommand::Update(args) => update(args, session).await,
        PolicyCommand::Delete { listener, policy, yes, write_options } => {
            confirm(&format!("This deletes policy {policy} of {listener}."), yes, NonInteractive::Done)?;
            let project = session.project();
            let scope = Scope::resolve(&listener, false, session).await?;
            let request = DeletePolicyRequest {
                project,
                whole_site: scope.is_site_policy(&policy, session).await?,
                listener: scope.listener.id,
                policy: policy.clone(),
                expected_version: write_options.if_version,
            };
            let response = session.client.policies().delete_policy(session.request(request)).await;
            let response = check_response(response, || format!("policy {policy} was not deleted"))?;
            session.wait_until_applied(response.version, &write_options.wait).await?;
            Ok(report(&format!("deleted {policy}"))?)
        }
    }
}

/// Returns the redirect prefix that points to an HTTPS listener of the same load balancer, keeping the
/// requested host.
async fn https_redirect_prefix(listener: &Listener, session: &Session) -> Result<String> {
    let listeners = listener::list_all(session, &listener.load_balancer_id).await?;
    let is_https = |listener: &&Listener| listener.protocol() == ListenerProtocol::TerminatedHttps;
    let ports: Vec<u32> = listeners.iter().filter(is_https).map(|listener| listener.protocol_port).collect();
    match ports.first() {
        None => {
            let hint =
                session.command(&["listener", "create", "NAME", "443", "--certificate", "CERTIFICATE"]);
            Err(Misuse(format!("the load balancer has no HTTPS listener; add one: {hint}")).into())
        }
        Some(port) if !ports.contains(&HTTPS_PORT) => Ok(format!("https://{{host}}:{port}")),
        Some(_) => Ok("https://{host}".to_owned()),
    }
}

async fn create(args: Create, session: &Session) -> Result<()> {
    let Create { listener: name_or_id, to_https, name, settings, wait } = args;
    let Scope { listener, is_site, is_alone } = Scope::resolve(&name_or_id, to_https, session).await?;
    let mut spec = PolicySpec { name, ..settings.spec() };
    // A position on the only listener counts that listener's own policies too.
    let whole_site = is_site && !(is_alone && spec.position.is_some());
    if whole_site && spec.name.is_none() {
        let policies = list_all(&listener.id, &name_or_id, session).await?;
        let mut names = (1..=policies.len() + 1).map(|number| format!("policy-{number}"));
        spec.name = names.find(|name| policies.iter().all(|policy| policy.name != *name));
    }
    if to_https {
        if listener.protocol() == ListenerProtocol::TerminatedHttps {
            return Err(Misuse(format!("{name_or_id} is already HTTPS; name the HTTP listener")).into());
        }
        spec.redirect_prefix = Some(https_redirect_prefix(&listener, session).await?);
        spec.redirect_http_code = spec.redirect_http_code.or(Some(301));
    }
    if spec.rules.is_none() {
        let rules = condition(MATCH_ALL_CONDITION).into_iter().collect();
        spec.rules = Some(PolicyRules { rules });
    }
    let project = session.project();
    let id = listener.id;
    let request = CreatePolicyRequest { project, listener: id, spec: Some(spec), whole_site };
    session.announce("Policies/CreatePolicy", &request).await;
    let response = session.client.policies().create_policy(session.request(request)).await;
    let policy = check_response(response, || format!("could not create a policy on {name_or_id}"))?;
    session.wait_until_applied(policy.version, &wait).await?;
    show(policy, session).await?;
    session.ensure_nodes_support(&listener.load_balancer_id, &wait).await
}

async fn list_all(listener_id: &str, name: &str, session: &Session) -> Result<Vec<Policy>> {
    let request = ListPoliciesRequest { project: session.project(), listener: listener_id.to_owned() };
    let response = session.client.policies().list_policies(session.request(request)).await;
    Ok(check_response(response, || format!("the policies of {name} cannot be listed"))?.policies)
}

async fn list(name_or_id: &str, session: &Session) -> Result<()> {
    let listener = Scope::resolve(name_or_id, false, session).await?.listener;
    let policies = list_all(&listener.id, name_or_id, session).await?;
    Ok(session.output.rows(&rows(policies, session).await?)?)
}

async fn update(args: Update, session: &Session) -> Result<()> {
    let Update { listener, policy, settings, change } = args;
    let Change { naming: NameArgs { name, description }, state, write_options } = change;
    let admin_state_up = state.map(State::admin_state_up);
    let spec = PolicySpec { name, description, admin_state_up, ..settings.spec() };
    let scope = Scope::resolve(&listener, false, session).await?;
    let whole_site = scope.is_site_policy(&policy, session).await?;
    let listener = scope.listener;
    let request = UpdatePolicyRequest {
        whole_site,
        project: session.project(),
        listener: listener.id,
        policy: policy.clone(),
        spec: Some(spec),
        expected_version: write_options.if_version,
    };
    session.announce("Policies/UpdatePolicy", &request).await;
    let response = session.client.policies().update_policy(session.request(request)).await;
    let policy = check_response(response, || format!("policy {policy} was not changed"))?;
    session.wait_until_applied(policy.version, &write_options.wait).await?;
    show(policy, session).await?;
    session.ensure_nodes_support(&listener.load_balancer_id, &write_options.wait).await
}

async fn show(policy: Policy, session: &Session) -> Result<()> {
    rows(vec![policy], session).await?.iter().try_for_each(|row| Ok(session.output.row(row)?))
}

/// Converts policies to rows, resolving pool names.
async fn rows(policies: Vec<Policy>, session: &Session) -> Result<Vec<PolicyRow>> {
    let has_pools = policies.iter().any(|policy| !policy.redirect_pool_id.is_empty());
    let pools = if has_pools { super::pool::list_all(session, "").await? } else { Vec::new() };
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
    struct TestCli {
        #[command(flatten)]
        create: Create,
    }

    #[test]
    fn policy_row_shows_conditions_and_action() {
        let parse = |args: &[&str]| TestCli::try_parse_from([&["create", "web"][..], args].concat());
        let cli = parse(&["--if", "host = a.example", "--if", "path starts with /api", "--to-pool", "api"])
            .unwrap();
        let spec = cli.create.settings.spec();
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
        for invalid in
            [&["--if", "path = /"][..], &["--reject", "--to-pool", "api"], &["--if", "path", "--reject"]]
        {
            assert!(parse(invalid).is_err(), "{invalid:?}");
        }
    }
}
