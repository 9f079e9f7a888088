//! `chainfire status`: shows each member's self-reported status.
//!
//! The member list is a serializable read from the first node that responds, so the command also works
//! without a leader.

use anyhow::{Context as _, Result};
use chainfire_proto::etcdserverpb::{
    Member, MemberListRequest, StatusRequest, StatusResponse, cluster_client::ClusterClient,
    maintenance_client::MaintenanceClient,
};
use futures::future::join_all;
use photon_runtime::{operator::with_progress, output::Row};
use serde::Serialize;

use super::{Options, connect::AuthChannel, failure::UnhealthyMembers};
use crate::service::maintenance::QUARANTINED;

/// One member.
#[derive(Debug, Serialize)]
struct StatusRow {
    name: String,
    id: u64,
    role: &'static str,
    /// `None` if the member did not respond.
    #[serde(flatten)]
    stats: Option<MemberStats>,
    /// Alarms raised for this member.
    alarms: Vec<String>,
    /// The reason why the member is quarantined, if it is.
    quarantine: Option<String>,
    /// All other errors.
    errors: Vec<String>,
}

/// Statistics reported by a member.
#[derive(Debug, Serialize)]
struct MemberStats {
    /// The leader's ID according to this member, or 0 if it knows of none.
    leader: u64,
    term: u64,
    /// The applied log index.
    applied: u64,
    /// Number of entries by which the applied index trails the highest commit index of any member.
    lag: u64,
    db_bytes: u64,
    db_bytes_in_use: u64,
}

impl Row for StatusRow {
    const COLUMNS: &'static [&'static str] =
        &["NAME", "ROLE", "TERM", "APPLIED", "LAG", "DB-SIZE", "ALARMS", "QUARANTINE", "ERRORS"];

    fn cells(&self) -> Vec<String> {
        let stat = |stat: fn(&MemberStats) -> String| self.stats.as_ref().map(stat).unwrap_or_default();
        let cells = vec![
            self.name.clone(),
            self.role.to_owned(),
            stat(|stats| stats.term.to_string()),
            stat(|stats| stats.applied.to_string()),
            stat(|stats| stats.lag.to_string()),
            stat(|stats| mebibytes(stats.db_bytes)),
            self.alarms.join(","),
            self.quarantine.clone().unwrap_or_default(),
            self.errors.join("; "),
        ];
        cells.into_iter().map(|cell| if cell.is_empty() { "-".to_owned() } else { cell }).collect()
    }
}

/// Prints all members. Fails if any of them is unhealthy.
pub(super) async fn run(options: &Options) -> Result<()> {
    let members = options.connect.try_endpoints(async |_, channel| members(options, channel).await).await?;
    let requests = join_all(members.iter().map(|member| fetch_status(options, member)));
    let responses = with_progress(requests, || "not all members have answered yet".to_owned()).await;
    let rows = rows(members, responses);
    options.output.rows(&rows)?;
    let unhealthy: Vec<_> =
        rows.iter().filter(|row| !row.is_healthy()).map(|row| row.name.as_str()).collect();
    if unhealthy.is_empty() { Ok(()) } else { Err(UnhealthyMembers(unhealthy.join(", ")).into()) }
}

async fn members(options: &Options, channel: AuthChannel) -> Result<Vec<Member>> {
    let list = options.connect.request(MemberListRequest { linearizable: false });
    Ok(ClusterClient::new(channel).member_list(list).await?.into_inner().members)
}

async fn fetch_status(options: &Options, member: &Member) -> Result<StatusResponse> {
    let url = member.client_ur_ls.first().context("it has not been started yet")?;
    let mut node = MaintenanceClient::new(options.connect.auth_channel(url)?);
    match node.status(options.connect.request(StatusRequest {})).await {
        Ok(status) => Ok(status.into_inner()),
        Err(status) => {
            Err(options.connect.explain_status(&status)?).with_context(|| format!("{url} does not answer"))
        }
    }
}

fn rows(members: Vec<Member>, responses: Vec<Result<StatusResponse>>) -> Vec<StatusRow> {
    let committed = responses.iter().flatten().map(|status| status.raft_index).max().unwrap_or_default();
    let row = |(member, response): (Member, Result<StatusResponse>)| match response {
        Ok(status) => StatusRow::from_status(member, status, committed),
        Err(error) => StatusRow::unreachable(member, &error),
    };
    members.into_iter().zip(responses).map(row).collect()
}

