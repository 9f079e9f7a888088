//! `photon vm group`: which instances are near each other, or away from each other.

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use photon_runtime::output::Row;
use plasmavmc_proto::v1::{
    CreateGroupRequest, DeleteGroupRequest, Group, GroupPlace, GroupRule, ListGroupsRequest,
};
use serde::Serialize;

use super::{Session, all, answer, called, instance, names::Names};
use crate::outcome::report;

/// Subcommands for groups.
#[derive(Debug, Subcommand)]
pub(super) enum GroupVerb {
    /// Create a placement group. Add instances with `photon vm launch --group`.
    Create(Create),
    /// List groups.
    List,
    /// Delete a group that has no instances.
    Delete {
        /// Group name or ID.
        group: String,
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
    #[arg(long, value_enum, default_value_t = Place::Machine)]
    place: Place,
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
enum Place {
    /// A node.
    Machine,
    /// All nodes of a zone.
    Zone,
}

/// A group, as the API has it.
#[derive(Debug, Serialize)]
struct GroupRow {
    id: String,
    project_id: String,
    name: String,
    rule: &'static str,
    place: &'static str,
    is_soft: bool,
    instance_ids: Vec<String>,
    /// What the instances are called, for people.
    #[serde(skip)]
    instances: String,
    created_unix_ms: i64,
}

impl GroupRow {
    fn new(group: Group, instances: &Names) -> Self {
        Self {
            rule: group.rule().as_str_name().trim_start_matches("GROUP_RULE_"),
            place: group.place().as_str_name().trim_start_matches("GROUP_PLACE_"),
            instances: instances.all(&group.instance_ids),
            id: group.id,
            project_id: group.project_id,
            name: group.name,
            is_soft: group.is_soft,
            instance_ids: group.instance_ids,
            created_unix_ms: group.created_unix_ms,
        }
    }
}

impl Row for GroupRow {
    const COLUMNS: &'static [&'static str] = &["GROUP", "RULE", "PLACE", "INSTANCES"];

    fn cells(&self) -> Vec<String> {
        let soft = if self.is_soft { ", if possible" } else { "" };
        vec![
            called(&self.name, &self.id),
            format!("{}{soft}", self.rule.to_ascii_lowercase()),
            self.place.to_ascii_lowercase(),
            self.instances.clone(),
        ]
    }
}

/// Carries out a verb on groups.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: GroupVerb, session: &Session) -> Result<()> {
    match verb {
        GroupVerb::Create(Create { name, rule, place, soft }) => {
            let rule = match rule {
                Rule::Apart => GroupRule::Apart,
                Rule::Together => GroupRule::Together,
            };
            let place = match place {
                Place::Machine => GroupPlace::Machine,
                Place::Zone => GroupPlace::Zone,
            };
            let request = CreateGroupRequest {
                project: session.project(),
                name: name.clone(),
                rule: rule.into(),
                place: place.into(),
                is_soft: soft,
            };
            let created = session.client.groups().create_group(session.request(request)).await;
            let created = answer(created, || format!("group {name} was not created"))?;
            Ok(session.output.row(&GroupRow::new(created, &Names::default()))?)
        }
        GroupVerb::List => {
            let instances = instance::names(session).await?;
            let groups = all_of(session).await?.into_iter().map(|group| GroupRow::new(group, &instances));
            Ok(session.output.rows(&groups.collect::<Vec<_>>())?)
        }
        GroupVerb::Delete { group } => {
            let request = DeleteGroupRequest { project: session.project(), group: group.clone() };
            let deleted = session.client.groups().delete_group(session.request(request)).await;
            answer(deleted, || format!("group {group} was not deleted"))?;
            Ok(report(&format!("deleted {group}"))?)
        }
    }
}

async fn all_of(session: &Session) -> Result<Vec<Group>> {
    all(async |page_token| {
        let request = ListGroupsRequest { project: session.project(), page_size: 0, page_token };
        let listed = session.client.groups().list_groups(session.request(request)).await;
        let page = answer(listed, || "the groups cannot be listed".to_owned())?;
        Ok((page.groups, page.next_page_token))
    })
    .await
}

/// What the groups are called.
///
/// # Errors
/// The call's status.
pub(super) async fn names(session: &Session) -> Result<Names> {
    Ok(all_of(session).await?.into_iter().map(|group| (group.id, group.name)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_says_how_its_instances_are_to_each_other() {
        let group = Group {
            name: "web".to_owned(),
            rule: GroupRule::Apart.into(),
            place: GroupPlace::Zone.into(),
            is_soft: true,
            instance_ids: vec!["i".to_owned(), "j".to_owned()],
            ..Group::default()
        };
        let instances = [("i".to_owned(), "web-1".to_owned())].into_iter().collect();
        let row = GroupRow::new(group, &instances);
        assert_eq!(row.cells(), ["web", "apart, if possible", "zone", "web-1, j"]);
        assert_eq!(serde_json::to_value(&row).unwrap()["rule"], "APART");
    }
}
