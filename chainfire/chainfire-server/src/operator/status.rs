//! `chainfire status`: how each member of the cluster is, as it says itself.
//!
//! The members are what the first node that answers knows; that is there also when nobody leads, which is when people ask.

use anyhow::{Context as _, Result};
use chainfire_proto::etcdserverpb::{
    Member, MemberListRequest, StatusRequest, StatusResponse, cluster_client::ClusterClient,
    maintenance_client::MaintenanceClient,
};
use futures::future::join_all;
use photon_runtime::{operator::told, output::Row};
use serde::Serialize;

use super::{Options, connect::Caller, failure::Unwell};
use crate::service::maintenance::QUARANTINED;

/// One member.
#[derive(Debug, Serialize)]
struct StatusRow {
    name: String,
    id: u64,
    role: &'static str,
    /// `None`: it did not answer.
    #[serde(flatten)]
    told: Option<MemberFigures>,
    /// Alarms of its own.
    alarms: Vec<String>,
    /// Why its rows are not trusted.
    quarantine: Option<String>,
    /// Everything else that is wrong.
    errors: Vec<String>,
}

/// The figures of a member that answered.
#[derive(Debug, Serialize)]
struct MemberFigures {
    /// Who leads, as it knows; 0: nobody.
    leader: u64,
    term: u64,
    /// Log entries that it has applied.
    applied: u64,
    /// Committed log entries, by the furthest member, that it has not applied.
    lag: u64,
    db_bytes: u64,
    db_bytes_in_use: u64,
}

impl Row for StatusRow {
    const COLUMNS: &'static [&'static str] =
        &["NAME", "ROLE", "TERM", "APPLIED", "LAG", "DB-SIZE", "ALARMS", "QUARANTINE", "ERRORS"];

    fn cells(&self) -> Vec<String> {
        let figure =
            |figure: fn(&MemberFigures) -> String| self.told.as_ref().map(figure).unwrap_or_default();
        let cells = vec![
            self.name.clone(),
            self.role.to_owned(),
            figure(|told| told.term.to_string()),
            figure(|told| told.applied.to_string()),
            figure(|told| told.lag.to_string()),
            figure(|told| mebibytes(told.db_bytes)),
            self.alarms.join(","),
            self.quarantine.clone().unwrap_or_default(),
            self.errors.join("; "),
        ];
        cells.into_iter().map(|cell| if cell.is_empty() { "-".to_owned() } else { cell }).collect()
    }
}

/// Shows all members; fails if anything is wrong with one.
pub(super) async fn run(options: &Options) -> Result<()> {
    let members = options.connect.first(async |_, caller| members(options, caller).await).await?;
    let asking = join_all(members.iter().map(|member| ask(options, member)));
    let answers = told(asking, || "not all members have answered yet".to_owned()).await;
    let rows = rows(members, answers);
    options.output.rows(&rows)?;
    let unwell: Vec<_> = rows.iter().filter(|row| !row.is_well()).map(|row| row.name.as_str()).collect();
    if unwell.is_empty() { Ok(()) } else { Err(Unwell(unwell.join(", ")).into()) }
}

async fn members(options: &Options, caller: Caller) -> Result<Vec<Member>> {
    let list = options.connect.request(MemberListRequest { linearizable: false });
    Ok(ClusterClient::new(caller).member_list(list).await?.into_inner().members)
}

async fn ask(options: &Options, member: &Member) -> Result<StatusResponse> {
    let url = member.client_ur_ls.first().context("it has not been started yet")?;
    let mut node = MaintenanceClient::new(options.connect.caller(url)?);
    match node.status(options.connect.request(StatusRequest {})).await {
        Ok(status) => Ok(status.into_inner()),
        Err(status) => {
            Err(options.connect.failed(&status)?).with_context(|| format!("{url} does not answer"))
        }
    }
}

