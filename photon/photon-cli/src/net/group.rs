//! `photon net group`: manages security groups and their ingress and egress rules.

mod disallow;

use anyhow::Result;
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use photon_runtime::{
    operator::NonInteractive,
    output::{Output, Row, line, remark},
};
use prismnet_proto::v1::{
    AddRulesRequest, AddRulesResponse, CreateSecurityGroupRequest, DeleteSecurityGroupRequest, Direction,
    GetSecurityGroupRequest, ListRulesRequest, ListSecurityGroupsRequest, Rule, RuleSpec, SecurityGroup,
    SecurityGroupSpec, UpdateSecurityGroupRequest,
};
use serde::Serialize;
use tonic::{Code, Response, Status};

use super::{
    Session, address_group,
    change::{NameArgs, Wait, WriteOptions},
    check_response, collect_pages, name_or_id,
    names::Names,
    partial_success_note,
    rule::{self, Remote, RuleRow, Traffic},
};
use crate::{outcome::report, question::confirm, selection::list::ProjectRow};

/// Subcommands for security groups.
#[derive(Debug, Subcommand)]
pub(super) enum GroupCommand {
    /// Create a security group. It allows all egress; ingress is limited to replies and what you allow.
    Create(Create),
    /// List security groups.
    List,
    /// Show the rules of a security group.
    Show {
        /// Group name or ID.
        group: String,
    },
    /// Update a security group's name or description.
    Update {
        /// Group name or ID.
        group: String,
        #[command(flatten)]
        naming: NameArgs,
        #[command(flatten)]
        write_options: WriteOptions,
    },
    /// Delete a security group and its rules. It must not be used by a port or referenced by a rule. Asks for
    /// confirmation on a terminal.
    Delete {
        /// Group name or ID.
        group: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        write_options: WriteOptions,
    },
    /// Add ingress or egress rules to a security group.
    Allow(Allow),
    /// Delete rules. Connections allowed only by them are dropped immediately.
    Disallow(disallow::Disallow),
}

/// Specification of a security group.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Group name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// Ingress traffic to allow from anywhere, e.g. tcp:443. Repeatable or comma-separated.
    #[arg(long = "allow", value_name = "TRAFFIC", value_parser = rule::traffic, value_delimiter = ',')]
    allowed: Vec<Traffic>,
    /// Deny all egress except replies, until rules allow more.
    #[arg(long)]
    no_egress: bool,
    /// Description.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    wait: Wait,
}

/// New rules.
#[derive(Debug, Args)]
pub(super) struct Allow {
    /// Security group name or ID.
    group: String,
    /// Traffic to allow: tcp or udp with optional ports (tcp:80, tcp:8000-8100); icmp or icmpv6 with an
    /// optional type (icmp:8); all; or a protocol number.
    #[arg(value_parser = rule::traffic, required = true)]
    traffic: Vec<Traffic>,
    /// Ingress source: a CIDR such as 10.0.0.0/8, group:NAME, addresses:NAME, hosts or all. Repeatable.
    /// Default: all.
    #[arg(long, value_name = "REMOTE", value_parser = rule::remote, value_delimiter = ',')]
    from: Vec<Remote>,
    /// Egress destination.
    #[arg(long, value_name = "REMOTE", value_parser = rule::remote, value_delimiter = ',', conflicts_with = "from")]
    to: Vec<Remote>,
    /// Description.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    description: String,
    #[command(flatten)]
    wait: Wait,
}

/// Output row for a security group, with the API's field names.
#[derive(Debug, Serialize)]
struct GroupRow {
    id: String,
    project_id: String,
    name: String,
    description: String,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

/// JSON output for a security group with its rules.
#[derive(Debug, Serialize)]
struct GroupDetails {
    security_group: GroupRow,
    rules: Vec<RuleRow>,
}

impl From<SecurityGroup> for GroupRow {
    fn from(group: SecurityGroup) -> Self {
        Self {
            id: group.id,
            project_id: group.project_id,
            name: group.name,
            description: group.description,
            version: group.version,
            created_unix_ms: group.created_unix_ms,
            updated_unix_ms: group.updated_unix_ms,
            updated_by: group.updated_by,
        }
    }
}

impl ProjectRow for GroupRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for GroupRow {
    const COLUMNS: &'static [&'static str] = &["SECURITY GROUP", "PROJECT", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        vec![name_or_id(&self.name, &self.id), self.project_id.clone(), self.description.clone()]
    }
}

