//! Resource usage of this node and its instances.
//!
//! `sampler` reads the counters (`procfs` and QEMU), and `meter` turns them into rates. The latest samples serve
//! `photon vm top` and `metrics`; all samples go to the node's archive. `custody` makes a history follow its
//! instance, and `peers` calls the other nodes.
//!
//! # Invariants
//! - The reconciler never waits for anything here.
//! - A history leaves a node only after the instance's node has it on disk, or after the instance's deletion.

mod custody;
mod meter;
mod metrics;
pub(crate) mod peers;
mod procfs;
mod sampler;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use photon_runtime::{Condition, advice::invalid_field};
use photon_usage::{Archive, FILE_BYTES_MAX, Range, SAMPLE_INTERVAL, Values, Window};
use plasmavmc_proto::v1::{
    InstanceUsage, MergeHistoryRequest, ReadHistoryRequest, ReadHistoryResponse, ReadSamplesRequest,
    ReadSamplesResponse, UsageFigures,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use uuid::Uuid;

use self::{custody::Custodian, meter::Measurement, sampler::Sampler};
use crate::{
    api::Peers,
    editor::Editor,
    hypervisor::Guest,
    plan::{Instance, Plan},
};

/// Older samples are not shown as current.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(3 * SAMPLE_INTERVAL.as_secs());

/// This node's samples and histories. Clones share the state.
#[derive(Debug, Clone)]
pub(crate) struct NodeUsage {
    node: Arc<str>,
    data_dir: Arc<PathBuf>,
    plans: watch::Receiver<Arc<Plan>>,
    archive: Archive,
    latest: Arc<Mutex<Option<Arc<Round>>>>,
    /// The instances whose history has gained old samples, which their replicas' nodes lack.
    merged: Arc<Mutex<BTreeSet<Uuid>>>,
}

/// The samples of one tick.
#[derive(Debug)]
struct Round {
    taken_at: Instant,
    node: Measurement,
    instances: Vec<(Uuid, Measurement)>,
}

/// What the background tasks need besides the node's usage.
pub(crate) struct UsageDeps<'a> {
    /// Returns an instance's guest.
    pub(crate) guest: &'a (dyn Fn(Uuid) -> Option<Guest> + Sync),
    pub(crate) editor: &'a Editor,
    pub(crate) peers: &'a Peers,
    pub(crate) notice: &'a Condition,
}

impl NodeUsage {
    pub(crate) fn new(node: &str, data_dir: &Path, plans: watch::Receiver<Arc<Plan>>) -> Self {
        Self {
            node: node.into(),
            data_dir: Arc::new(data_dir.to_owned()),
            plans,
            archive: Archive::new(data_dir.join("usage")),
            latest: Arc::default(),
            merged: Arc::default(),
        }
    }

    /// Takes samples and maintains the archive until `stop` is cancelled.
    pub(crate) async fn run(&self, deps: UsageDeps<'_>, stop: &CancellationToken) {
        let sampler = Sampler::new(self, deps.guest);
        let custodian = Custodian::new(self, deps.editor, deps.peers);
        let work = async { tokio::join!(sampler.run(), custodian.run(), custody::remove_deleted(self)) };
        tokio::join!(stop.run_until_cancelled(Box::pin(work)), self.archive.run_flusher(deps.notice, stop));
    }

    pub(crate) fn node_name(&self) -> &str {
        &self.node
    }

    pub(crate) fn read_samples(&self, request: &ReadSamplesRequest) -> Result<ReadSamplesResponse, Status> {
        self.require_node(&request.node)?;
        let round =
            self.current_round().ok_or_else(|| Status::failed_precondition("has no recent sample"))?;
        let mut response =
            ReadSamplesResponse { node: Some(figures(round.node.values)), instances: Vec::new() };
        if !request.includes_instances {
            return Ok(response);
        }
        for (instance, measurement) in self.current_instances(&round) {
            if request.project_id.as_ref().is_none_or(|project| project == instance.project()) {
                response.instances.push(InstanceUsage {
                    id: instance.id.to_string(),
                    name: instance.record().name.clone(),
                    project_id: instance.project().to_owned(),
                    node: self.node.to_string(),
                    cpus: instance.record().cpus,
                    figures: Some(figures(measurement.values)),
                });
            }
        }
        Ok(response)
    }