fn rows(members: Vec<Member>, answers: Vec<Result<StatusResponse>>) -> Vec<StatusRow> {
    let committed = answers.iter().flatten().map(|status| status.raft_index).max().unwrap_or_default();
    let row = |(member, answer): (Member, Result<StatusResponse>)| match answer {
        Ok(status) => StatusRow::of(member, status, committed),
        Err(error) => StatusRow::silent(member, &error),
    };
    members.into_iter().zip(answers).map(row).collect()
}

impl StatusRow {
    fn silent(member: Member, error: &anyhow::Error) -> Self {
        let role = if member.is_learner { "learner" } else { "voter" };
        let (alarms, errors) = (Vec::new(), vec![format!("{error:#}")]);
        Self { name: member.name, id: member.id, role, told: None, alarms, quarantine: None, errors }
    }

    fn of(member: Member, status: StatusResponse, committed: u64) -> Self {
        let role = match status.leader == member.id {
            true => "leader",
            false if status.is_learner => "learner",
            false => "voter",
        };
        let told = MemberFigures {
            leader: status.leader,
            term: status.raft_term,
            applied: status.raft_applied_index,
            lag: committed.saturating_sub(status.raft_applied_index),
            db_bytes: status.db_size.unsigned_abs(),
            db_bytes_in_use: status.db_size_in_use.unsigned_abs(),
        };
        let (name, id, told) = (member.name, member.id, Some(told));
        let mut row = Self { name, id, role, told, alarms: Vec::new(), quarantine: None, errors: Vec::new() };
        status.errors.into_iter().for_each(|error| row.add(error));
        row
    }

    /// Sorts what a node says is wrong: it names the alarms of all members.
    fn add(&mut self, error: String) {
        if let Some(reason) = error.strip_prefix(QUARANTINED) {
            self.quarantine = Some(reason.to_owned());
        } else if let Some((member, alarm)) = alarm(&error) {
            if member == self.id {
                self.alarms.push(alarm.to_owned());
            }
        } else {
            self.errors.push(error);
        }
    }

    fn is_well(&self) -> bool {
        self.alarms.is_empty() && self.quarantine.is_none() && self.errors.is_empty()
    }
}

/// Whose alarm it is, and which, in etcd's notation: `memberID:7 alarm:NOSPACE`.
fn alarm(error: &str) -> Option<(u64, &str)> {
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

    /// A command line without a verb.
    #[derive(Debug, Parser)]
    struct Line {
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
    fn each_member_is_a_row_with_its_own_troubles_and_those_of_nobody_else() {
        let full = "memberID:2 alarm:NOSPACE ";
        let quarantined = format!("{QUARANTINED}its rows differ");
        let answers = vec![
            Ok(status(40, &[full])),
            Ok(status(37, &[full, &quarantined])),
            Err(anyhow::anyhow!("https://db3:2379 does not answer")),
        ];
        let rows = rows((1..=3).map(member).collect(), answers);
        let shown: Vec<_> = rows.iter().map(|row| row.cells().join(" | ")).collect();
        assert_eq!(
            shown,
            [
                "db1 | leader | 3 | 40 | 0 | 1.5 MiB | - | - | -",
                "db2 | voter | 3 | 37 | 3 | 1.5 MiB | NOSPACE | its rows differ | -",
                "db3 | voter | - | - | - | - | - | - | https://db3:2379 does not answer",
            ]
        );
        assert_eq!(rows.iter().map(StatusRow::is_well).collect::<Vec<_>>(), [true, false, false]);
    }

    #[tokio::test]
    async fn why_a_member_does_not_answer_is_told_in_words() {
        // Nobody listens at its address, and nobody else gets it.
        let silent = TcpSocket::new_v4().unwrap();
        silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        let Line { options } = Line::parse_from(["chainfire", "--endpoints", &url]);
        let member = Member { client_ur_ls: vec![url.clone()], ..member(3) };
        let answer = ask(&options, &member).await;
        let why = "does not answer: nothing is listening there (connection refused)";
        assert_eq!(rows(vec![member], vec![answer])[0].errors, [format!("{url} {why}")]);
    }
}
