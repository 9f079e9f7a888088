//! Waits for what takes long, and shows meanwhile what is being done and how far it is.
//!
//! The process that is asked may end, and the next one knows as much: it is asked again.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use indicatif::ProgressBar;
use photon_runtime::operator::told;
use plasmavmc_proto::v1::{Instance, Operation, OperationState, WatchOperationRequest};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, Status};

use super::{Session, Unserved, convert};

/// So long nobody may answer who knows how far it is.
const UNANSWERED_AT_MOST: Duration = Duration::from_secs(30);
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(500);
/// An operation has ended by its deadline. News of that may take so long.
const NEWS_WITHIN: Duration = Duration::from_secs(30);
/// How long one may take that has no deadline.
const AT_MOST: Duration = Duration::from_secs(1_800);
const DRAWN_EVERY: Duration = Duration::from_millis(120);

/// Whether to wait.
#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// Do not wait for the operation to finish.
    #[arg(long)]
    pub(crate) no_wait: bool,
}

/// What is being done: drawn on a terminal, and a line now and then elsewhere.
struct Screen(ProgressBar);

impl Screen {
    async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        if self.0.is_hidden() {
            return told(work, || self.0.message()).await;
        }
        self.0.enable_steady_tick(DRAWN_EVERY);
        let done = work.await;
        self.0.finish_and_clear();
        done
    }
}

/// Waits for the end of an operation, if that is wanted. Returns the instance as it is then; `None`: it is gone.
///
/// # Errors
/// Why it has failed, or [`Unserved`] when it takes too long.
pub(super) async fn until_done(begun: Operation, wait: &Wait, session: &Session) -> Result<Option<Instance>> {
    if wait.no_wait {
        return Ok(begun.instance);
    }
    let (at_most, instance) = (at_most(&begun), begun.instance_id.clone());
    let screen = Screen(ProgressBar::new_spinner());
    screen.0.set_message(words(&begun));
    let ended = screen.during(timeout(at_most, follow(begun, &screen, session))).await;
    let ended = ended.map_err(|_elapsed| {
        let next = session.command(&["show", &instance]);
        Unserved(format!("it is still in progress after {} s; to see its status: {next}", at_most.as_secs()))
    })?;
    outcome(ended?)
}

/// The same for an instance that is being deleted, of which nobody may know any more.
///
/// # Errors
/// As above.
pub(super) async fn until_gone(begun: Operation, wait: &Wait, session: &Session) -> Result<()> {
    let is_gone = |error: &anyhow::Error| {
        error.downcast_ref::<Status>().is_some_and(|status| status.code() == Code::NotFound)
    };
    match until_done(begun, wait, session).await {
        Err(error) if !is_gone(&error) => Err(error),
        _ => Ok(()),
    }
}

/// Listens to what is told of an operation until it has ended.
async fn follow(mut now: Operation, screen: &Screen, session: &Session) -> Result<Operation> {
    let mut heard = Instant::now();
    while is_under_way(&now) {
        match listen(&mut now, &mut heard, screen, session).await {
            Err(status) if !is_open(&status) || heard.elapsed() > UNANSWERED_AT_MOST => {
                return Err(convert::WORDS.explain(status).into());
            }
            Err(_unanswered) => screen.0.set_message("waiting for PlasmaVMC to answer"),
            Ok(()) => {}
        }
        if is_under_way(&now) {
            sleep(ASK_AGAIN_AFTER).await;
        }
    }
    Ok(now)
}

async fn listen(
    now: &mut Operation,
    heard: &mut Instant,
    screen: &Screen,
    session: &Session,
) -> Result<(), Status> {
    let request = Request::new(WatchOperationRequest { id: now.id.clone() });
    let mut news = session.client.operations().watch_operation(request).await?.into_inner();
    while let Some(told) = news.message().await? {
        screen.0.set_message(words(&told));
        (*now, *heard) = (told, Instant::now());
        if !is_under_way(now) {
            break;
        }
    }
    Ok(())
}

fn is_under_way(operation: &Operation) -> bool {
    use OperationState::{Done, Failed, Superseded};
    !matches!(operation.state(), Done | Failed | Superseded)
}

/// Whether a call may have done what it was for all the same, or may do it a little later.
pub(super) fn is_open(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Cancelled | Code::DeadlineExceeded)
}

/// How long an operation is waited for. The clock here may be another one than there.
fn at_most(begun: &Operation) -> Duration {
    let span = begun.deadline_unix_ms.saturating_sub(begun.started_unix_ms);
    match u64::try_from(span) {
        Ok(span_ms) if begun.deadline_unix_ms > 0 => Duration::from_millis(span_ms) + NEWS_WITHIN,
        _ => AT_MOST,
    }
}

/// What is being done, and how much of it is.
fn words(now: &Operation) -> String {
    let phase = if now.phase.is_empty() { &now.kind } else { &now.phase };
    match now.percent {
        0 | 100.. => phase.clone(),
        percent => format!("{phase}: {percent} %"),
    }
}

fn outcome(ended: Operation) -> Result<Option<Instance>> {
    match ended.state() {
        OperationState::Failed => Err(anyhow!("{}", ended.error)),
        OperationState::Superseded => {
            let why = match ended.error.as_str() {
                "" => "superseded by a newer change to the instance",
                why => why,
            };
            Err(Status::aborted(why)).context("the operation cannot complete")
        }
        _ => Ok(ended.instance),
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
    fn phase_is_told_with_its_percentage_if_it_has_one() {
        assert_eq!(words(&operation("fetching the image", 45)), "fetching the image: 45 %");
        assert_eq!(words(&operation("plugging in ports", 0)), "plugging in ports");
        assert_eq!(words(&operation("", 0)), "start");
    }

    #[test]
    fn operation_is_waited_for_until_its_deadline() {
        let begun = |started_unix_ms, deadline_unix_ms| Operation {
            started_unix_ms,
            deadline_unix_ms,
            ..Operation::default()
        };
        assert_eq!(at_most(&begun(1_000, 61_000)), Duration::from_secs(60) + NEWS_WITHIN);
        assert_eq!([at_most(&begun(1_000, 0)), at_most(&begun(2, 1))], [AT_MOST; 2]);
    }

    #[test]
    fn operation_that_has_failed_says_why() {
        let ended = |state: OperationState| {
            let error = "the guest has no disk".to_owned();
            outcome(Operation { state: state.into(), error, ..Operation::default() })
        };
        assert!(ended(OperationState::Done).is_ok());
        assert_eq!(ended(OperationState::Failed).unwrap_err().to_string(), "the guest has no disk");
        let superseded = ended(OperationState::Superseded).unwrap_err();
        assert_eq!(superseded.downcast_ref::<Status>().map(Status::code), Some(Code::Aborted));
    }
}
