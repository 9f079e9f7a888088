//! `photon lb access`: rules that protect hosts and paths by client address, basic auth or forward auth.
//!
//! A rule belongs to a site or to a listener. Given a load balancer that is no site, a command acts on each of
//! its HTTP and HTTPS listeners.

use std::{collections::BTreeSet, path::Path};

use anyhow::Result;
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use fiberlb_proto::v1::{
    AccessHeaders, AccessHosts, AccessMethods, AccessPaths, AccessRule, AccessRuleSpec, Cidrs,
    CreateAccessRuleRequest, DeleteAccessRuleRequest, GetListenerRequest, ListAccessRulesRequest, Listener,
    ListenerProtocol, UpdateAccessRuleRequest, access_rules_client::AccessRulesClient,
};
use photon_runtime::{
    operator::NonInteractive,
    output::{Row, remark},
};
use serde::Serialize;
use tonic::{Code, Status};

use super::{
    Session,
    change::{Wait, WriteOptions},
    check_response,
    https::read_text,
    listener,
    lists::{replacement, report_dropped},
    name_or_id, partial_success_note, pool,
};
use crate::{failure::Misuse, outcome::report, question::confirm};

#[derive(Debug, Subcommand)]
pub(super) enum AccessCommand {
    /// Add a rule. A request must pass all rules that cover it.
    Create {
        #[command(flatten)]
        rule: RuleRef,
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        wait: Wait,
    },
    /// List rules.
    List {
        /// Name or ID of a listener, a site or a load balancer.
        #[arg(value_name = "LISTENER|SITE", value_parser = NonEmptyStringValueParser::new())]
        target: String,
    },
    /// Change a rule. Each option replaces its list, and an empty string clears it.
    Update {
        #[command(flatten)]
        rule: RuleRef,
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        write_options: WriteOptions,
    },
    /// Delete a rule. Asks for confirmation on a terminal.
    Delete {
        #[command(flatten)]
        rule: RuleRef,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        write_options: WriteOptions,
    },
}

#[derive(Debug, Args)]
pub(super) struct RuleRef {
    /// Name or ID of a listener, or of a site or load balancer for all its HTTP and HTTPS listeners.
    #[arg(value_name = "LISTENER|SITE", value_parser = NonEmptyStringValueParser::new())]
    target: String,
    /// Rule name.
    name: String,
}

#[derive(Debug, Args)]
pub(super) struct Settings {
    /// Cover only this host name, e.g. admin.example or '*.example'. Repeatable. Default: all.
    #[arg(long = "host", value_name = "NAME", value_delimiter = ',')]
    hosts: Vec<String>,
    /// Cover only paths that start with this prefix, in any spelling. Repeatable. Default: all.
    #[arg(long = "path", value_name = "PREFIX", value_delimiter = ',')]
    paths: Vec<String>,
    /// Do not cover this path and those below it. Repeatable.
    #[arg(long = "except-path", value_name = "PATH", value_delimiter = ',')]
    except_paths: Vec<String>,
    /// Do not cover this request method, e.g. OPTIONS for browsers' preflights. Repeatable.
    #[arg(long = "except-method", value_name = "METHOD", value_delimiter = ',')]
    except_methods: Vec<String>,
    /// Allow only clients in this CIDR. Repeatable.
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    allow: Vec<String>,
    /// Refuse clients in this CIDR. Repeatable.
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    deny: Vec<String>,
    /// Require basic auth as one of the users in this htpasswd file.
    #[arg(long, value_name = "FILE")]
    htpasswd: Option<String>,
    /// Send the basic auth user to members in this header.
    #[arg(long, value_name = "NAME")]
    user_header: Option<String>,
    /// Ask an auth server in this pool about each request. It can be any HTTP pool of the project.
    #[arg(long, value_name = "POOL")]
    forward_auth: Option<String>,
    /// Path at which the auth server is asked. Default: /.
    #[arg(long, value_name = "PATH")]
    auth_path: Option<String>,
    /// Copy this header from the auth server's response to the request, and drop the client's. Repeatable.
    #[arg(long = "auth-header", value_name = "NAME", value_delimiter = ',')]
    auth_headers: Vec<String>,
    /// Skip basic auth and forward auth for clients in this CIDR. Repeatable.
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    no_login_from: Vec<String>,
}

