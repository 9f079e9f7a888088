//! Waits for long-running operations and shows their progress.
//!
//! The server may exit during a watch. Its successor has the same state, so the watch is reopened.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use parking_lot::Mutex;
use plasmavmc_proto::v1::{Instance, Operation, OperationState, WatchOperationRequest};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, Status};

use super::errors;
use crate::{connect::PlasmaVmc, failure::NotApplied, reporter::Reporter};

/// How long a failing watch is retried.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Extra time after an operation's deadline for its result to arrive.
const DEADLINE_GRACE: Duration = Duration::from_secs(30);
/// Timeout for an operation that has no deadline.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1_800);

/// Consecutive failures of a watch. They are timed from the first failure, because a healthy watch is silent
/// while the operation stays in one phase.
#[derive(Default)]
struct Outage {
    started: Option<Instant>,
}

impl Outage {
    /// Records a failure at `now`, and returns true if the watch should be reopened.
    fn allows_retry(&mut self, now: Instant) -> bool {
        let started = *self.started.get_or_insert(now);
        now - started <= RECONNECT_TIMEOUT
    }

    fn end(&mut self) {
        self.started = None;
    }
}

/// Waits for an operation to finish. Returns the instance, or `None` if it was deleted. `project` is used in
/// hints.
///
/// Fails with the operation's error, or with [`NotApplied`] on timeout.
pub async fn wait(
    operation: Operation,
    client: &PlasmaVmc,
    project: &str,
    reporter: &Reporter,
) -> Result<Option<Instance>> {
    let time_limit = wait_timeout(&operation);
    let instance = operation.instance_id.clone();
    let progress = Mutex::new(progress_message(&operation));
    let watch = timeout(time_limit, watch_to_completion(operation, &progress, client));
    let result = reporter.with_progress(watch, || progress.lock().clone()).await;
    let result = result.map_err(|_elapsed| {
        let show_command = errors::TRANSLATION.command(project, &["show", &instance]);
        NotApplied(format!(
            "the operation is still in progress after {} s; to see its status: {show_command}",
            time_limit.as_secs()
        ))
    })?;
    into_result(result?)
}

/// Watches an operation until it finishes, reconnecting after transient errors.
async fn watch_to_completion(
    mut operation: Operation,
    progress: &Mutex<String>,
    client: &PlasmaVmc,
) -> Result<Operation> {
    let mut outage = Outage::default();
    while is_in_progress(&operation) {
        match watch_once(&mut operation, &mut outage, progress, client).await {
            Err(status) if !is_outcome_unknown(&status) || !outage.allows_retry(Instant::now()) => {
                return Err(errors::TRANSLATION.explain(status).into());
            }
            Err(_transient) => "waiting for PlasmaVMC to answer".clone_into(&mut progress.lock()),
            Ok(()) => {}
        }
        if is_in_progress(&operation) {
            sleep(RETRY_INTERVAL).await;
        }
    }
    Ok(operation)
}

async fn watch_once(
    operation: &mut Operation,
    outage: &mut Outage,
    progress: &Mutex<String>,
    client: &PlasmaVmc,
) -> Result<(), Status> {
    let request = Request::new(WatchOperationRequest { id: operation.id.clone() });
    let mut updates = client.operations().watch_operation(request).await?.into_inner();
    while let Some(update) = updates.message().await? {
        *progress.lock() = progress_message(&update);
        *operation = update;
        outage.end();
        if !is_in_progress(operation) {
            break;
        }
    }
    Ok(())
}

fn is_in_progress(operation: &Operation) -> bool {
    use OperationState::{Done, Failed, Superseded};
    !matches!(operation.state(), Done | Failed | Superseded)
}

/// Returns true if the failed call may have taken effect anyway, or still might.
pub fn is_outcome_unknown(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Cancelled | Code::DeadlineExceeded)
}

/// Returns how long to wait for an operation. Uses only server timestamps, because the local clock may
/// differ.
fn wait_timeout(operation: &Operation) -> Duration {
    let span = operation.deadline_unix_ms.saturating_sub(operation.started_unix_ms);
    match u64::try_from(span) {
        Ok(span_ms) if operation.deadline_unix_ms > 0 => Duration::from_millis(span_ms) + DEADLINE_GRACE,
        _ => DEFAULT_TIMEOUT,
    }
}

/// Formats the operation's current phase and percentage.
fn progress_message(operation: &Operation) -> String {
    let phase = if operation.phase.is_empty() { &operation.kind } else { &operation.phase };
    match operation.percent {
        0 | 100.. => phase.clone(),
        percent => format!("{phase}: {percent} %"),
    }
}

fn into_result(operation: Operation) -> Result<Option<Instance>> {
    match operation.state() {
        OperationState::Failed => Err(anyhow!("{}", operation.error)),
        OperationState::Superseded => {
            let reason = match operation.error.as_str() {
                "" => "superseded by a newer change to the instance",
                reason => reason,
            };
            Err(Status::aborted(reason)).context("the operation cannot complete")
        }
        _ => Ok(operation.instance),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(phase: &str, percent: u32) -> Operation {
        let kind = "start".to_owned();
        Operation { kind, phase: phase.to_owned(), percent, ..Operation::default() }
    }

    #[test]
    fn progress_message_shows_phase_and_percentage() {
        assert_eq!(progress_message(&operation("fetching the image", 45)), "fetching the image: 45 %");
        assert_eq!(progress_message(&operation("plugging in ports", 0)), "plugging in ports");
        assert_eq!(progress_message(&operation("", 0)), "start");
    }

    #[test]
    fn wait_timeout_follows_operation_deadline() {
        let with_times = |started_unix_ms, deadline_unix_ms| Operation {
            started_unix_ms,
            deadline_unix_ms,
            ..Operation::default()
        };
        assert_eq!(wait_timeout(&with_times(1_000, 61_000)), Duration::from_secs(60) + DEADLINE_GRACE);
        assert_eq!(
            [wait_timeout(&with_times(1_000, 0)), wait_timeout(&with_times(2, 1))],
            [DEFAULT_TIMEOUT; 2]
        );
    }

    #[test]
    fn failed_operation_returns_its_error() {
        let result_for = |state: OperationState| {
            let error = "the guest has no disk".to_owned();
            into_result(Operation { state: state.into(), error, ..Operation::default() })
        };
        assert!(result_for(OperationState::Done).is_ok());
        assert_eq!(result_for(OperationState::Failed).unwrap_err().to_string(), "the guest has no disk");
        let superseded = result_for(OperationState::Superseded).unwrap_err();
        assert_eq!(superseded.downcast_ref::<Status>().map(Status::code), Some(Code::Aborted));
    }

    #[test]
    fn reconnect_timeout_starts_at_first_failure() {
        let mut outage = Outage::default();
        let first_failure = Instant::now() + RECONNECT_TIMEOUT * 2;
        assert!(outage.allows_retry(first_failure));
        assert!(outage.allows_retry(first_failure + RECONNECT_TIMEOUT));
        assert!(!outage.allows_retry(first_failure + RECONNECT_TIMEOUT * 2));
        outage.end();
        assert!(outage.allows_retry(first_failure + RECONNECT_TIMEOUT * 3));
    }
}
