//! `photon net group disallow`: deletes rules, given as for `allow` or by their IDs.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use clap::Args;
use ipnet::IpNet;
use prismnet_proto::v1::{DeleteRuleRequest, Rule, RuleSpec};
use tonic::Status;
use uuid::Uuid;

use super::{find, list_rules, names};
use crate::{
    failure::Misuse,
    net::{
        Session, address_group, check_response,
        rule::{self, Remote},
    },
    outcome::report,
    question,
    service::{change::Wait, names::Names, partial_success_note},
};

/// The rules to delete.
#[derive(Debug, Args)]
#[command(override_usage = "photon net group disallow [OPTIONS] <GROUP> <TRAFFIC>...
       photon net group disallow [OPTIONS] <RULE>...")]
pub(in crate::net) struct Disallow {
    /// A security group and traffic, as for `allow`. Or rule IDs, as shown by `photon net group show`.
    #[arg(value_name = "RULE", required = true)]
    rules: Vec<String>,
    /// Ingress source, as for `allow`. Default: all.
    #[arg(long, value_name = "REMOTE", value_parser = rule::remote, value_delimiter = ',')]
    from: Vec<Remote>,
    /// Egress destination.
    #[arg(long, value_name = "REMOTE", value_parser = rule::remote, value_delimiter = ',', conflicts_with = "from")]
    to: Vec<Remote>,
    #[command(flatten)]
    wait: Wait,
}

pub(super) async fn run(args: Disallow, session: &Session) -> Result<()> {
    let ids = match args.rules.split_first() {
        Some((group, traffic)) if traffic.first().is_some_and(|word| Uuid::try_parse(word).is_err()) => {
            find_rules(group, traffic, &args, session).await?
        }
        _ => {
            let message = "--from and --to need a group and traffic, such as: web tcp:22";
            ensure!(args.from.is_empty() && args.to.is_empty(), Misuse(message.to_owned()));
            args.rules.clone()
        }
    };
    let request = |rule: &String| DeleteRuleRequest { project: session.project(), rule: rule.clone() };
    let calls = ids.iter().map(|rule| session.call("SecurityGroups/DeleteRule", &request(rule)));
    session.announce_all(calls.collect()).await;
    question::ask_deferred()?;
    let mut version = 0;
    for (deleted_count, rule) in ids.iter().enumerate() {
        let response = session.client.security_groups().delete_rule(session.request(request(rule))).await;
        let error_context = || format!("rule {rule} was not deleted{}", partial_success_note(deleted_count));
        version = check_response(response, error_context)?.version;
    }
    session.wait_until_applied(version, &args.wait).await?;
    ids.iter().try_for_each(|rule| Ok(report(&format!("deleted rule {rule}"))?))
}

/// Returns the IDs of the rules that `allow` adds for the same arguments. Fails if any is missing for both IP
/// versions.
async fn find_rules(
    group: &str,
    traffic: &[String],
    args: &Disallow,
    session: &Session,
) -> Result<Vec<String>> {
    let (direction, remotes) = rule::direction(args.from.clone(), args.to.clone());
    let rules = list_rules(&find(group, session).await?, session).await?;
    let groups = names(session).await?;
    let addresses = address_group::names(session).await?;
    let mut ids = BTreeSet::new();
    for text in traffic {
        let traffic = rule::traffic(text).map_err(|expected| Misuse(format!("{text}: {expected}")))?;
        for remote in remotes.chunks(1) {
            let specs = rule::specs(direction, &[traffic], remote);
            let is_described =
                |rule: &&Rule| specs.iter().any(|spec| describes(spec, rule, &groups, &addresses));
            let matching: Vec<_> = rules.iter().filter(is_described).map(|rule| rule.id.clone()).collect();
            if matching.is_empty() {
                let show = session.command(&["group", "show", group]);
                let message = format!("security group {group} has no such rule for {text}; see: {show}");
                return Err(Status::not_found(message).into());
            }
            ids.extend(matching);
        }
    }
    Ok(ids.into_iter().collect())
}

fn describes(spec: &RuleSpec, rule: &Rule, groups: &Names, addresses: &Names) -> bool {
    let refers_to =
        |reference: &str, id: &str, names: &Names| reference == id || reference == names.name_or_id(id);
    spec.direction == rule.direction
        && spec.ethertype == rule.ethertype
        && spec.protocol == rule.protocol
        && spec.port_range_min == rule.port_range_min
        && spec.port_range_max == rule.port_range_max
        && network(&spec.remote_ip_prefix) == network(&rule.remote_ip_prefix)
        && refers_to(&spec.remote_group, &rule.remote_group_id, groups)
        && refers_to(&spec.remote_address_group, &rule.remote_address_group_id, addresses)
}

/// Returns `None` for all addresses.
fn network(prefix: &str) -> Option<IpNet> {
    let network = prefix.parse::<IpNet>().ok()?;
    (network.prefix_len() > 0).then(|| network.trunc())
}