/// Runs a `photon net group` subcommand.
pub(super) async fn run(command: GroupCommand, session: &Session) -> Result<()> {
    match command {
        GroupCommand::Create(args) => create(args, session).await,
        GroupCommand::List => {
            let rows: Vec<_> = list_all(session).await?.into_iter().map(GroupRow::from).collect();
            session.print_list(&rows).await
        }
        GroupCommand::Show { group } => show(find(&group, session).await?, session).await,
        GroupCommand::Update { group, naming, write_options } => {
            update(&group, naming, &write_options, session).await
        }
        GroupCommand::Delete { group, yes, write_options } => {
            delete(&group, yes, &write_options, session).await
        }
        GroupCommand::Allow(args) => allow(args, session).await,
        GroupCommand::Disallow(args) => disallow::run(args, session).await,
    }
}

/// Lists the project's security groups.
async fn list_all(session: &Session) -> Result<Vec<SecurityGroup>> {
    collect_pages(async |page_token| {
        let request = ListSecurityGroupsRequest { project: session.project(), page_size: 0, page_token };
        let response = session.client.security_groups().list_security_groups(session.request(request)).await;
        let page = check_response(response, || "the security groups cannot be listed".to_owned())?;
        Ok((page.security_groups, page.next_page_token))
    })
    .await
}

/// Returns the names of the project's security groups by ID.
pub(super) async fn names(session: &Session) -> Result<Names> {
    Ok(list_all(session).await?.into_iter().map(|group| (group.id, group.name)).collect())
}

async fn create(args: Create, session: &Session) -> Result<()> {
    let Create { name, allowed, no_egress, description, wait } = args;
    let request = CreateSecurityGroupRequest {
        project: session.project(),
        spec: Some(SecurityGroupSpec {
            name: Some(name.clone()),
            description,
            ..SecurityGroupSpec::default()
        }),
        rules: rule::specs(Direction::Ingress, &allowed, &[Remote::Any]),
        without_egress: no_egress,
    };
    let response = session.client.security_groups().create_security_group(session.request(request)).await;
    let group = check_response(response, || format!("security group {name} was not created"))?;
    session.wait_until_applied(group.version, &wait).await?;
    show(group, session).await
}

async fn find(group: &str, session: &Session) -> Result<SecurityGroup> {
    let request = GetSecurityGroupRequest { project: session.project(), security_group: group.to_owned() };
    let response = session.client.security_groups().get_security_group(session.request(request)).await;
    check_response(response, || format!("security group {group} cannot be shown"))
}

async fn list_rules(group: &SecurityGroup, session: &Session) -> Result<Vec<Rule>> {
    collect_pages(async |page_token| {
        let project = session.project();
        let security_group = group.id.clone();
        let request = ListRulesRequest { project, security_group, page_size: 0, page_token };
        let response = session.client.security_groups().list_rules(session.request(request)).await;
        let page = check_response(response, || "the rules cannot be listed".to_owned())?;
        Ok((page.rules, page.next_page_token))
    })
    .await
}

/// Shows a security group with its rules.
async fn show(group: SecurityGroup, session: &Session) -> Result<()> {
    let mut rules = list_rules(&group, session).await?;
    // IDs sort in creation order.
    rules.sort_by(|a, b| a.id.cmp(&b.id));
    let rules = rows(rules, session).await?;
    match session.output {
        Output::Json => {
            let details = GroupDetails { security_group: group.into(), rules };
            Ok(line(&serde_json::to_string_pretty(&details)?)?)
        }
        Output::Table => Ok(session.output.rows(&rules)?),
    }
}

/// Builds rule rows, resolving the names of remote security groups and address groups.
async fn rows(rules: Vec<Rule>, session: &Session) -> Result<Vec<RuleRow>> {
    let groups = names(session).await?;
    let addresses = address_group::names(session).await?;
    Ok(rules.into_iter().map(|rule| RuleRow::new(rule, &groups, &addresses)).collect())
}

