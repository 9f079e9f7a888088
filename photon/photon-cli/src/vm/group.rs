//! `photon vm group`: manages placement groups for affinity and anti-affinity.

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use photon_runtime::output::Row;
use plasmavmc_proto::v1::{
    CreateGroupRequest, DeleteGroupRequest, Group, GroupPlace, GroupRule, ListGroupsRequest,
};
use serde::Serialize;

use super::{Session, check_response, collect_pages, instance, name_or_id, names::Names};
use crate::{outcome::report, selection::list::ProjectRow};

/// Subcommands for groups.
#[derive(Debug, Subcommand)]
pub(super) enum GroupCommand {
    /// Create a placement group. Add instances with `photon vm launch --group`.
    Create(Create),
    /// List groups.
    List,
    /// Delete a group that has no instances, and that no load balancer follows.
    Delete {
        /// Group name or ID.
        group: String,
        /// Delete it even if a load balancer's pool follows it. Operators only.
        #[arg(long)]
        force: bool,
    },
}

/// Specification of a group.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Group name.
    name: String,
    /// Placement rule.
    #[arg(long, value_enum, default_value_t = Rule::Apart)]
    rule: Rule,
    /// Failure domain that the rule applies to.
    #[arg(long, value_enum, default_value_t = FailureDomain::Node)]
    place: FailureDomain,
    /// Make the rule best-effort. Otherwise, creating an instance fails if the rule cannot be met.
    #[arg(long)]
    soft: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Rule {
    /// Anti-affinity: no two instances share a failure domain.
    Apart,
    /// Affinity: all instances share one failure domain.
    Together,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum FailureDomain {
    /// A node.
    #[value(alias = "machine")]
    Node,
    /// All nodes of a zone.
    Zone,
}

/// Output row for a placement group, with the API's field names.
#[derive(Debug, Serialize)]
struct GroupRow {
    id: String,
    project_id: String,
    name: String,
    rule: &'static str,
    place: &'static str,
    is_soft: bool,
    instance_ids: Vec<String>,
    /// The instances' names, for table output.
    #[serde(skip)]
    instances: String,
    used_by: Vec<String>,
    created_unix_ms: i64,
}

impl GroupRow {
    fn new(group: Group, instances: &Names) -> Self {
        Self {
            rule: group.rule().as_str_name().trim_start_matches("GROUP_RULE_"),
            place: group.place().as_str_name().trim_start_matches("GROUP_PLACE_"),
            instances: instances.join_names(&group.instance_ids),
            id: group.id,
            project_id: group.project_id,
            name: group.name,
            is_soft: group.is_soft,
            instance_ids: group.instance_ids,
            used_by: group.used_by,
            created_unix_ms: group.created_unix_ms,
        }
    }
}

impl ProjectRow for GroupRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for GroupRow {
    const COLUMNS: &'static [&'static str] = &["GROUP", "RULE", "PLACE", "INSTANCES", "USED BY"];

    fn cells(&self) -> Vec<String> {
        let soft = if self.is_soft { ", if possible" } else { "" };
        // The API calls a node a machine.
        let place = if self.place == "MACHINE" { "node" } else { self.place };
        vec![
            name_or_id(&self.name, &self.id),
            format!("{}{soft}", self.rule.to_ascii_lowercase()),
            place.to_ascii_lowercase(),
            self.instances.clone(),
            self.used_by.join(", "),
        ]
    }
}

/// Runs a `photon vm group` subcommand.
pub(super) async fn run(command: GroupCommand, session: &Session) -> Result<()> {
    match command {
        GroupCommand::Create(Create { name, rule, place, soft }) => {
            let rule = match rule {
                Rule::Apart => GroupRule::Apart,
                Rule::Together => GroupRule::Together,
            };
            let place = match place {
                FailureDomain::Node => GroupPlace::Machine,
                FailureDomain::Zone => GroupPlace::Zone,
            };
            let request = CreateGroupRequest {
                project: session.project(),
                name: name.clone(),
                rule: rule.into(),
                place: place.into(),
                is_soft: soft,
            };
            let response = session.client.groups().create_group(session.request(request)).await;
            let group = check_response(response, || format!("group {name} was not created"))?;
            Ok(session.output.row(&GroupRow::new(group, &Names::default()))?)
        }
        GroupCommand::List => {
            let instances = instance::names(session).await?;
            let groups = list_all(session).await?.into_iter().map(|group| GroupRow::new(group, &instances));
            session.print_list(&groups.collect::<Vec<_>>()).await
        }
        GroupCommand::Delete { group, force } => {
            let request = DeleteGroupRequest { project: session.project(), group: group.clone(), force };
            let response = session.client.groups().delete_group(session.request(request)).await;
            check_response(response, || format!("group {group} was not deleted"))?;
            Ok(report(&format!("deleted {group}"))?)
        }
    }
}

async fn list_all(session: &Session) -> Result<Vec<Group>> {
    collect_pages(async |page_token| {
        let request = ListGroupsRequest { project: session.project(), page_size: 0, page_token };
        let response = session.client.groups().list_groups(session.request(request)).await;
        let page = check_response(response, || "the groups cannot be listed".to_owned())?;
        Ok((page.groups, page.next_page_token))
    })
    .await
}

/// Returns the names of the project's placement groups by ID.
pub(super) async fn names(session: &Session) -> Result<Names> {
    Ok(list_all(session).await?.into_iter().map(|group| (group.id, group.name)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_rule_and_instances() {
        let group = Group {
            name: "web".to_owned(),
            rule: GroupRule::Apart.into(),
            place: GroupPlace::Zone.into(),
            is_soft: true,
            instance_ids: vec!["i".to_owned(), "j".to_owned()],
            used_by: vec!["pool shop".to_owned()],
            ..Group::default()
        };
        let instances = [("i".to_owned(), "web-1".to_owned())].into_iter().collect();
        let row = GroupRow::new(group, &instances);
        assert_eq!(row.cells(), ["web", "apart, if possible", "zone", "web-1, j", "pool shop"]);
        assert_eq!(serde_json::to_value(&row).unwrap()["rule"], "APART");
    }
}
