//! Runs one worker for each instance on this node.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::AssertUnwindSafe,
    sync::Arc,
    time::Duration,
};

use futures::FutureExt as _;
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
    time::{sleep, timeout},
};
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use super::{
    job::Tools,
    worker::{DesiredInstance, Worker},
};
use crate::plan::Plan;

/// Guests that do not answer for so long are found later. Nobody is told anything before.
const FOUND_WITHIN: Duration = Duration::from_secs(2);
/// What is being done for instances has so long to come to its end when the process ends.
const LEAVE_WITHIN: Duration = Duration::from_secs(5);
/// After an error that nobody has thought of, an instance is looked after again.
const AGAIN_AFTER: Duration = Duration::from_secs(10);
/// Before the machine's guests are counted again.
const COUNT_AGAIN: Duration = Duration::from_secs(1);

/// Those who look after instances.
#[derive(Debug)]
pub(super) struct Workers {
    tools: Arc<Tools>,
    /// What is wanted of each instance that somebody looks after.
    wishes: BTreeMap<Uuid, watch::Sender<DesiredInstance>>,
    /// Instances of which guests may run, or may have run.
    known: BTreeSet<Uuid>,
    tasks: JoinSet<Ended>,
}

/// Nobody looks after an instance any more.
#[derive(Debug)]
pub(super) struct Ended {
    id: Uuid,
    /// Nothing is left of it.
    is_gone: bool,
}

impl Workers {
    /// Finds all guests that earlier processes have started.
    pub(super) async fn begin(tools: Arc<Tools>, plan: &Plan) -> Self {
        // Without knowing who runs, nobody may be started.
        let known = loop {
            match tools.hypervisor.present().await {
                Ok(known) => break known,
                Err(error) => {
                    tracing::error!(%error, "cannot list the running guests, so no instance is reconciled");
                    sleep(COUNT_AGAIN).await;
                }
            }
        };
        let mut crew = Self { tools, wishes: BTreeMap::new(), known: known.clone(), tasks: JoinSet::new() };
        let finding = TaskTracker::new();
        for id in known {
            crew.attend(id, plan.instances.get(&id).cloned(), Some(&finding));
        }
        finding.close();
        if timeout(FOUND_WITHIN, finding.wait()).await.is_err() {
            tracing::warn!("some guests do not answer yet; they are found later");
        }
        crew
    }

    /// Takes over what is wanted by now.
    pub(super) fn follow(&mut self, plan: &Plan) {
        for (id, wishes) in &self.wishes {
            let instance = plan.instances.get(id);
            wishes.send_if_modified(|wish| {
                let is_same = match (&*wish, instance) {
                    (Some(before), Some(now)) => Arc::ptr_eq(before, now),
                    (before, now) => before.is_none() && now.is_none(),
                };
                if !is_same {
                    *wish = instance.cloned();
                }
                !is_same
            });
        }
        let new = plan.instances.iter().filter(|(id, _)| !self.wishes.contains_key(*id));
        let new: Vec<_> = new.map(|(id, instance)| (*id, Arc::clone(instance))).collect();
        for (id, instance) in new {
            self.attend(id, Some(instance), None);
        }
    }

    /// Looks after what was found here, and the plan does not have.
    pub(super) fn take_in(&mut self, strays: BTreeSet<Uuid>) {
        for id in strays {
            if !self.wishes.contains_key(&id) {
                self.known.insert(id);
                self.attend(id, None, None);
            }
        }
    }

    fn attend(&mut self, id: Uuid, wish: DesiredInstance, finding: Option<&TaskTracker>) {
        let (wishes, receiver) = watch::channel(wish);
        self.wishes.insert(id, wishes);
        let may_run = !self.known.insert(id) || self.tools.hypervisor.is_incoming(id);
        let worker = Worker::new(id, Arc::clone(&self.tools), receiver, may_run);
        let (begun, guests) = (finding.map(TaskTracker::token), self.tools.guests.clone());
        self.tasks.spawn(async move {
            let worked = AssertUnwindSafe(worker.run(begun)).catch_unwind().await;
            if worked.is_err() {
                tracing::error!(instance = %id, "an instance's worker failed with an internal error, and was restarted");
                // Its process talks to one at a time.
                guests.remove(id);
                sleep(AGAIN_AFTER).await;
            }
            Ended { id, is_gone: worked.is_ok() }
        });
    }

    /// Waits until nobody looks after some instance any more; for ever, if there is none.
    pub(super) async fn ended(&mut self) -> Option<Result<Ended, JoinError>> {
        self.tasks.join_next().await
    }

    /// Somebody may begin with it anew.
    pub(super) fn dismiss(&mut self, ended: Result<Ended, JoinError>) {
        let Ok(Ended { id, is_gone }) = ended else { return };
        self.wishes.remove(&id);
        if is_gone {
            self.known.remove(&id);
        }
    }

    /// Gives all guests up. They go on, and another process may take them.
    pub(super) async fn leave(mut self) {
        self.tools.leaving.cancel();
        let all = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(LEAVE_WITHIN, all).await.is_err() {
            tracing::warn!(instances = self.tasks.len(), "unfinished work is left to the next process");
            self.tasks.shutdown().await;
        }
        self.tools.guests.clear();
    }
}
