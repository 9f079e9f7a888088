//! `photon status`: lists the processes or nodes of the cloud with their role and health, then its problems.

use std::time::Duration;

use anyhow::Result;
use futures::{StreamExt as _, stream::FuturesUnordered};
pub(crate) use photon_cluster::problems::role_in_chainfire;
use photon_cluster::{
    cloud::{GetToleranceRequest, ListProblemsResponse, node_checks_client::NodeChecksClient},
    problems::{self, NodeRow, Prober, ProcessRow, Quorum},
};
use photon_runtime::operator;
use photon_up::exits::{self, ExitHistory};
use tokio::time::{Instant, sleep};

use crate::{
    connect::{context_error, failover},
    context::{self, Context},
    failure::{Misuse, Unhealthy},
    output::{Output, line, remark},
};

/// The delay between probes while waiting for processes to become ready.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The largest cloud whose table has a row per process.
const DETAILED_NODES_MAX: usize = 7;

/// Prints the status of a context once all processes are ready or `wait` has elapsed. Fails after printing if
/// any process is not ready.
pub(crate) async fn run(
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
    wait: Duration,
    lists_processes: bool,
) -> Result<()> {
    let context = context::load(context)?;
    let timeout = Duration::from_secs(timeout_s);
    let deadline = Instant::now() + wait;
    let mut last_reported = String::new();
    let rows = loop {
        let rows = probe_cloud(&prober(&context, timeout)?, &context).await?;
        let pending = format_unready(&rows);
        if pending.is_empty() || Instant::now() >= deadline {
            break rows;
        }
        if pending != last_reported {
            remark(&format!("waiting for {pending}"));
            last_reported = pending;
        }
        sleep(POLL_INTERVAL).await;
    };
    let nodes = NodeRow::summarize(&rows);
    if output == Output::Table && !lists_processes && nodes.len() > DETAILED_NODES_MAX {
        print_nodes(&nodes, &rows)?;
    } else {
        output.rows(&rows)?;
    }
    if output == Output::Table {
        print_problems(&prober(&context, timeout)?, &context, &rows).await;
    }
    match rows.iter().filter(|row| !row.is_ready()).count() {
        0 => Ok(()),
        unready_count => Err(Unhealthy { not_ready: unready_count, total: rows.len() }.into()),
    }
}

/// Prints the nodes, and below them the processes with problems.
fn print_nodes(nodes: &[NodeRow], processes: &[ProcessRow]) -> Result<()> {
    Output::Table.rows(nodes)?;
    let details: Vec<_> = processes.iter().filter(|process| process.needs_details()).cloned().collect();
    if !details.is_empty() {
        line("")?;
        Output::Table.rows(&details)?;
    }
    Ok(())
}

/// Prints the failure tolerance and the problems.
async fn print_problems(prober: &Prober, context: &Context, rows: &[ProcessRow]) {
    // A new evaluation would wait for the silent processes a second time.
    let refresh = rows.iter().all(ProcessRow::has_answered);
    let listed = match rows.iter().any(ProcessRow::has_answered) {
        true => fetch_problems(prober, refresh).await,
        false => None,
    };
    let (voter, listed) = listed.unzip();
    // A login cannot see ChainFire's votes, but the voters can.
    let quorums = [Quorum::from_rows(rows, &failover::roster(context)), listed.as_ref().and_then(quorum_of)];
    let quorum = quorums.into_iter().flatten().min_by_key(|quorum| quorum.failure_tolerance());
    if let Some(quorum) = quorum {
        remark(&describe_tolerance(prober, voter.as_deref(), quorum).await);
    }
    for problem in listed.map_or_else(|| problems::notices(rows), |listed| listed.problems) {
        // The line above already has the warning about too few voters.
        if problem.kind != "quorum" || problems::is_error(&problem) {
            remark(&format!(
                "{}: {}: {}; fix: {}",
                problem.severity, problem.subject, problem.message, problem.fix
            ));
        }
    }
}

