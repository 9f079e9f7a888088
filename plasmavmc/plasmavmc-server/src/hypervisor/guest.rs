//! A handle to a running or exited guest. Dropping the handle does not stop the guest.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use photon_runtime::errors::chain;
use serde_json::json;
use tokio::{
    net::UnixStream,
    sync::{Mutex, MutexGuard, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use uuid::Uuid;

use super::{
    console::Console,
    counters::GuestProcess,
    error::HypervisorError,
    guest_dir::{GuestDir, INTERNAL_ERROR},
    guest_spec::GuestSpec,
    limits::Limits,
    monitor::Monitor,
    peripherals::BIOS_LOG,
    protocol::{GuestExit, INCOMING},
    qemu_json::{self, BlockRole},
    qmp::{Cont, QueryFdsets, QueryStatus, QueryUuid, Quit, RemoveFd, RunState, Stop, SystemPowerdown},
    record::{History, Record},
    replica_sockets::ReplicaSockets,
    tpm,
};

/// How long QEMU may take to flush and quit before it is killed.
const QUIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for QEMU's remaining events after it has exited.
const MONITOR_DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before retrying a failed lookup of the guest's process.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A cheaply cloneable handle to a guest.
#[derive(Debug, Clone)]
pub(crate) struct Guest(Arc<GuestInner>);

#[derive(Debug)]
struct GuestInner {
    dir: Arc<GuestDir>,
    monitor: Monitor,
    history: History,
    device_lock: Arc<Mutex<()>>,
    agent_lock: Mutex<()>,
    console: Console,
    exit: watch::Receiver<Option<GuestExit>>,
    /// Background tasks, aborted when the last handle is dropped.
    _tasks: JoinSet<()>,
}

/// The run state of a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    Running,
    Paused,
    /// QEMU has paused the guest after a failed write.
    IoError,
}

impl Guest {
    /// Connects to a newly started or adopted QEMU process.
    pub(super) async fn connect(
        dir: Arc<GuestDir>,
        mut record: Record,
        limits: &Limits,
    ) -> Result<Self, HypervisorError> {
        let mut tasks = JoinSet::new();
        // The monitor may be blocked until a request to a replica has failed.
        let sockets = ReplicaSockets::default();
        let replica_nodes = record.order.disks.iter().map(|disk| BlockRole::Replica.name(disk.id)).collect();
        let adoption = sockets.adopt(&dir, &replica_nodes);
        tasks.spawn(sockets.clone().enforce_deadline(record.order.id, Arc::clone(&dir)));
        let monitor = Monitor::open(&dir, sockets, &mut tasks).await?;
        if let Err(error) = adoption {
            monitor.fail_unwatched_replicas(&error).await?;
        }
        let uuid = monitor.execute(QueryUuid {}).await?.uuid;
        if uuid.parse::<Uuid>().ok() != Some(record.order.id) {
            return Err(HypervisorError::WrongGuest(record.order.id));
        }
        // QEMU has duplicated these descriptors. Leaving them open would pin locks and disk space.
        let fd_sets = monitor.execute(QueryFdsets {}).await?;
        for fd_set in fd_sets.into_iter().filter(|fd_set| !fd_set.fds.is_empty()) {
            monitor.execute(RemoveFd { fdset_id: fd_set.fdset_id }).await?;
        }
        // Devices are recorded before they are added, so some may not exist.
        let devices = monitor.devices().await?;
        let spec = record.order.clone();
        record.retain(|id| {
            spec.is_firmware(id)
                || [qemu_json::disk_name(id), qemu_json::nic_name(id)]
                    .iter()
                    .any(|name| devices.contains(name))
        });
        let (exit_sender, exit) = watch::channel(None);
        tasks.spawn(watch_exit(Arc::clone(&dir), limits.clone(), record.order.id, exit_sender));
        Ok(Self::new(dir, monitor, record, exit, tasks))
    }

    /// Creates a handle for a guest that exited while unobserved.
    pub(super) fn already_exited(dir: Arc<GuestDir>, record: Record, exit: GuestExit) -> Self {
        Self::new(dir, Monitor::closed(), record, watch::channel(Some(exit)).1, JoinSet::new())
    }

    fn new(
        dir: Arc<GuestDir>,
        monitor: Monitor,
        record: Record,
        exit: watch::Receiver<Option<GuestExit>>,
        mut tasks: JoinSet<()>,
    ) -> Self {
        let device_lock = Arc::default();
        tasks.spawn(monitor.clone().watch_replicas(Arc::clone(&device_lock)));
        let agent_lock = Mutex::new(());
        let console = Console::new(Arc::clone(&dir));
        let history = History::new(record);
        Self(Arc::new(GuestInner {
            dir,
            monitor,
            history,
            device_lock,
            agent_lock,
            console,
            exit,
            _tasks: tasks,
        }))
    }

    /// Returns the guest's spec, including devices attached since its start.
    pub(crate) fn spec(&self) -> &GuestSpec {
        &self.0.history.last().order
    }

    pub(super) fn history(&self) -> &History {
        &self.0.history
    }

    pub(super) fn dir(&self) -> &GuestDir {
        &self.0.dir
    }

    pub(crate) fn process(&self) -> GuestProcess {
        GuestProcess(Arc::clone(&self.0.dir))
    }

    pub(super) fn monitor(&self) -> &Monitor {
        &self.0.monitor
    }

    /// Serializes changes to the guest's devices.
    pub(super) async fn lock_devices(&self) -> MutexGuard<'_, ()> {
        self.0.device_lock.lock().await
    }

    /// Serializes calls to the guest agent.
    pub(super) async fn lock_agent(&self) -> MutexGuard<'_, ()> {
        self.0.agent_lock.lock().await
    }

    /// Returns the guest's serial console.
    pub(crate) fn console(&self) -> Console {
        self.0.console.clone()
    }

    /// Returns the run state. A guest that KVM has stopped cannot continue, so it is ended as a crash.
    pub(crate) async fn activity(&self) -> Result<Activity, HypervisorError> {
        let status = self.0.monitor.execute(QueryStatus {}).await?;
        Ok(match status.status {
            RunState::Running => Activity::Running,
            RunState::IoError => Activity::IoError,
            RunState::InternalError => {
                self.quit_after_internal_error().await?;
                return Err(HypervisorError::Exited);
            }
            _ => Activity::Paused,
        })
    }

    /// Opens a connection to the guest's VNC server. The caller must have authenticated the client.
    pub(crate) async fn screen(&self) -> Result<UnixStream, HypervisorError> {
        self.spec().hardware.as_ref().ok_or(HypervisorError::Headless)?;
        let name = format!("vnc-{}", Uuid::new_v4());
        let socket = self.0.monitor.socket(&name).await?;
        self.0
            .monitor
            .call("add_client", json!({ "protocol": "vnc", "fdname": name, "skipauth": true }))
            .await?;
        Ok(socket)
    }

    /// Whether the BIOS found no boot device. Returns `None` if it has logged nothing since the last call.
    pub(crate) async fn is_unbootable(&self) -> Option<bool> {
        self.spec().hardware.as_ref()?;
        let output =
            self.0.monitor.call("ringbuf-read", json!({ "device": BIOS_LOG, "size": 128 })).await.ok()?;
        output
            .as_str()
            .filter(|output| !output.is_empty())
            .map(|output| output.contains("No bootable device"))
    }

    /// Returns when QEMU was sent the command that it has not answered yet.
    pub(crate) fn pending_since(&self) -> Option<Instant> {
        self.0.monitor.pending_since()
    }

    pub(crate) fn has_exited(&self) -> bool {
        self.0.exit.borrow().is_some()
    }

    /// Waits for the guest's process to exit, and returns why it did.
    pub(crate) async fn wait_for_exit(&self) -> GuestExit {
        let mut exit = self.0.exit.clone();
        // The sender is dropped early only when this process shuts down.
        let recorded = exit.wait_for(Option::is_some).await.ok().and_then(|exit| exit.clone());
        recorded.unwrap_or(GuestExit::Killed)
    }

    /// Whether the guest exited cleanly with all its replicas in sync.
    pub(crate) async fn exited_in_sync(&self) -> bool {
        // Wait for the monitor to close, so that no failure event is missed.
        let is_drained = timeout(MONITOR_DRAIN_TIMEOUT, self.0.monitor.wait_until_closed()).await.is_ok();
        is_drained
            && self.wait_for_exit().await == GuestExit::SwitchedOff
            && self.0.monitor.failed_nodes().borrow().is_empty()
    }

    /// Whether a replica has failed, in which case the guest is paused or about to be.
    pub(crate) fn has_failed_mirror(&self) -> bool {
        self.0.monitor.failed_nodes().borrow().iter().any(|node| BlockRole::is_remote(node))
    }

    /// Whether the local file of a mirrored disk has ever failed a request.
    pub(crate) fn has_had_local_failure(&self) -> bool {
        self.0.monitor.failed_nodes().borrow().iter().any(|node| !BlockRole::is_remote(node))
    }

    /// Pauses the guest's vCPUs.
    pub(crate) async fn pause(&self) -> Result<(), HypervisorError> {
        self.0.monitor.execute(Stop {}).await.map(drop)
    }

    /// Resumes the vCPUs, unless the guest may be running on another node.
    pub(crate) async fn resume(&self) -> Result<(), HypervisorError> {
        if self.is_departing() || self.dir().has_mark(INCOMING)? {
            return Err(HypervisorError::MayRunElsewhere);
        }
        let result = self.0.monitor.execute(Cont {}).await;
        if matches!(result, Err(HypervisorError::CommandFailed(..))) {
            // QEMU refuses after an internal error, which this call handles.
            self.activity().await?;
        }
        result.map(drop)
    }

    /// Requests an ACPI shutdown. A guest that has not booted yet ignores it.
    pub(crate) async fn press_power_button(&self) -> Result<(), HypervisorError> {
        self.0.monitor.execute(SystemPowerdown {}).await.map(drop)
    }

    /// Powers the guest off immediately and waits for its process to exit.
    pub(crate) async fn power_off(&self) -> Result<(), HypervisorError> {
        self.quit().await?;
        // The caller requested this exit, so a later process need not learn of it.
        Ok(self.0.dir.clear_last_exit()?)
    }

    pub(super) async fn quit_after_internal_error(&self) -> Result<(), HypervisorError> {
        if self.0.dir.set_mark(INTERNAL_ERROR, true).is_err() {
            // Without the marker, an orderly exit could be mistaken for the guest's own power-off.
            return Ok(self.0.dir.kill_processes().await?);
        }
        self.quit().await
    }

    /// Ends QEMU, after it has flushed the disks if it can.
    async fn quit(&self) -> Result<(), HypervisorError> {
        let quit = async {
            // QEMU may exit before it replies.
            drop(self.0.monitor.execute(Quit {}).await);
            self.wait_for_exit().await
        };
        if timeout(QUIT_TIMEOUT, quit).await.is_err() {
            tracing::warn!(instance = %self.spec().id, "QEMU did not exit, and is being killed");
            self.0.dir.kill_processes().await?;
            self.wait_for_exit().await;
        }
        Ok(())
    }
}

/// Waits for a guest to exit, cleans up, and publishes the reason.
async fn watch_exit(
    dir: Arc<GuestDir>,
    limits: Limits,
    id: Uuid,
    exit_sender: watch::Sender<Option<GuestExit>>,
) {
    while let Err(error) = dir.wait_for_exit().await {
        tracing::warn!(instance = %id, %error, "cannot determine whether a guest is running; retrying");
        sleep(RETRY_DELAY).await;
    }
    // On failure, the next start retries this.
    drop(tpm::stop(&dir).await);
    limits.remove(id);
    let recorded = dir.last_exit().inspect_err(|error| {
        tracing::warn!(instance = %id, error = %chain(error), "cannot determine how a guest exited");
    });
    // Without an exit record, the guard died and the kernel killed the guest.
    exit_sender.send_replace(Some(recorded.ok().flatten().unwrap_or(GuestExit::Killed)));
}
