//! `photon doctor`: prints the cloud's problems after a fresh evaluation. It is read-only.
//!
//! A member, or an operator who passes `--project`, gets the problems of that project's resources.
//! If no voter's control component answers, the same probes and rules run in this process.

mod own_address;

use std::time::Duration;

use anyhow::{Result, ensure};
use photon_cluster::{
    cloud::{
        ListProblemsResponse, ListProjectProblemsRequest, ListProjectProblemsResponse, Problem,
        project_problems_client::ProjectProblemsClient,
    },
    problems::{is_error, rehearsals},
};
use serde::Serialize;

use crate::{
    context::{self, Context},
    output::{Output, Row, remark},
    selection, status,
    timestamp::format_time,
    user::Voter,
};

/// How long a voter may need for the rehearsals and an evaluation while other nodes do not answer.
const EVALUATION_TIME: Duration = Duration::from_secs(25);

#[derive(Debug, Serialize)]
struct Finding {
    level: String,
    check: String,
    subject: String,
    found: String,
    fix: String,
    /// Known only to the control component.
    #[serde(skip_serializing_if = "Option::is_none")]
    since_unix_ms: Option<u64>,
}

impl From<Problem> for Finding {
    fn from(problem: Problem) -> Self {
        Self {
            level: problem.severity,
            check: problem.kind,
            subject: problem.subject,
            found: problem.message,
            fix: problem.fix,
            since_unix_ms: Some(problem.since_unix_ms).filter(|since| *since > 0),
        }
    }
}

impl Row for Finding {
    const COLUMNS: &'static [&'static str] = &["LEVEL", "CHECK", "WHERE", "SINCE", "FOUND", "FIX"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.level.clone(),
            self.check.clone(),
            self.subject.clone(),
            self.since_unix_ms.map_or_else(|| "-".to_owned(), format_time),
            self.found.clone(),
            self.fix.clone(),
        ]
    }
}

/// Fails if a problem is an error.
pub(crate) async fn run(context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let context = context::load(context)?;
    if let Some(project) = selection::project() {
        return print_project(fetch_project(&context, project, timeout_s).await?, output);
    }
    let timeout = Duration::from_secs(timeout_s);
    let prober = status::prober(&context, timeout)?;
    let voters = status::prober(&context, timeout + EVALUATION_TIME)?.with_rehearsals();
    let (processes, listed) =
        tokio::join!(status::probe_cloud(&prober, &context), status::fetch_problems(&voters, true));
    let processes = processes?;
    if listed.is_none()
        && processes.iter().any(|row| row.has_answered())
        && let Ok(own) = fetch_project(&context, String::new(), timeout_s).await
        && own.is_member
    {
        return print_project(own, output);
    }
    let (voter, listed) = listed.unzip();
    let quorum = listed.as_ref().and_then(status::quorum_of);
    let ListProblemsResponse { mut problems, silenced, hidden_ids, .. } = match listed {
        Some(listed) => listed,
        None => {
            remark("No voter supplied the cloud's list of problems, so the checks run on this host.");
            rehearsals::run(&prober, &processes).await;
            let processes = status::probe_cloud(&prober, &context).await?;
            ListProblemsResponse { problems: prober.check(&processes).await, ..Default::default() }
        }
    };
    if !problems.iter().any(is_error) && !processes.iter().all(|row| row.is_ready()) {
        // The voters reach a process that this host does not.
        problems.extend(
            prober
                .check(&processes)
                .await
                .into_iter()
                .filter(|problem| is_error(problem) && !hidden_ids.contains(&problem.id)),
        );
    }
    if !processes.iter().all(|row| row.is_ready()) {
        own_address::explain(&context, &mut problems);
    }
    problems.sort_by_key(|problem| !is_error(problem));

    print(&problems, output)?;
    // With less tolerance, the list has a problem about the quorum.
    if let Some(quorum) =
        quorum.filter(|quorum| output == Output::Table && quorum.failure_tolerance() > Some(0))
    {
        remark(&status::describe_tolerance(&voters, voter.as_deref(), quorum).await);
    }
    if !silenced.is_empty() {
        let names: Vec<_> =
            silenced.iter().map(|problem| format!("{} {}", problem.severity, problem.id)).collect();
        remark(&format!("Silenced: {}; see: photon silence list", names.join(", ")));
    }
    ensure_no_errors(&problems)?;
    remark(&verdict(&problems, &silenced));
    Ok(())
}

/// Returns the last line for a list without errors.
fn verdict(warnings: &[Problem], silenced: &[Problem]) -> String {
    match warnings.len() {
        0 if silenced.is_empty() => {
            "No errors or warnings. `photon storage doctor` checks every object.".to_owned()
        }
        0 => "All problems are silenced. `photon storage doctor` checks every object.".to_owned(),
        1 => "1 warning needs attention.".to_owned(),
        count => format!("{count} warnings need attention."),
    }
}

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

async fn fetch_project(
    context: &Context,
    project: String,
    timeout_s: u64,
) -> Result<ListProjectProblemsResponse> {
    let voter = Voter::connect(context.clone(), timeout_s + EVALUATION_TIME.as_secs())?;
    let request = voter.request(ListProjectProblemsRequest { project, refresh: true });
    Ok(ProjectProblemsClient::new(voter.channel).list_project_problems(request).await?.into_inner())
}

fn print_project(listed: ListProjectProblemsResponse, output: Output) -> Result<()> {
    let ListProjectProblemsResponse { problems, project, .. } = listed;
    print(&problems, output)?;
    ensure_no_errors(&problems)?;
    match problems.is_empty() {
        true => remark(&format!("Project {project} has no problems.")),
        false => remark(&verdict(&problems, &[])),
    }
    Ok(())
}

fn print(problems: &[Problem], output: Output) -> Result<()> {
    let findings: Vec<_> = problems.iter().cloned().map(Finding::from).collect();
    if output == Output::Json || !findings.is_empty() {
        output.rows(&findings)?;
    }
    Ok(())
}

fn ensure_no_errors(problems: &[Problem]) -> Result<()> {
    let errors = problems.iter().filter(|problem| is_error(problem)).count();
    ensure!(
        errors == 0,
        "found {} and {}",
        count(errors, "error"),
        count(problems.len() - errors, "warning")
    );
    Ok(())
}
