//! Migration steps, reported before and after each runs.
//!
//! A step is one thing that a crash can come before or behind; the next one must go on from either place. Tests let a
//! process end there.

use std::{fmt, sync::Arc};

use super::{MigrateError, Migration};

/// What is done to the two clusters, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Step {
    /// Take the lock.
    Lock,
    /// Have FlareDB take records in.
    Begin,
    /// Copy a page of records.
    CopyPage,
    /// Say that all have been copied.
    EndCopy,
    /// Take in changes.
    Follow,
    /// Compare every record.
    Compare,
    /// Put the gate.
    Close,
    /// Compare what has changed since every record was compared.
    CompareLast,
    /// Open the namespace in FlareDB.
    Open,
    /// Write to ChainFire what was written in FlareDB.
    BringBack,
    /// Close the namespace in FlareDB.
    Leave,
    /// Remove the gate.
    Reopen,
    /// End the way back.
    EndWayBack,
    /// Remove ChainFire's records.
    Clear,
    /// Give the lock back.
    Unlock,
}

/// Where a step is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Moment {
    /// It has not begun.
    Before,
    /// It has succeeded.
    After,
}

type Observe = dyn Fn(Step, Moment) + Send + Sync;

/// Who is told.
#[derive(Clone)]
pub(super) struct Observer(Arc<Observe>);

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
    /// Has somebody told of each step, in the task that takes it.
    #[must_use]
    pub fn observed(self, observe: impl Fn(Step, Moment) + Send + Sync + 'static) -> Migration {
        Migration { observer: Observer(Arc::new(observe)), ..self }
    }

    /// Takes a step, and tells of it.
    pub(super) async fn take<T>(
        &self,
        step: Step,
        work: impl Future<Output = Result<T, MigrateError>>,
    ) -> Result<T, MigrateError> {
        (self.observer.0)(step, Moment::Before);
        let done = work.await?;
        (self.observer.0)(step, Moment::After);
        Ok(done)
    }
}