impl Settings {
    fn spec(self) -> Result<AccessRuleSpec> {
        let cidrs = |values: &[String]| replacement(values).map(|cidrs| Cidrs { cidrs });
        let paths = |values: &[String]| replacement(values).map(|paths| AccessPaths { paths });
        Ok(AccessRuleSpec {
            hosts: replacement(&self.hosts).map(|hosts| AccessHosts { hosts }),
            paths: paths(&self.paths),
            except_paths: paths(&self.except_paths),
            except_methods: replacement(&self.except_methods).map(|methods| AccessMethods { methods }),
            allowed_cidrs: cidrs(&self.allow),
            denied_cidrs: cidrs(&self.deny),
            no_login_cidrs: cidrs(&self.no_login_from),
            htpasswd: match self.htpasswd {
                Some(file) if !file.is_empty() => Some(read_text(Path::new(&file))?),
                unchanged_or_cleared => unchanged_or_cleared,
            },
            user_header: self.user_header,
            auth_pool: self.forward_auth,
            auth_path: self.auth_path,
            auth_headers: replacement(&self.auth_headers).map(|names| AccessHeaders { names }),
        })
    }
}

#[derive(Debug, Serialize)]
struct RuleRow {
    name: String,
    project_id: String,
    listener_id: String,
    hosts: Vec<String>,
    paths: Vec<String>,
    except_paths: Vec<String>,
    except_methods: Vec<String>,
    whole_site: bool,
    allowed_cidrs: Vec<String>,
    denied_cidrs: Vec<String>,
    no_login_cidrs: Vec<String>,
    users: Vec<String>,
    user_header: String,
    auth_pool_id: String,
    auth_path: String,
    auth_headers: Vec<String>,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
    #[serde(skip)]
    listener_name: String,
    #[serde(skip)]
    pool_name: String,
}

impl RuleRow {
    fn new(rule: AccessRule, listener_name: String, pool_name: String) -> Self {
        Self {
            name: rule.name,
            project_id: rule.project_id,
            listener_id: rule.listener_id,
            hosts: rule.hosts,
            paths: rule.paths,
            except_paths: rule.except_paths,
            except_methods: rule.except_methods,
            whole_site: rule.whole_site,
            allowed_cidrs: rule.allowed_cidrs,
            denied_cidrs: rule.denied_cidrs,
            no_login_cidrs: rule.no_login_cidrs,
            users: rule.users,
            user_header: rule.user_header,
            auth_pool_id: rule.auth_pool_id,
            auth_path: rule.auth_path,
            auth_headers: rule.auth_headers,
            version: rule.version,
            created_unix_ms: rule.created_unix_ms,
            updated_unix_ms: rule.updated_unix_ms,
            updated_by: rule.updated_by,
            listener_name,
            pool_name,
        }
    }
}

impl Row for RuleRow {
    const COLUMNS: &'static [&'static str] = &["RULE", "LISTENER", "HOSTS", "PATHS", "CLIENTS", "LOGIN"];

    fn cells(&self) -> Vec<String> {
        let or_all = |list: &[String]| if list.is_empty() { "all".to_owned() } else { list.join(", ") };
        let except = |list: &[String]| match list {
            [] => String::new(),
            _ => format!(" except {}", list.join(", ")),
        };
        let login = match self.users.len() {
            0 if self.auth_pool_id.is_empty() => "none".to_owned(),
            0 => format!("forward auth at {}{}", self.pool_name, self.auth_path),
            1 => "basic auth, 1 user".to_owned(),
            count => format!("basic auth, {count} users"),
        };
        vec![
            self.name.clone(),
            self.listener_name.clone(),
            or_all(&self.hosts),
            or_all(&self.paths) + &except(&[&self.except_paths[..], &self.except_methods].concat()),
            or_all(&self.allowed_cidrs) + &except(&self.denied_cidrs),
            login + &except(&self.no_login_cidrs),
        ]
    }
}

pub(super) async fn run(command: AccessCommand, session: &Session) -> Result<()> {
    match command {
        AccessCommand::Create { rule, settings, wait } => {
            create(rule, settings.spec()?, &wait, session).await
        }
        AccessCommand::List { target } => {
            let listeners = resolve_listeners(&target, session).await?;
            show(list(&listeners, session).await?, &listeners, session).await
        }
        AccessCommand::Update { rule, settings, write_options } => {
            update(rule, settings.spec()?, &write_options, session).await
        }
        AccessCommand::Delete { rule, yes, write_options } => {
            delete(rule, yes, &write_options, session).await
        }
    }
}

