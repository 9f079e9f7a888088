//! Checks the version step of an upgrade, and orders and shows its plan.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use indicatif::HumanDuration;
use photon_cluster::{cloud::Node, problems::ProcessRow};
use photon_records::unix_ms;
use photon_up::host::Facts;

use super::{Target, health::Health};
use crate::{
    failure::Misuse,
    hosts::cloud::{Cloud, processes_of, role_of},
    output::remark,
};

/// The first release whose nodes this command can upgrade.
const OLDEST_VERSION: [u64; 3] = [0, 4, 0];
const BACKUP_AGE_MAX: Duration = Duration::from_hours(24);
const PROBLEMS_MAX: usize = 20;

fn parse_version(text: &str) -> Option<[u64; 3]> {
    let numbers = text.split(['.', '-', '+']).take(3).map(|number| number.parse().ok());
    numbers.collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// Refuses a downgrade, and nodes that are too old.
pub(super) fn check_version_step(package: &Facts, rows: &[ProcessRow]) -> Result<()> {
    ensure!(!package.commit.is_empty(), "the package names no commit, so its processes cannot be recognized");
    for row in rows {
        let Some(level) = row.feature_level() else { continue };
        if let Some(obstacle) = version_obstacle(package, row.version(), level) {
            bail!(Misuse(format!("no node was changed: {} runs {}, {obstacle}", row.name(), row.version())));
        }
    }
    Ok(())
}

fn version_obstacle(package: &Facts, version: &str, feature_level: u32) -> Option<String> {
    let version = parse_version(version);
    if version < Some(OLDEST_VERSION) {
        return Some("which must be upgraded by hand, as upgrading.md in the manual says".to_owned());
    }
    let is_downgrade = parse_version(&package.version) < version || package.feature_level < feature_level;
    is_downgrade.then(|| format!("which is newer than the package's {}", package.build()))
}

/// Workers come first. FlareDB's leader comes last, so that the leadership moves only once.
pub(super) fn rank(node: &Node, rows: &[ProcessRow]) -> (bool, bool) {
    let leads = processes_of(rows, node).iter().any(|row| row.service() == "flaredb" && row.is_leader());
    (node.voter, leads)
}

pub(super) async fn print(
    pending: &[Target<'_>],
    nodes: &[Node],
    health: &Health,
    cloud: &Cloud,
) -> Result<()> {
    remark("Plan, one node at a time:");
    for Target { node, host, facts } in pending {
        let rows = processes_of(&health.rows, node);
        let old = rows.iter().filter_map(|row| row.build()).find(|build| *build != facts.build());
        let old = old.map(|build| format!(" from {build}")).unwrap_or_default();
        let role = role_of(node);
        remark(&format!(
            "  {} ({role}, {}): {}{old} to {}",
            node.name,
            host.shell,
            facts.form,
            facts.build()
        ));
    }
    remark("Instances, networks and sites keep running. A node's DNS and S3 pause while they restart.");
    if nodes.iter().filter(|node| node.voter).count() < 3 {
        remark("With fewer than three voters, changes also pause while a voter's databases restart.");
    }
    let problems = health.problems.as_deref().unwrap_or_default();
    if !problems.is_empty() {
        remark("These problems exist already, and do not stop the upgrade:");
    }
    for problem in problems.iter().take(PROBLEMS_MAX) {
        remark(&format!("  {}: {}: {}", problem.severity, problem.subject, problem.message));
    }
    if problems.len() > PROBLEMS_MAX || health.problems.is_none() {
        remark("For all problems, see: photon doctor");
    }
    let facts = cloud.prober()?.inspect_nodes().await.into_values().flatten();
    remark(&describe_backup(facts.map(|node| node.inspection.backup_unix_ms).max().unwrap_or(0), unix_ms()));
    remark("After the last voter there is no way back, except by restoring a backup into a new cloud.");
    Ok(())
}

fn describe_backup(backup_unix_ms: u64, now_unix_ms: u64) -> String {
    let age = Duration::from_millis(now_unix_ms.abs_diff(backup_unix_ms));
    let advice = "take one first, as backup.md in the manual says";
    match backup_unix_ms {
        0 => format!("warning: there is no backup; {advice}."),
        _ if age > BACKUP_AGE_MAX => {
            format!("warning: the last backup is {} old; {advice}.", HumanDuration(age))
        }
        _ => format!("The last backup is {} old.", HumanDuration(age)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downgrades_and_old_releases_are_refused() {
        let mut package = Facts::default();
        package.version = "0.10.0".to_owned();
        package.feature_level = 13;
        for (version, level, is_allowed) in [
            ("0.4.0", 12, true),
            ("0.10.0", 13, true),
            ("0.10.0", 14, false),
            ("0.10.1", 13, false),
            ("0.2.0", 6, false),
            ("-", 0, false),
        ] {
            assert_eq!(version_obstacle(&package, version, level).is_none(), is_allowed, "{version} {level}");
        }
    }

    #[test]
    fn missing_or_old_backup_is_a_warning() {
        let hour_ms = 3_600_000;
        let describe = |backup_unix_ms| describe_backup(backup_unix_ms, 100 * hour_ms);

        assert_eq!(describe(97 * hour_ms), "The last backup is 3 hours old.");
        assert!(describe(28 * hour_ms).starts_with("warning: the last backup is 3 days old"));
        assert!(describe(0).starts_with("warning: there is no backup"));
    }
}
