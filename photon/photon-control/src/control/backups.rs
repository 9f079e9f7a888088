//! The cloud's backup targets and schedules.
//!
//! This process is sandboxed and copies no data. While a schedule is due, it rewrites [`BACKUP_DUE_FILE`], and
//! the supervisor or systemd starts `photon backup run-schedule`. That command claims the cloud's only run,
//! and renews it until it has a result. Every voter watches the run, and records a failure if it expires.

mod checks;
mod new_target;
mod servers;
mod space;
#[cfg(test)]
mod tests;
mod timers;

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use metadata_store::{Cache, CacheLimits, MetadataStore, StoreError, Version, encode};
use parking_lot::Mutex;
use photon_cluster::backups::{BACKUP_DUE_FILE, KEY, LOCAL_SCHEDULE_FILE, spec, state::State};
use photon_join_proto::cloud::{
    BackupSchedule, BackupStatus, BackupTarget, BeginBackupRunRequest, Problem, PutBackupScheduleRequest,
    UpdateBackupRunRequest,
};
use photon_records::unix_ms;
use photon_runtime::{
    Context, SealingKeys,
    errors::chain,
    feature_level::{DISASTER_RECOVERY, FeatureGate, SECRET_ROTATION},
    next_tick,
};
use tokio::sync::watch;
use tonic::Status;

use self::timers::Timers;
use crate::{CONTEXT_FILE, JoinConfig, server::spawn_until_shutdown};

const PREFIX: &str = photon_projects::layout::control::BACKUPS;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the records are read while no backup runs and their watch reports no change.
const IDLE_READ_INTERVAL: Duration = Duration::from_secs(10);
/// How often a due backup is signalled again while it does not start.
const SIGNAL_INTERVAL: Duration = Duration::from_secs(5);
const ATTEMPTS_MAX: usize = 8;
const SEALING_PURPOSE: &str = "backup target";

/// The state of backups, for the list of problems and for metrics.
#[derive(Debug, Clone, Default)]
pub(crate) struct Evidence {
    pub(crate) problems: Vec<Problem>,
    pub(crate) last_success_unix_ms: u64,
    /// Whether a schedule's backups would outlive the cloud.
    pub(crate) has_schedule: bool,
    /// Why none of the schedules counts.
    pub(crate) hazard: Option<String>,
    /// The directories of the targets, by name.
    directories: Vec<(String, PathBuf)>,
}

/// One voter's handle to the backup records.
#[derive(Debug, Clone)]
pub(crate) struct Backups {
    store: Arc<dyn MetadataStore>,
    node: String,
    pki: PathBuf,
    gate: FeatureGate,
    /// Guards the settings and records that were added after targets and schedules.
    upkeep_gate: FeatureGate,
    timers: Arc<Mutex<Timers>>,
    evidence: Arc<Mutex<Option<Evidence>>>,
    endpoints: watch::Sender<servers::Endpoints>,
    pub(crate) new_target: new_target::Slot,
}

#[derive(Clone)]
struct LastRead {
    state: State,
    check_problems: Vec<Problem>,
    version: Version,
    read_at: Instant,
}

impl Backups {
    pub(crate) fn start(
        store: Arc<dyn MetadataStore>,
        config: &JoinConfig,
        state_dir: &Path,
        node: &str,
        context: &Context,
    ) -> Self {
        let gate = context.feature_gate(DISASTER_RECOVERY);
        let upkeep_gate = context.feature_gate(SECRET_ROTATION);
        let backups = Self { upkeep_gate, ..Self::new(store, node, &config.credentials, gate) };
        spawn_until_shutdown(context, "backups", backups.clone().watch(state_dir.to_owned()));
        spawn_until_shutdown(context, "backup space", space::watch(backups.clone(), context.health.clone()));
        let tls = context.tls.as_ref().map(|tls| tls.client()).unwrap_or_default();
        let context_file = config.credentials.with_file_name(CONTEXT_FILE);
        context.spawn_watcher(
            "backup servers",
            servers::report(backups.endpoints.subscribe(), context_file, tls),
        );
        backups
    }

    fn new(store: Arc<dyn MetadataStore>, node: &str, pki: &Path, gate: FeatureGate) -> Self {
        Self {
            store,
            node: node.to_owned(),
            pki: pki.to_owned(),
            gate,
            upkeep_gate: FeatureGate::closed(),
            timers: Arc::default(),
            evidence: Arc::default(),
            endpoints: watch::Sender::default(),
            new_target: new_target::Slot::default(),
        }
    }

    /// Returns `None` while the store cannot be read.
    pub(crate) fn evidence(&self) -> Option<Evidence> {
        self.evidence.lock().clone()
    }

