//! `photon net group`: who may send what to the ports of a security group, and what they may send.

use anyhow::Result;
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use photon_runtime::{
    operator::{Alone, confirm},
    output::{Output, Row, line, remark},
};
use prismnet_proto::v1::{
    AddRulesRequest, AddRulesResponse, CreateSecurityGroupRequest, DeleteRuleRequest,
    DeleteSecurityGroupRequest, Direction, GetSecurityGroupRequest, ListRulesRequest,
    ListSecurityGroupsRequest, Rule, RuleSpec, SecurityGroup, SecurityGroupSpec, UpdateSecurityGroupRequest,
};
use serde::Serialize;
use tonic::{Code, Response, Status};

use super::{
    Session, address_group, after, all, answer, called,
    change::{Naming, Terms, Wait},
    names::Names,
    rule::{self, Remote, RuleRow, Traffic},
};
use crate::outcome::report;

/// Subcommands for security groups.
#[derive(Debug, Subcommand)]
pub(super) enum GroupVerb {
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
        naming: Naming,
        #[command(flatten)]
        terms: Terms,
    },
    /// Delete a security group and its rules. It must not be used by a port or referenced by a rule. Asks for confirmation on a terminal.
    Delete {
        /// Group name or ID.
        group: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        terms: Terms,
    },
    /// Add ingress or egress rules to a security group.
    Allow(Allow),
    /// Delete rules. Connections allowed only by them are dropped immediately.
    Disallow {
        /// Rule IDs, as shown by `photon net group show`.
        #[arg(value_name = "RULE", required = true)]
        rules: Vec<String>,
        #[command(flatten)]
        wait: Wait,
    },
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
    /// Traffic to allow: tcp or udp with optional ports (tcp:80, tcp:8000-8100); icmp or icmpv6 with an optional type (icmp:8); all; or a
    /// protocol number.
    #[arg(value_parser = rule::traffic, required = true)]
    traffic: Vec<Traffic>,
    /// Ingress source: a CIDR such as 10.0.0.0/8, group:NAME, addresses:NAME or all. Repeatable. Default: all.
    #[arg(long, value_name = "WHOM", value_parser = rule::remote, value_delimiter = ',')]
    from: Vec<Remote>,
    /// Egress destination.
    #[arg(long, value_name = "WHOM", value_parser = rule::remote, value_delimiter = ',', conflicts_with = "from")]
    to: Vec<Remote>,
    /// Description.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    description: String,
    #[command(flatten)]
    wait: Wait,
}

/// A security group, as the API has it.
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

/// The same with its rules.
#[derive(Debug, Serialize)]
struct Shown {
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

impl Row for GroupRow {
    const COLUMNS: &'static [&'static str] = &["SECURITY GROUP", "PROJECT", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        vec![called(&self.name, &self.id), self.project_id.clone(), self.description.clone()]
    }
}

/// Carries out a verb on security groups.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: GroupVerb, session: &Session) -> Result<()> {
    match verb {
        GroupVerb::Create(wanted) => create(wanted, session).await,
        GroupVerb::List => {
            let rows: Vec<_> = all_of(session).await?.into_iter().map(GroupRow::from).collect();
            Ok(session.output.rows(&rows)?)
        }
        GroupVerb::Show { group } => {
            let request =
                GetSecurityGroupRequest { project: session.project(), security_group: group.clone() };
            let found = session.client.security_groups().get_security_group(session.request(request)).await;
            show(answer(found, || format!("security group {group} cannot be shown"))?, session).await
        }
        GroupVerb::Update { group, naming, terms } => update(&group, naming, &terms, session).await,
        GroupVerb::Delete { group, yes, terms } => delete(&group, yes, &terms, session).await,
        GroupVerb::Allow(wanted) => allow(wanted, session).await,
        GroupVerb::Disallow { rules, wait } => disallow(&rules, &wait, session).await,
    }
}

/// The security groups of the project.
async fn all_of(session: &Session) -> Result<Vec<SecurityGroup>> {
    all(async |page_token| {
        let request = ListSecurityGroupsRequest { project: session.project(), page_size: 0, page_token };
        let listed = session.client.security_groups().list_security_groups(session.request(request)).await;
        let page = answer(listed, || "the security groups cannot be listed".to_owned())?;
        Ok((page.security_groups, page.next_page_token))
    })
    .await
}

/// What the security groups are called.
///
/// # Errors
/// The call's status.
pub(super) async fn names(session: &Session) -> Result<Names> {
    Ok(all_of(session).await?.into_iter().map(|group| (group.id, group.name)).collect())
}

async fn create(wanted: Create, session: &Session) -> Result<()> {
    let Create { name, allowed, no_egress, description, wait } = wanted;
    let request = CreateSecurityGroupRequest {
        project: session.project(),
        spec: Some(SecurityGroupSpec {
            name: Some(name.clone()),
            description,
            ..SecurityGroupSpec::default()
        }),
        rules: rule::specs(Direction::Ingress, &allowed, &[Remote::Everybody]),
        without_egress: no_egress,
    };
    let created = session.client.security_groups().create_security_group(session.request(request)).await;
    let created = answer(created, || format!("security group {name} was not created"))?;
    session.until_served(created.version, &wait).await?;
    show(created, session).await
}

/// Shows a security group with its rules.
async fn show(group: SecurityGroup, session: &Session) -> Result<()> {
    let rules = all(async |page_token| {
        let (project, security_group) = (session.project(), group.id.clone());
        let request = ListRulesRequest { project, security_group, page_size: 0, page_token };
        let listed = session.client.security_groups().list_rules(session.request(request)).await;
        let page = answer(listed, || "the rules cannot be listed".to_owned())?;
        Ok((page.rules, page.next_page_token))
    });
    let mut rules = rules.await?;
    // In the order in which they were made.
    rules.sort_by(|one, other| one.id.cmp(&other.id));
    let rules = rows(rules, session).await?;
    match session.output {
        Output::Json => {
            let shown = Shown { security_group: group.into(), rules };
            Ok(line(&serde_json::to_string_pretty(&shown)?)?)
        }
        Output::Table => Ok(session.output.rows(&rules)?),
    }
}