async fn update(
    group: &str,
    naming: NameArgs,
    write_options: &WriteOptions,
    session: &Session,
) -> Result<()> {
    let NameArgs { name, description } = naming;
    let request = UpdateSecurityGroupRequest {
        project: session.project(),
        security_group: group.to_owned(),
        spec: Some(SecurityGroupSpec { name, description, ..SecurityGroupSpec::default() }),
        expected_version: write_options.if_version,
    };
    let response = session.client.security_groups().update_security_group(session.request(request)).await;
    let updated_group = check_response(response, || format!("security group {group} was not changed"))?;
    session.wait_until_applied(updated_group.version, &write_options.wait).await?;
    Ok(session.output.row(&GroupRow::from(updated_group))?)
}

async fn delete(group: &str, yes: bool, write_options: &WriteOptions, session: &Session) -> Result<()> {
    confirm(&format!("This deletes security group {group} with its rules."), yes, NonInteractive::Done)?;
    let request = DeleteSecurityGroupRequest {
        project: session.project(),
        security_group: group.to_owned(),
        expected_version: write_options.if_version,
    };
    let response = session.client.security_groups().delete_security_group(session.request(request)).await;
    let response = check_response(response, || format!("security group {group} was not deleted"))?;
    session.wait_until_applied(response.version, &write_options.wait).await?;
    Ok(report(&format!("deleted {group}"))?)
}

async fn allow(args: Allow, session: &Session) -> Result<()> {
    let Allow { group, traffic, from, to, description, wait } = args;
    let (direction, remotes) = rule::direction(from, to);
    let mut rules = rule::specs(direction, &traffic, &remotes);
    rules.iter_mut().for_each(|rule| rule.description.clone_from(&description));
    let added_rules = match add(&group, rules.clone(), session).await {
        Err(status) if status.code() == Code::AlreadyExists => add_missing(&group, rules, session).await?,
        response => {
            check_response(response, || format!("no rule was added to security group {group}"))?.rules
        }
    };
    if let Some(version) = added_rules.iter().map(|rule| rule.version).max() {
        session.wait_until_applied(version, &wait).await?;
    } else if matches!(session.output, Output::Table) {
        return Ok(());
    }
    Ok(session.output.rows(&rows(added_rules, session).await?)?)
}

/// Adds rules atomically.
async fn add(
    group: &str,
    rules: Vec<RuleSpec>,
    session: &Session,
) -> Result<Response<AddRulesResponse>, Status> {
    let request = AddRulesRequest { project: session.project(), security_group: group.to_owned(), rules };
    session.client.security_groups().add_rules(session.request(request)).await
}

/// Adds the rules that do not exist yet and prints a notice for each duplicate. Rules are sent individually
/// because one duplicate fails a whole batch.
async fn add_missing(group: &str, rules: Vec<RuleSpec>, session: &Session) -> Result<Vec<Rule>> {
    let mut added_rules = Vec::new();
    for rule in rules {
        match add(group, vec![rule], session).await {
            Err(status) if status.code() == Code::AlreadyExists => {
                remark(status.message());
            }
            response => {
                let error_context = || {
                    format!(
                        "not all rules were added to security group {group}{}",
                        partial_success_note(added_rules.len())
                    )
                };
                let response = check_response(response, error_context)?;
                added_rules.extend(response.rules);
            }
        }
    }
    Ok(added_rules)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        allow: Allow,
    }

    #[test]
    fn allow_accepts_either_source_or_destination() {
        let parse = |line: &str| TestCli::try_parse_from(line.split(' ')).map(|cli| cli.allow);
        let args = parse("allow web tcp:80 tcp:443 --from 10.0.0.0/8,group:db").unwrap();
        assert_eq!((args.traffic.len(), args.from.len(), args.to.len()), (2, 2, 0));
        assert!(parse("allow web udp:53 --to addresses:office").is_ok());
        for invalid in ["allow web", "allow web tcp:80 --from all --to all", "allow web tcp:80 --from office"]
        {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