    pub(crate) async fn status(&self) -> Result<BackupStatus, Status> {
        let state = self.read().await?;
        let timers = self.timers.lock();
        let redact = |target| BackupTarget { passphrase: String::new(), secret_key: String::new(), ..target };
        let with_due_time = |schedule| {
            let remaining = timers.due_in(&schedule, &self.node, Instant::now());
            BackupSchedule {
                due_in_s: remaining.as_secs() + u64::from(remaining.subsec_nanos() > 0),
                ..schedule
            }
        };
        let run = state.run.unwrap_or_default();
        Ok(BackupStatus {
            targets: state.targets.into_values().map(redact).collect(),
            schedules: state.schedules.into_values().map(with_due_time).collect(),
            node: self.node.clone(),
            running_node: run.node,
            running_schedule: run.request.schedule,
        })
    }

    pub(crate) async fn target(&self, name: &str) -> Result<BackupTarget, Status> {
        let mut target = self.read().await?.target(name)?.clone();
        let keys = self.sealing_keys()?;
        for secret in [&mut target.passphrase, &mut target.secret_key] {
            let opened = keys.open(SEALING_PURPOSE, secret).map_err(|error| {
                Status::failed_precondition(format!(
                    "add target {name} again; its secret is unreadable: {error}"
                ))
            })?;
            *secret = opened.expose().to_owned();
        }
        Ok(target)
    }

    pub(crate) async fn put_target(&self, mut target: BackupTarget) -> Result<(), Status> {
        self.validate_and_seal(&mut target)?;
        self.edit(|state| state.put_target(&target)).await
    }

    pub(crate) async fn delete_target(&self, name: &str) -> Result<(), Status> {
        self.edit(|state| state.delete_target(name)).await?;
        self.delete_check(name).await
    }

    pub(crate) async fn put_schedule(&self, mut request: PutBackupScheduleRequest) -> Result<(), Status> {
        if let Some(target) = &mut request.target {
            self.validate_and_seal(target)?;
        }
        self.admit_settings(&request).await?;
        self.edit(|state| state.put_schedule(&request)).await
    }

    pub(crate) async fn set_paused(&self, name: &str, paused: bool) -> Result<(), Status> {
        if paused {
            self.upkeep_gate.require("a paused backup schedule").await?;
        }
        self.edit(|state| state.schedule_mut(name).map(|schedule| schedule.paused = paused)).await
    }

    async fn admit_settings(&self, request: &PutBackupScheduleRequest) -> Result<(), Status> {
        if request
            .schedule
            .as_ref()
            .is_some_and(|schedule| schedule.paused || spec::has_upkeep_settings(schedule))
        {
            self.upkeep_gate.require("this setting of a backup schedule").await?;
        }
        Ok(())
    }

    pub(crate) async fn delete_schedule(&self, name: &str) -> Result<(), Status> {
        self.edit(|state| state.delete_schedule(name)).await
    }

    pub(crate) async fn begin_run(&self, mut request: BeginBackupRunRequest) -> Result<(), Status> {
        if let Some(target) = request.new_schedule.as_mut().and_then(|new| new.target.as_mut()) {
            self.validate_and_seal(target)?;
        }
        if let Some(new_schedule) = &request.new_schedule {
            self.admit_settings(new_schedule).await?;
        }
        self.edit(|state| {
            if !request.schedule.is_empty() && request.new_schedule.is_none() {
                let timers = self.timers.lock();
                let is_due = |schedule| timers.due_in(schedule, &self.node, Instant::now()).is_zero();
                if !state.schedules.get(&request.schedule).is_some_and(is_due) {
                    return Err(Status::aborted("the schedule is not due"));
                }
            }
            state.begin_run(&request, &self.node, unix_ms())
        })
        .await
    }

    pub(crate) async fn update_run(&self, request: UpdateBackupRunRequest) -> Result<(), Status> {
        self.edit(|state| state.update_run(&request, unix_ms())).await
    }

    fn sealing_keys(&self) -> Result<SealingKeys, Status> {
        SealingKeys::read("join.credentials", &self.pki.join("sealing.toml"))
            .map_err(|error| Status::internal(chain(&error).to_string()))
    }

    fn validate_and_seal(&self, target: &mut BackupTarget) -> Result<(), Status> {
        spec::target(target)?;
        let keys = self.sealing_keys()?;
        for secret in [&mut target.passphrase, &mut target.secret_key] {
            *secret =
                keys.seal(SEALING_PURPOSE, secret).map_err(|error| Status::internal(error.to_string()))?;
        }
        Ok(())
    }

    async fn read(&self) -> Result<State, Status> {
        Ok(self.read_versioned().await?.0)
    }

