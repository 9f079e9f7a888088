//! Migration steps, reported before and after each runs.
//!
//! A migration must be able to resume after a crash before or after any step. Tests kill the process at these
//! points.

use std::{fmt, sync::Arc};

use super::{MigrateError, Migration};

/// The steps of a migration, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Step {
    /// Acquire the lock.
    Lock,
    /// Start the import in FlareDB.
    Begin,
    /// Copy a page of records.
    CopyPage,
    /// Mark the initial copy as complete.
    EndCopy,
    /// Import later changes.
    Follow,
    /// Compare every record. A rollback also corrects ChainFire's copy.
    Compare,
    /// Write the gate.
    Close,
    /// Compare the records changed since the full comparison.
    CompareLast,
    /// Open the namespace in FlareDB.
    Open,
    /// Replicate FlareDB's changes back to ChainFire.
    BringBack,
    /// Close the namespace in FlareDB.
    Leave,
    /// Remove the gate.
    Reopen,
    /// Delete the rollback position, which rules out a rollback.
    EndWayBack,
    /// Remove ChainFire's records.
    Clear,
    /// Release the lock.
    Unlock,
}

/// The point in a step at which the observer is called.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Moment {
    /// The step is about to start.
    Before,
    /// The step has succeeded.
    After,
}

type ObserverFn = dyn Fn(Step, Moment) + Send + Sync;

/// A callback that runs before and after each step.
#[derive(Clone)]
pub(super) struct Observer(Arc<ObserverFn>);

impl Default for Observer {
    fn default() -> Observer {
        Observer(Arc::new(|_, _| {}))
    }
}

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Observer")
    }
}

impl Migration {
    /// Calls `observe` before and after each step, on the task that runs the step.
    #[must_use]
    pub fn observed(self, observe: impl Fn(Step, Moment) + Send + Sync + 'static) -> Migration {
        Migration { observer: Observer(Arc::new(observe)), ..self }
    }

    /// Runs a step and notifies the observer.
    pub(super) async fn run_step<T>(
        &self,
        step: Step,
        work: impl Future<Output = Result<T, MigrateError>>,
    ) -> Result<T, MigrateError> {
        (self.observer.0)(step, Moment::Before);
        let output = work.await?;
        (self.observer.0)(step, Moment::After);
        Ok(output)
    }
}
