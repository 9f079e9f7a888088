//! The record of all backup targets and schedules, and its changes. There is no I/O here.

use std::collections::BTreeMap;

use metadata_store::Entity;
use photon_join_proto::cloud::{
    BackupResult, BackupSchedule, BackupTarget, BeginBackupRunRequest, PutBackupScheduleRequest,
    UpdateBackupRunRequest,
};
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::spec;

/// The limit of targets, and of schedules.
const ENTRIES_MAX: usize = 16;
const INTERRUPTED: &str = "the backup process or its node stopped";

/// All targets and schedules. The secrets of the targets are sealed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// Keyed by name.
    pub targets: BTreeMap<String, BackupTarget>,
    /// Keyed by name.
    pub schedules: BTreeMap<String, BackupSchedule>,
    /// The cloud's only run.
    pub run: Option<Run>,
    /// When the last backup succeeded. 0: never.
    pub last_success_unix_ms: u64,
}

impl Entity for State {
    const KIND: &'static str = "Backups";
    const SCHEMA: u32 = 1;
}

/// A voter's claim to write to a target.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Run {
    /// The request that began the run.
    pub request: BeginBackupRunRequest,
    /// The voter that runs it.
    pub node: String,
    /// Counts the updates, by which other voters see that the run is alive.
    pub renewals: u64,
    started_unix_ms: u64,
    /// Set while the run deletes expired backups.
    result: Option<BackupResult>,
}

impl State {
    /// Returns a target, or `NOT_FOUND`.
    pub fn target(&self, name: &str) -> Result<&BackupTarget, Status> {
        spec::validate_backup_name(name)?;
        let missing =
            || Status::not_found(format!("there is no target {name}; see: photon backup target list"));
        self.targets.get(name).ok_or_else(missing)
    }

    /// Returns why no schedule's backups would outlive the cloud, unless there is none or one's would.
    pub fn hazard(&self) -> Option<String> {
        let describe = |schedule: &BackupSchedule| {
            let hazard = schedule.last_result.as_ref().map(|result| &result.hazard);
            let hazard = hazard.filter(|hazard| !hazard.is_empty())?;
            Some(format!("the backups in {} would not outlive the cloud: {hazard}", schedule.target))
        };
        self.schedules.values().map(describe).collect::<Option<Vec<_>>>()?.into_iter().next()
    }

    /// Adds or replaces a target. Its format cannot change.
    pub fn put_target(&mut self, target: &BackupTarget) -> Result<(), Status> {
        let name = &target.name;
        let changes_format =
            |old: &BackupTarget| old.repository_id.is_empty() != target.repository_id.is_empty();
        if self.targets.get(name).is_some_and(changes_format) {
            return Err(Status::already_exists(format!("target {name} exists with another format")));
        }
        insert(&mut self.targets, name, target.clone(), "targets")
    }

    /// Deletes a target that no schedule or run uses.
    pub fn delete_target(&mut self, name: &str) -> Result<(), Status> {
        self.target(name)?;
        if let Some(schedule) = self.schedules.values().find(|schedule| schedule.target == name) {
            let message =
                format!("a schedule uses {name}; first run: photon backup unschedule {}", schedule.name);
            return Err(Status::failed_precondition(message));
        }
        if let Some(run) = self.run.as_ref().filter(|run| run.request.target == name) {
            return Err(Status::failed_precondition(format!("{} is writing to {name}", run.node)));
        }
        self.targets.remove(name);
        Ok(())
    }

    /// Adds or replaces a schedule, with its target if the request has one.
    pub fn put_schedule(&mut self, request: &PutBackupScheduleRequest) -> Result<(), Status> {
        let mut schedule = request.schedule.clone().unwrap_or_default();
        spec::schedule(&schedule)?;
        if let Some(target) = &request.target {
            self.put_target(target)?;
        }
        if self.target(&schedule.target)?.repository_id.is_empty() && spec::has_upkeep_settings(&schedule) {
            let message =
                "a schedule of archives takes no time of day, rate limit, share to verify or stall timeout";
            return Err(Status::invalid_argument(message));
        }
        schedule.last_result = schedule.last_result.map(spec::truncate);
        schedule.failures =
            schedule.last_result.as_ref().is_some_and(|result| !result.error.is_empty()).into();
        schedule.due_in_s = 0;
        insert(&mut self.schedules, &schedule.name.clone(), schedule, "schedules")
    }

    /// Returns a schedule, or `NOT_FOUND`.
    pub fn schedule_mut(&mut self, name: &str) -> Result<&mut BackupSchedule, Status> {
        spec::validate_backup_name(name)?;
        let missing =
            || Status::not_found(format!("there is no schedule {name}; see: photon backup schedules"));
        self.schedules.get_mut(name).ok_or_else(missing)
    }