/// The listener with this name or ID, or else the HTTP and HTTPS listeners of that load balancer.
async fn resolve_listeners(target: &str, session: &Session) -> Result<Vec<Listener>> {
    let request = GetListenerRequest { project: session.project(), listener: target.to_owned() };
    let response = session.client.listeners().get_listener(session.request(request)).await;
    if !response.as_ref().is_err_and(|status| status.code() == Code::NotFound) {
        return Ok(vec![check_response(response, || format!("could not find listener {target}"))?]);
    }
    let mut listeners = listener::list_all(session, target).await?;
    listeners.retain(|listener| {
        matches!(listener.protocol(), ListenerProtocol::Http | ListenerProtocol::TerminatedHttps)
    });
    if listeners.is_empty() {
        return Err(Misuse(format!("{target} has no HTTP or HTTPS listener")).into());
    }
    Ok(listeners)
}

async fn list(listeners: &[Listener], session: &Session) -> Result<Vec<AccessRule>> {
    let mut client = AccessRulesClient::new(session.client.channel.clone());
    let mut rules = Vec::new();
    for listener in listeners {
        let request = ListAccessRulesRequest { project: session.project(), listener: listener.id.clone() };
        let response = client.list_access_rules(session.request(request)).await;
        rules.extend(check_response(response, || "the access rules cannot be listed".to_owned())?.rules);
    }
    Ok(rules)
}

/// Names the rules that protect other listeners of a new listener's load balancer, but not the new one.
pub(super) async fn report_missing_rules(new: &Listener, session: &Session) {
    // The listener exists, so failing to add a remark must not fail the command.
    let Ok(listeners) = resolve_listeners(&new.load_balancer_id, session).await else { return };
    let Ok(rules) = list(&listeners, session).await else { return };
    let mut missing: BTreeSet<&str> = rules.iter().map(|rule| rule.name.as_str()).collect();
    for rule in rules.iter().filter(|rule| rule.listener_id == new.id) {
        missing.remove(rule.name.as_str());
    }
    let listener = name_or_id(&new.name, &new.id);
    for name in missing {
        remark(&format!(
            "access rule {name} protects other listeners of the load balancer, but not {listener}"
        ));
    }
}

/// Whether the user named a site or a load balancer, and not one of its listeners.
fn names_balancer(target: &str, listeners: &[Listener]) -> bool {
    !matches!(listeners, [only] if only.name == target || only.id.eq_ignore_ascii_case(target))
}

/// Lists the listeners' rules that have this name.
async fn copies(name: &str, listeners: &[Listener], session: &Session) -> Result<Vec<AccessRule>> {
    let mut rules = list(listeners, session).await?;
    rules.retain(|rule| rule.name == name);
    Ok(rules)
}

/// The rules with this name. There is at least one.
async fn find(
    RuleRef { target, name }: &RuleRef,
    listeners: &[Listener],
    write_options: &WriteOptions,
    session: &Session,
) -> Result<Vec<AccessRule>> {
    let mut rules = copies(name, listeners, session).await?;
    // One request changes a site's rule on all its listeners.
    if rules.iter().all(|rule| rule.whole_site) {
        rules.truncate(1);
    }
    if rules.is_empty() {
        let hint = session.command(&["access", "list", target]);
        return Err(Status::not_found(format!("{target} has no access rule {name}; see: {hint}")).into());
    }
    if rules.len() > 1 && write_options.if_version != 0 {
        return Err(Misuse(format!("--if-version needs one listener, but {target} has several")).into());
    }
    Ok(rules)
}

async fn create(rule: RuleRef, spec: AccessRuleSpec, wait: &Wait, session: &Session) -> Result<()> {
    let listeners = resolve_listeners(&rule.target, session).await?;
    let mut client = AccessRulesClient::new(session.client.channel.clone());
    let mut rules = Vec::new();
    for listener in &listeners {
        let request = CreateAccessRuleRequest {
            project: session.project(),
            listener: listener.id.clone(),
            name: rule.name.clone(),
            spec: Some(spec.clone()),
            whole_site: names_balancer(&rule.target, &listeners),
        };
        let response = client.create_access_rule(session.request(request)).await;
        let created = check_response(response, || {
            let listener = name_or_id(&listener.name, &listener.id);
            format!("rule {} was not added to {listener}{}", rule.name, partial_success_note(rules.len()))
        })?;
        if created.whole_site {
            rules = copies(&rule.name, &listeners, session).await?;
            break;
        }
        rules.push(created);
    }
    show_when_applied(rules, &listeners, wait, session).await
}

