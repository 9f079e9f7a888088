//! Passes a new target to this voter's backup runner, which creates the repository and stores the target.
//!
//! The request exists only in memory, and only while its caller waits.

use std::{fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;
use photon_cluster::backups::spec;
use photon_join_proto::cloud::{BackupTarget, TargetRequest, TargetResult};
use tokio::{sync::oneshot, time::timeout};
use tonic::Status;

use super::Backups;

/// Covers the runner's start and its own time limit.
const RESULT_TIMEOUT: Duration = Duration::from_secs(90);
const DEFAULT_REGION: &str = "us-east-1";

/// Holds one request at a time. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Slot(Arc<Mutex<Option<Pending>>>);

struct Pending {
    id: u64,
    /// `None` once the runner has it.
    target: Option<BackupTarget>,
    error: oneshot::Sender<String>,
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Slot").finish_non_exhaustive()
    }
}

impl Slot {
    fn update<T>(&self, change: impl FnOnce(&mut Option<Pending>) -> T) -> T {
        let mut slot = self.0.lock();
        slot.take_if(|pending| pending.error.is_closed());
        change(&mut slot)
    }

    fn submit(&self, target: BackupTarget) -> Result<oneshot::Receiver<String>, Status> {
        self.update(|slot| {
            if slot.is_some() {
                return Err(Status::aborted("another target is being added; try again"));
            }
            let (error, receiver) = oneshot::channel();
            *slot = Some(Pending { id: rand::random::<u64>().max(1), target: Some(target), error });
            Ok(receiver)
        })
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.update(|slot| slot.as_ref().is_some_and(|pending| pending.target.is_some()))
    }

    pub(crate) fn take(&self) -> TargetRequest {
        let take = |pending: &mut Pending| {
            Some(TargetRequest { id: pending.id, target: Some(pending.target.take()?) })
        };
        self.update(|slot| slot.as_mut().and_then(take)).unwrap_or_default()
    }

    pub(crate) fn finish(&self, result: TargetResult) {
        if let Some(pending) = self.update(|slot| slot.take_if(|pending| pending.id == result.id)) {
            // The caller may have disconnected.
            drop(pending.error.send(result.error));
        }
    }
}

impl Backups {
    pub(crate) async fn add_target(&self, mut target: BackupTarget) -> Result<(), Status> {
        spec::target(&target)?;
        if target.region.is_empty() && !target.endpoint.is_empty() {
            DEFAULT_REGION.clone_into(&mut target.region);
        }
        let node = &self.node;
        if self.read().await?.run.is_some_and(|run| run.node == *node) {
            let message =
                format!("{node} is taking a backup; wait for its end, or use: photon backup target add");
            return Err(Status::failed_precondition(message));
        }
        match timeout(RESULT_TIMEOUT, self.new_target.submit(target)?).await {
            Ok(Ok(error)) if error.is_empty() => Ok(()),
            Ok(Ok(error)) => Err(Status::failed_precondition(error)),
            _ => Err(Status::deadline_exceeded(format!(
                "the backup runner of {node} has not reported a result; see: photon backup target list"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abandoned_request_neither_runs_nor_answers_the_next() {
        let slot = Slot::default();
        drop(slot.submit(BackupTarget::default()).unwrap());
        assert_eq!(slot.take(), TargetRequest::default());

        let first = slot.submit(BackupTarget::default()).unwrap();
        let first_id = slot.take().id;
        assert!(!slot.is_waiting());
        slot.submit(BackupTarget::default()).unwrap_err();
        drop(first);

        let mut second = slot.submit(BackupTarget::default()).unwrap();
        slot.finish(TargetResult { id: first_id, error: String::new() });
        slot.finish(TargetResult { id: slot.take().id, error: "full".to_owned() });
        assert_eq!(second.try_recv().unwrap(), "full");
    }
}