    /// Also removes a target for archives, which exists only for its schedule.
    pub fn delete_schedule(&mut self, name: &str) -> Result<(), Status> {
        let target = self.schedule_mut(name)?.target.clone();
        self.schedules.remove(name);
        let is_used = self.schedules.values().any(|schedule| schedule.target == target);
        if !is_used && self.target(&target)?.repository_id.is_empty() {
            self.targets.remove(&target);
        }
        Ok(())
    }

    /// Begins a run on `node`, unless another node has one.
    pub fn begin_run(
        &mut self,
        request: &BeginBackupRunRequest,
        node: &str,
        now_ms: u64,
    ) -> Result<(), Status> {
        spec::validate_backup_name(&request.id)?;
        match &request.new_schedule {
            Some(new_schedule) => self.clone().put_schedule(new_schedule)?,
            None => self.target(&request.target).map(drop)?,
        }
        match &self.run {
            Some(run) if run.request.id == request.id => return Ok(()),
            Some(run) if run.node != node => {
                return Err(Status::aborted(format!("{} is running a backup", run.node)));
            }
            // The caller has locked the node's data directory, so an earlier runner there is dead.
            _ => self.interrupt_run(now_ms),
        }
        self.run = Some(Run {
            request: request.clone(),
            node: node.to_owned(),
            started_unix_ms: now_ms,
            ..Run::default()
        });
        Ok(())
    }

    /// Renews or ends the run, and records its result.
    pub fn update_run(&mut self, request: &UpdateBackupRunRequest, now_ms: u64) -> Result<(), Status> {
        let Some(mut run) = self.run.take_if(|run| run.request.id == request.id) else {
            return Err(Status::aborted("the run has expired"));
        };
        run.renewals += 1;
        if let Some(result) = &request.result {
            if let Some(new_schedule) = run.request.new_schedule.take_if(|_| result.error.is_empty()) {
                self.put_schedule(&new_schedule)?;
            }
            self.record(&mut run, result.clone(), now_ms);
        }
        self.run = (!request.finished).then_some(run);
        Ok(())
    }

    /// Ends the run of a dead process. A backup that it has written is not repeated.
    pub fn interrupt_run(&mut self, now_ms: u64) {
        let Some(mut run) = self.run.take() else { return };
        let result = match run.result.clone() {
            Some(result) => BackupResult { prune_error: INTERRUPTED.to_owned(), ..result },
            None => BackupResult { error: INTERRUPTED.to_owned(), ..BackupResult::default() },
        };
        self.record(&mut run, result, now_ms);
    }

    /// Records the run that wrote the backup as a success, and restarts every interval.
    pub fn resume_after_restore(&mut self, now_ms: u64) {
        if let Some(run) = self.run.take() {
            self.last_success_unix_ms = run.started_unix_ms;
            if let Some(Err(error)) = run.request.new_schedule.map(|schedule| self.put_schedule(&schedule)) {
                tracing::warn!(%error, "the schedule of the backup was not restored");
            }
        }
        for schedule in self.schedules.values_mut() {
            schedule.failures = 0;
            schedule.last_result = Some(BackupResult { finished_unix_ms: now_ms, ..BackupResult::default() });
        }
    }

    fn record(&mut self, run: &mut Run, result: BackupResult, now_ms: u64) {
        let result = spec::truncate(BackupResult {
            run_id: run.request.id.clone(),
            node: run.node.clone(),
            finished_unix_ms: now_ms,
            ..result
        });
        if result.error.is_empty() && result.hazard.is_empty() {
            self.last_success_unix_ms = now_ms;
        }
        // A failed trial of new settings does not count against the schedule that they would replace.
        if run.request.new_schedule.is_none()
            && let Some(schedule) = self.schedules.get_mut(&run.request.schedule)
        {
            schedule.failures = if result.error.is_empty() { 0 } else { schedule.failures.saturating_add(1) };
            // A failure has not examined the target.
            let previous = schedule.last_result.take().filter(|_| !result.error.is_empty());
            let hazard = previous.map_or_else(|| result.hazard.clone(), |previous| previous.hazard);
            schedule.last_result = Some(BackupResult { hazard, ..result.clone() });
        }
        run.result = Some(result);
    }
}

fn insert<T>(entries: &mut BTreeMap<String, T>, name: &str, entry: T, kind: &str) -> Result<(), Status> {
    if entries.len() >= ENTRIES_MAX && !entries.contains_key(name) {
        return Err(Status::resource_exhausted(format!("a cloud has at most {ENTRIES_MAX} backup {kind}")));
    }
    entries.insert(name.to_owned(), entry);
    Ok(())
}