async fn update(
    rule: RuleRef,
    spec: AccessRuleSpec,
    write_options: &WriteOptions,
    session: &Session,
) -> Result<()> {
    let listeners = resolve_listeners(&rule.target, session).await?;
    let previous = find(&rule, &listeners, write_options, session).await?;
    let mut client = AccessRulesClient::new(session.client.channel.clone());
    let mut rules = Vec::new();
    for before in &previous {
        let request = UpdateAccessRuleRequest {
            project: session.project(),
            listener: before.listener_id.clone(),
            name: rule.name.clone(),
            spec: Some(spec.clone()),
            expected_version: write_options.if_version,
            whole_site: names_balancer(&rule.target, &listeners),
        };
        let response = client.update_access_rule(session.request(request)).await;
        let error_context =
            || format!("rule {} was not changed{}", rule.name, partial_success_note(rules.len()));
        let updated = check_response(response, error_context)?;
        rules.push(updated);
    }
    if let Some((before, after)) = previous.first().zip(rules.first()) {
        report_dropped("--host", &before.hosts, &after.hosts);
        report_dropped("--path", &before.paths, &after.paths);
        report_dropped("--except-path", &before.except_paths, &after.except_paths);
        report_dropped("--except-method", &before.except_methods, &after.except_methods);
        report_dropped("--allow", &before.allowed_cidrs, &after.allowed_cidrs);
        report_dropped("--deny", &before.denied_cidrs, &after.denied_cidrs);
        report_dropped("--no-login-from", &before.no_login_cidrs, &after.no_login_cidrs);
        report_dropped("--htpasswd", &before.users, &after.users);
        report_dropped("--auth-header", &before.auth_headers, &after.auth_headers);
    }
    if rules.iter().any(|rule| rule.whole_site) {
        rules = copies(&rule.name, &listeners, session).await?;
    }
    show_when_applied(rules, &listeners, &write_options.wait, session).await
}

async fn delete(rule: RuleRef, yes: bool, write_options: &WriteOptions, session: &Session) -> Result<()> {
    let name = &rule.name;
    confirm(&format!("This deletes access rule {name} of {}.", rule.target), yes, NonInteractive::Done)?;
    let listeners = resolve_listeners(&rule.target, session).await?;
    let mut client = AccessRulesClient::new(session.client.channel.clone());
    let mut version = 0;
    for (count, found) in find(&rule, &listeners, write_options, session).await?.into_iter().enumerate() {
        let request = DeleteAccessRuleRequest {
            project: session.project(),
            listener: found.listener_id,
            name: name.clone(),
            expected_version: write_options.if_version,
            whole_site: names_balancer(&rule.target, &listeners),
        };
        let response = client.delete_access_rule(session.request(request)).await;
        let error_context = || format!("rule {name} was not deleted{}", partial_success_note(count));
        version = check_response(response, error_context)?.version;
    }
    session.wait_until_applied(version, &write_options.wait).await?;
    Ok(report(&format!("deleted {name}"))?)
}

async fn show_when_applied(
    rules: Vec<AccessRule>,
    listeners: &[Listener],
    wait: &Wait,
    session: &Session,
) -> Result<()> {
    let version = rules.iter().map(|rule| rule.version).max().unwrap_or_default();
    session.wait_until_applied(version, wait).await?;
    show(rules, listeners, session).await?;
    let Some(listener) = listeners.first() else { return Ok(()) };
    session.ensure_nodes_support(&listener.load_balancer_id, wait).await
}

async fn show(rules: Vec<AccessRule>, listeners: &[Listener], session: &Session) -> Result<()> {
    let has_pools = rules.iter().any(|rule| !rule.auth_pool_id.is_empty());
    let pools = if has_pools { pool::list_all(session, "").await? } else { Vec::new() };
    let row = |rule: AccessRule| {
        let listener = listeners.iter().find(|listener| listener.id == rule.listener_id);
        let listener_name = name_or_id(listener.map_or("", |listener| &listener.name), &rule.listener_id);
        let pool = pools.iter().find(|pool| pool.id == rule.auth_pool_id);
        let pool_name = name_or_id(pool.map_or("", |pool| &pool.name), &rule.auth_pool_id);
        RuleRow::new(rule, listener_name, pool_name)
    };
    Ok(session.output.rows(&rules.into_iter().map(row).collect::<Vec<_>>())?)
}