/// Rows with the names of those whom rules name.
async fn rows(rules: Vec<Rule>, session: &Session) -> Result<Vec<RuleRow>> {
    let (groups, addresses) = (names(session).await?, address_group::names(session).await?);
    Ok(rules.into_iter().map(|rule| RuleRow::new(rule, &groups, &addresses)).collect())
}

async fn update(group: &str, naming: Naming, terms: &Terms, session: &Session) -> Result<()> {
    let Naming { name, description } = naming;
    let request = UpdateSecurityGroupRequest {
        project: session.project(),
        security_group: group.to_owned(),
        spec: Some(SecurityGroupSpec { name, description, ..SecurityGroupSpec::default() }),
        expected_version: terms.if_version,
    };
    let updated = session.client.security_groups().update_security_group(session.request(request)).await;
    let updated = answer(updated, || format!("security group {group} was not changed"))?;
    session.until_served(updated.version, &terms.wait).await?;
    Ok(session.output.row(&GroupRow::from(updated))?)
}

async fn delete(group: &str, yes: bool, terms: &Terms, session: &Session) -> Result<()> {
    confirm(&format!("This deletes security group {group} with its rules."), yes, Alone::Done)?;
    let request = DeleteSecurityGroupRequest {
        project: session.project(),
        security_group: group.to_owned(),
        expected_version: terms.if_version,
    };
    let deleted = session.client.security_groups().delete_security_group(session.request(request)).await;
    let is_used = deleted.as_ref().is_err_and(|status| {
        status.code() == Code::FailedPrecondition && status.message().contains("by port ")
    });
    let deleted = answer(deleted, || match is_used {
        true => {
            let next = session.command(&["port", "update", "PORT", "--group", "GROUP"]);
            format!("security group {group} was not deleted; give the port another one: {next}")
        }
        false => format!("security group {group} was not deleted"),
    })?;
    session.until_served(deleted.version, &terms.wait).await?;
    Ok(report(&format!("deleted {group}"))?)
}

async fn allow(wanted: Allow, session: &Session) -> Result<()> {
    let Allow { group, traffic, from, to, description, wait } = wanted;
    let (direction, remotes) = match (from.is_empty(), to.is_empty()) {
        (true, true) => (Direction::Ingress, vec![Remote::Everybody]),
        (false, _) => (Direction::Ingress, from),
        (true, false) => (Direction::Egress, to),
    };
    let mut rules = rule::specs(direction, &traffic, &remotes);
    rules.iter_mut().for_each(|rule| rule.description.clone_from(&description));
    let added = match add(&group, rules.clone(), session).await {
        Err(status) if status.code() == Code::AlreadyExists => add_new(&group, rules, session).await?,
        added => answer(added, || format!("no rule was added to security group {group}"))?.rules,
    };
    if let Some(version) = added.iter().map(|rule| rule.version).max() {
        session.until_served(version, &wait).await?;
    } else if matches!(session.output, Output::Table) {
        return Ok(());
    }
    Ok(session.output.rows(&rows(added, session).await?)?)
}

/// Adds rules, all or none.
async fn add(
    group: &str,
    rules: Vec<RuleSpec>,
    session: &Session,
) -> Result<Response<AddRulesResponse>, Status> {
    let request = AddRulesRequest { project: session.project(), security_group: group.to_owned(), rules };
    session.client.security_groups().add_rules(session.request(request)).await
}

/// Adds the rules that are not there yet, and says which ones are. They go one by one, since one that is there has the others refused as well.
async fn add_new(group: &str, rules: Vec<RuleSpec>, session: &Session) -> Result<Vec<Rule>> {
    let mut added = Vec::new();
    for rule in rules {
        match add(group, vec![rule], session).await {
            Err(status) if status.code() == Code::AlreadyExists => {
                remark(status.message());
            }
            answered => {
                let what = || format!("security group {group} did not get all rules{}", after(added.len()));
                let answered = answer(answered, what)?;
                added.extend(answered.rules);
            }
        }
    }
    Ok(added)
}

async fn disallow(rules: &[String], wait: &Wait, session: &Session) -> Result<()> {
    let mut version = 0;
    for (deleted, rule) in rules.iter().enumerate() {
        let request = DeleteRuleRequest { project: session.project(), rule: rule.clone() };
        let answered = session.client.security_groups().delete_rule(session.request(request)).await;
        version = answer(answered, || format!("rule {rule} was not deleted{}", after(deleted)))?.version;
    }
    session.until_served(version, wait).await?;
    rules.iter().try_for_each(|rule| Ok(report(&format!("deleted rule {rule}"))?))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Typed {
        #[command(flatten)]
        allow: Allow,
    }

    #[test]
    fn traffic_comes_from_somebody_or_goes_to_somebody() {
        let parse = |words: &str| Typed::try_parse_from(words.split(' ')).map(|typed| typed.allow);
        let typed = parse("allow web tcp:80 tcp:443 --from 10.0.0.0/8,group:db").unwrap();
        assert_eq!((typed.traffic.len(), typed.from.len(), typed.to.len()), (2, 2, 0));
        assert!(parse("allow web udp:53 --to addresses:office").is_ok());
        for wrong in ["allow web", "allow web tcp:80 --from all --to all", "allow web tcp:80 --from office"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