impl StatusRow {
    fn unreachable(member: Member, error: &anyhow::Error) -> Self {
        let role = if member.is_learner { "learner" } else { "voter" };
        let alarms = Vec::new();
        let errors = vec![format!("{error:#}")];
        Self { name: member.name, id: member.id, role, stats: None, alarms, quarantine: None, errors }
    }

    fn from_status(member: Member, status: StatusResponse, committed: u64) -> Self {
        let role = match status.leader == member.id {
            true => "leader",
            false if status.is_learner => "learner",
            false => "voter",
        };
        let stats = MemberStats {
            leader: status.leader,
            term: status.raft_term,
            applied: status.raft_applied_index,
            lag: committed.saturating_sub(status.raft_applied_index),
            db_bytes: status.db_size.unsigned_abs(),
            db_bytes_in_use: status.db_size_in_use.unsigned_abs(),
        };
        let name = member.name;
        let id = member.id;
        let stats = Some(stats);
        let mut row =
            Self { name, id, role, stats, alarms: Vec::new(), quarantine: None, errors: Vec::new() };
        status.errors.into_iter().for_each(|error| row.add_error(error));
        row
    }

    /// Classifies a reported error. Every node reports all members' alarms, so those of other members are
    /// skipped.
    fn add_error(&mut self, error: String) {
        if let Some(reason) = error.strip_prefix(QUARANTINED) {
            self.quarantine = Some(reason.to_owned());
        } else if let Some((member, alarm)) = parse_alarm(&error) {
            if member == self.id {
                self.alarms.push(alarm.to_owned());
            }
        } else {
            self.errors.push(error);
        }
    }

    fn is_healthy(&self) -> bool {
        self.alarms.is_empty() && self.quarantine.is_none() && self.errors.is_empty()
    }
}

/// Parses etcd's notation `memberID:7 alarm:NOSPACE` into a member ID and alarm name.
fn parse_alarm(error: &str) -> Option<(u64, &str)> {
    let (member, alarm) = error.strip_prefix("memberID:")?.split_once(" alarm:")?;
    Some((member.parse().ok()?, alarm.trim()))
}

fn mebibytes(bytes: u64) -> String {
    let tenths = bytes.saturating_mul(10) >> 20;
    format!("{}.{} MiB", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use tokio::net::TcpSocket;

    use super::*;

    /// A command line without a subcommand.
    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        options: Options,
    }

    fn member(id: u64) -> Member {
        Member { id, name: format!("db{id}"), ..Member::default() }
    }

    fn status(applied: u64, errors: &[&str]) -> StatusResponse {
        StatusResponse {
            leader: 1,
            raft_term: 3,
            raft_index: 40,
            raft_applied_index: applied,
            db_size: 3 << 19,
            errors: errors.iter().map(|&error| error.to_owned()).collect(),
            ..StatusResponse::default()
        }
    }

    #[test]
    fn each_row_shows_only_its_members_problems() {
        let full = "memberID:2 alarm:NOSPACE ";
        let quarantined = format!("{QUARANTINED}its rows differ");
        let responses = vec![
            Ok(status(40, &[full])),
            Ok(status(37, &[full, &quarantined])),
            Err(anyhow::anyhow!("https://db3:2379 does not answer")),
        ];
        let rows = rows((1..=3).map(member).collect(), responses);
        let lines: Vec<_> = rows.iter().map(|row| row.cells().join(" | ")).collect();
        assert_eq!(
            lines,
            [
                "db1 | leader | 3 | 40 | 0 | 1.5 MiB | - | - | -",
                "db2 | voter | 3 | 37 | 3 | 1.5 MiB | NOSPACE | its rows differ | -",
                "db3 | voter | - | - | - | - | - | - | https://db3:2379 does not answer",
            ]
        );
        assert_eq!(rows.iter().map(StatusRow::is_healthy).collect::<Vec<_>>(), [true, false, false]);
    }

    #[tokio::test]
    async fn unreachable_member_shows_readable_reason() {
        // Bind without listening, to reserve a port that refuses connections.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let url = format!("http://{}", socket.local_addr().unwrap());
        let TestCli { options } = TestCli::parse_from(["chainfire", "--endpoints", &url]);
        let member = Member { client_ur_ls: vec![url.clone()], ..member(3) };
        let response = fetch_status(&options, &member).await;
        let reason = "does not answer: nothing is listening there (connection refused)";
        assert_eq!(rows(vec![member], vec![response])[0].errors, [format!("{url} {reason}")]);
    }
}
