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
    job::NodeServices,
    worker::{DesiredInstance, Worker},
};
use crate::plan::Plan;

/// How long startup waits for existing guests to respond before status reporting begins. Slower guests are
/// adopted later.
const ADOPTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long in-flight steps may take to finish at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before a worker is restarted after a panic.
const RESTART_DELAY: Duration = Duration::from_secs(10);
/// Delay before retrying to list the node's guests.
const LIST_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Supervises the instance workers.
#[derive(Debug)]
pub(super) struct Workers {
    services: Arc<NodeServices>,
    /// The channel that sends each worker its instance's desired state.
    senders: BTreeMap<Uuid, watch::Sender<DesiredInstance>>,
    /// Instances that may have a running or exited guest.
    possible_guests: BTreeSet<Uuid>,
    tasks: JoinSet<WorkerExit>,
}

/// The result of a finished worker task.
#[derive(Debug)]
pub(super) struct WorkerExit {
    id: Uuid,
    /// Whether the worker returned normally, which outside shutdown means that the instance is removed.
    is_removed: bool,
}

impl Workers {
    /// Starts a worker to adopt each guest that an earlier process left.
    pub(super) async fn start(services: Arc<NodeServices>, plan: &Plan) -> Self {
        // No guest may be started until the running ones are known.
        let guest_ids = loop {
            match services.hypervisor.guest_ids().await {
                Ok(guest_ids) => break guest_ids,
                Err(error) => {
                    tracing::error!(%error, "cannot list the running guests, so no instance is reconciled");
                    sleep(LIST_RETRY_DELAY).await;
                }
            }
        };
        let mut workers = Self {
            services,
            senders: BTreeMap::new(),
            possible_guests: guest_ids.clone(),
            tasks: JoinSet::new(),
        };
        workers.update_start_order(plan);
        let adoptions = TaskTracker::new();
        for id in guest_ids {
            workers.spawn_worker(id, plan.instances.get(&id).cloned(), Some(&adoptions));
        }
        adoptions.close();
        if timeout(ADOPTION_TIMEOUT, adoptions.wait()).await.is_err() {
            tracing::warn!("some guests are not responding yet, and will be adopted later");
        }
        workers
    }

    fn update_start_order(&self, plan: &Plan) {
        let instances = plan.instances.iter().map(|(id, instance)| (*id, instance.record().lifecycle));
        self.services.start_order.set_instances(instances);
    }

    /// Sends changed desired states to the workers, and starts workers for new instances.
    pub(super) fn apply_plan(&mut self, plan: &Plan) {
        self.update_start_order(plan);
        for (id, sender) in &self.senders {
            let instance = plan.instances.get(id);
            sender.send_if_modified(|desired| {
                let is_same = match (&*desired, instance) {
                    (Some(previous), Some(current)) => Arc::ptr_eq(previous, current),
                    (previous, current) => previous.is_none() && current.is_none(),
                };
                if !is_same {
                    *desired = instance.cloned();
                }
                !is_same
            });
        }
        let new_instances = plan.instances.iter().filter(|(id, _)| !self.senders.contains_key(*id));
        let new_instances: Vec<_> = new_instances.map(|(id, instance)| (*id, Arc::clone(instance))).collect();
        for (id, instance) in new_instances {
            self.spawn_worker(id, Some(instance), None);
        }
    }

    /// Starts workers for instances that have local state but are not in the plan.
    pub(super) fn adopt_strays(&mut self, strays: BTreeSet<Uuid>) {
        for id in strays {
            if !self.senders.contains_key(&id) {
                self.possible_guests.insert(id);
                self.spawn_worker(id, None, None);
            }
        }
    }

    fn spawn_worker(&mut self, id: Uuid, desired: DesiredInstance, adoptions: Option<&TaskTracker>) {
        let (sender, receiver) = watch::channel(desired);
        self.senders.insert(id, sender);
        let may_be_running = !self.possible_guests.insert(id) || self.services.hypervisor.is_incoming(id);
        let worker = Worker::new(id, Arc::clone(&self.services), receiver, may_be_running);
        let adoption_token = adoptions.map(TaskTracker::token);
        let guests = self.services.guests.clone();
        self.tasks.spawn(async move {
            let result = AssertUnwindSafe(worker.run(adoption_token)).catch_unwind().await;
            if result.is_err() {
                tracing::error!(instance = %id, "an instance's worker failed with an internal error, and was restarted");
                // Drop the old handle, because QEMU accepts only one monitor connection at a time.
                guests.remove(id);
                sleep(RESTART_DELAY).await;
            }
            WorkerExit { id, is_removed: result.is_ok() }
        });
    }

    /// Waits for the next worker to exit. Returns `None` if there are no workers.
    pub(super) async fn next_exit(&mut self) -> Option<Result<WorkerExit, JoinError>> {
        self.tasks.join_next().await
    }

    /// Unregisters an exited worker, so that a new one can be started for its instance.
    pub(super) fn remove_worker(&mut self, exit: Result<WorkerExit, JoinError>) {
        let Ok(WorkerExit { id, is_removed }) = exit else { return };
        self.senders.remove(&id);
        if is_removed {
            self.possible_guests.remove(&id);
        }
    }

    /// Stops all workers. The guests keep running for another process to adopt.
    pub(super) async fn shutdown(mut self) {
        self.services.shutdown.cancel();
        let join_workers = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(SHUTDOWN_TIMEOUT, join_workers).await.is_err() {
            tracing::warn!(instances = self.tasks.len(), "unfinished work is left to the next process");
            self.tasks.shutdown().await;
        }
        self.services.guests.clear();
    }
}