    async fn read_versioned(&self) -> Result<(State, Version), Status> {
        let Some(record) = self.store.get(KEY, Version::ABSENT).await.map_err(store_status)? else {
            return Ok((State::default(), Version::ABSENT));
        };
        let state = record.decode().map_err(store_status)?;
        self.timers.lock().observe(&state, Instant::now(), unix_ms());
        Ok((state, record.version))
    }

    async fn edit(&self, change: impl Fn(&mut State) -> Result<(), Status>) -> Result<(), Status> {
        for _attempt in 0..ATTEMPTS_MAX {
            let (mut state, version) = self.read_versioned().await?;
            change(&mut state)?;
            // Only the first write waits: the gate of a restarted process is closed while any node is down.
            if version == Version::ABSENT {
                self.gate.require("a backup target").await?;
            }
            let value = encode(&state).map_err(store_status)?;
            match self.store.compare_and_set(KEY, version, value).await {
                Err(StoreError::Conflict(_)) => {}
                result => return result.map(drop).map_err(store_status),
            }
        }
        Err(Status::unavailable("the backup records are changing too often; try again"))
    }

    async fn watch(self, state_dir: PathBuf) {
        let mut last_signal: Option<Instant> = None;
        let cache = Cache::start(Arc::clone(&self.store), PREFIX, CacheLimits::default());
        let mut last_read = None;
        loop {
            let poll = async { self.evaluate(self.read_if_changed(&cache, &mut last_read).await?).await };
            match poll.await {
                Ok(true) if last_signal.is_some_and(|time| time.elapsed() < SIGNAL_INTERVAL) => {}
                Ok(true) => {
                    last_signal = Some(Instant::now());
                    let signal = || fs::write(state_dir.join(BACKUP_DUE_FILE), unix_ms().to_string());
                    if let Err(error) = fs::create_dir_all(&state_dir).and_then(|()| signal()) {
                        tracing::warn!(%error, "cannot start the scheduled backup");
                    }
                }
                Ok(false) => last_signal = None,
                Err(error) => {
                    tracing::debug!(%error, "cannot read the backup schedules");
                    *self.evidence.lock() = None;
                    // The runner cannot renew its run during an outage.
                    self.timers.lock().restart_lease();
                }
            }
            next_tick(POLL_INTERVAL).await;
        }
    }

    /// Returns `last_read` if it has no run and is recent, and `cache` has the same version.
    async fn read_if_changed(
        &self,
        cache: &Cache,
        last_read: &mut Option<LastRead>,
    ) -> Result<LastRead, Status> {
        let watched_version = cache.snapshot().get(KEY).map_or(Version::ABSENT, |record| record.version);
        last_read.take_if(|last| {
            last.version != watched_version
                || last.state.run.is_some()
                || last.read_at.elapsed() >= IDLE_READ_INTERVAL
                || cache.staleness().problem.is_some()
        });
        if let Some(last) = last_read {
            return Ok(last.clone());
        }
        let (state, version) = self.read_versioned().await?;
        let endpoints = Some(servers::endpoints(&state));
        if *self.endpoints.borrow() != endpoints {
            self.endpoints.send_replace(endpoints);
        }
        let check_problems = self.check_problems(&state).await?;
        Ok(last_read.insert(LastRead { state, check_problems, version, read_at: Instant::now() }).clone())
    }

    /// Ends an expired run and updates the evidence. Returns true if this node should start its runner.
    async fn evaluate(&self, LastRead { state, check_problems, .. }: LastRead) -> Result<bool, Status> {
        let now = Instant::now();
        let mut problems = self.timers.lock().problems(&state, now);
        problems.extend(check_problems);
        problems.extend(self.local_schedule_problem());
        let hazard = state.hazard();
        *self.evidence.lock() = Some(Evidence {
            problems,
            last_success_unix_ms: state.last_success_unix_ms,
            has_schedule: !state.schedules.is_empty() && hazard.is_none(),
            hazard,
            directories: space::directories(&state),
        });
        if self.timers.lock().is_run_expired(&state, now) {
            self.edit(|current| {
                if current.run == state.run {
                    current.interrupt_run(unix_ms());
                }
                Ok(())
            })
            .await?;
        }
        let timers = self.timers.lock();
        let is_due = |schedule| timers.due_in(schedule, &self.node, now).is_zero();
        Ok(self.new_target.is_waiting() || (state.run.is_none() && state.schedules.values().any(is_due)))
    }

    fn local_schedule_problem(&self) -> Option<Problem> {
        let contents = fs::read(self.pki.with_file_name(LOCAL_SCHEDULE_FILE)).ok()?;
        let schedule: serde_json::Value = serde_json::from_slice(&contents).ok()?;
        Some(timers::failure(&self.node, &self.node, schedule["error"].as_str()?))
    }
}

fn store_status(error: StoreError) -> Status {
    Status::unavailable(chain(&error).to_string())
}