    pub(crate) async fn read_history(
        &self,
        request: &ReadHistoryRequest,
    ) -> Result<ReadHistoryResponse, Status> {
        self.require_node(&request.node)?;
        let subject = parse_id("subject_id", &request.subject_id)?;
        let window = Window::new(parse_range(request.range)?, request.end_unix_s);
        let history = self.archive.read(subject, window).await.map_err(|error| disk_error(&error))?;
        Ok(ReadHistoryResponse { slots: history.encode() })
    }

    pub(crate) async fn merge_history(&self, request: MergeHistoryRequest) -> Result<(), Status> {
        self.require_node(&request.node)?;
        let id = parse_id("instance_id", &request.instance_id)?;
        if id == Archive::NODE || request.slots.len() as u64 > 2 * FILE_BYTES_MAX {
            return Err(Status::invalid_argument("expected the history of one instance"));
        }
        if request.is_handover && !self.plan().instances.contains_key(&id) {
            return Err(Status::failed_precondition("does not have the instance yet"));
        }
        let has_changed = self.archive.import(id, request.slots).await.map_err(|error| disk_error(&error))?;
        if has_changed && request.is_handover {
            self.merged.lock().insert(id);
        }
        Ok(())
    }

    fn plan(&self) -> Arc<Plan> {
        Arc::clone(&self.plans.borrow())
    }

    fn current_round(&self) -> Option<Arc<Round>> {
        self.latest.lock().clone().filter(|round| round.taken_at.elapsed() <= SAMPLE_AGE_MAX)
    }

    /// Returns the sampled instances that are still on this node.
    fn current_instances(&self, round: &Round) -> Vec<(Arc<Instance>, Measurement)> {
        let plan = self.plan();
        let with_record = |(id, measurement): &(Uuid, Measurement)| {
            plan.instances.get(id).map(|instance| (Arc::clone(instance), *measurement))
        };
        round.instances.iter().filter_map(with_record).collect()
    }

    fn require_node(&self, node: &str) -> Result<(), Status> {
        match *self.node == *node {
            true => Ok(()),
            false => Err(Status::failed_precondition("has the address of another node")),
        }
    }
}

/// Names the series. Their order is part of the stored format, and is set in `meter`.
pub(crate) fn figures(values: Values) -> UsageFigures {
    #[expect(clippy::cast_possible_truncation, reason = "the history has the same precision")]
    let [cpu, memory, memory_total, read, written, operations, received, sent, disk_used] =
        values.map(|value| value.map(|value| value as f32));
    UsageFigures {
        cpu_percent: cpu,
        memory_bytes: memory,
        memory_total_bytes: memory_total,
        disk_read_bytes_per_s: read,
        disk_written_bytes_per_s: written,
        disk_operations_per_s: operations,
        network_received_bytes_per_s: received,
        network_sent_bytes_per_s: sent,
        disk_used_percent: disk_used,
    }
}

pub(crate) fn parse_range(number: i32) -> Result<Range, Status> {
    Range::from_api(number)
        .ok_or_else(|| invalid_field("range", format!("{number} is not an hour, day, week or month")))
}

fn parse_id(field: &str, text: &str) -> Result<Uuid, Status> {
    text.parse().map_err(|_malformed| invalid_field(field, "expected a UUID"))
}

fn disk_error(error: &std::io::Error) -> Status {
    Status::failed_precondition(format!("cannot access its usage history: {error}"))
}

#[cfg(test)]
mod tests;