/// Says how many failures the cloud tolerates. Without a voter's answer, it speaks only of the quorum.
pub(crate) async fn describe_tolerance(prober: &Prober, voter: Option<&str>, quorum: Quorum) -> String {
    let Some(voter) = voter.filter(|_| quorum.failure_tolerance() > Some(0)) else {
        return quorum.to_string();
    };
    let call = |channel| async move {
        NodeChecksClient::new(channel).get_tolerance(GetToleranceRequest { refresh: true }).await
    };
    prober
        .call(voter, call)
        .await
        .map_or_else(|_reason| quorum.to_string(), |response| response.into_inner().summary)
}

pub(crate) fn prober(context: &Context, timeout: Duration) -> Result<Prober> {
    let prober = Prober::new(context, timeout).map_err(context_error)?;
    match failover::join_endpoints(context).into_iter().next() {
        Some(gateway) if failover::is_forwarded(context) => Ok(prober.through(gateway)),
        _ => Ok(prober),
    }
}

/// Asks all voters for the problems, and prefers one that has quorum to one that is cut off. Returns its URL
/// and its answer, or `None` if all are unreachable or too old, or refuse the caller.
pub(crate) async fn fetch_problems(prober: &Prober, refresh: bool) -> Option<(String, ListProblemsResponse)> {
    let voters = prober.voters().into_iter();
    let ask = |voter: String| async move { (voter.clone(), prober.problems_at(voter, refresh).await) };
    let mut calls: FuturesUnordered<_> = voters.map(ask).collect();
    let mut without_quorum = None;
    while let Some((voter, response)) = calls.next().await {
        let Ok(response) = response else { continue };
        if quorum_of(&response).and_then(Quorum::failure_tolerance).is_some() {
            return Some((voter, response));
        }
        without_quorum = without_quorum.or(Some((voter, response)));
    }
    without_quorum
}

pub(crate) fn quorum_of(response: &ListProblemsResponse) -> Option<Quorum> {
    (response.voters > 0).then(|| Quorum::new(response.voters as usize, response.ready_voters as usize))
}

/// Probes every process of a context once.
pub(crate) async fn probe_cloud(prober: &Prober, context: &Context) -> Result<Vec<ProcessRow>> {
    let progress = || "not all processes have answered yet".to_owned();
    let mut rows = operator::with_progress(prober.processes(), progress).await;
    if rows.is_empty() {
        let message = "the context has no endpoints: photon context update NAME --flaredb-endpoint URL …";
        return Err(Misuse(message.to_owned()).into());
    }
    add_exit_history(&mut rows, &exits::read_local_histories(&context.ca));
    Ok(rows)
}

/// Adds the crash count and the last exit reason to the rows of local processes.
fn add_exit_history(rows: &mut [ProcessRow], histories: &[ExitHistory]) {
    for row in rows {
        if let Some(history) = histories.iter().find(|history| history.endpoint == row.endpoint) {
            row.ends = Some(history.times);
            if !row.why.is_empty() {
                row.why.push_str("; ");
            }
            row.why.push_str(&history.summary());
        }
    }
}

/// Lists the processes that are not ready, separated by commas.
fn format_unready(rows: &[ProcessRow]) -> String {
    let unready = rows.iter().filter(|row| !row.is_ready());
    unready.map(|row| format!("{} ({})", row.name(), row.endpoint)).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_crash_count_and_reason() {
        let mut rows = [ProcessRow::default(), ProcessRow::default()];
        rows[1].endpoint = "https://dns:1".to_owned();
        rows[1].why = "connection refused".to_owned();
        let histories = r#"[{"endpoint": "https://dns:1", "times": 2, "in_a_row": 2, "at_s": 0, "why": "signal: 9 (SIGKILL)"}]"#;
        add_exit_history(&mut rows, &serde_json::from_str::<Vec<ExitHistory>>(histories).unwrap());
        assert_eq!([rows[0].ends, rows[1].ends], [None, Some(2)]);
        let why = &rows[1].why;
        assert!(why.starts_with("connection refused; crashed 2 times, last "), "{why}");
        assert!(why.ends_with(" ago: signal: 9 (SIGKILL)"), "{why}");
    }
}
