//! A guest that runs, or has run last. It goes on when nobody has this any more.

use std::{sync::Arc, time::Duration};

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
    error::HypervisorError,
    folder::Folder,
    guest_spec::GuestSpec,
    limits::Limits,
    monitor::Monitor,
    parts,
    peripherals::BIOS_LOG,
    protocol::{GuestExit, INCOMING},
    qmp::{Cont, QueryFdsets, QueryStatus, QueryUuid, Quit, RemoveFd, RunState, Stop, SystemPowerdown},
    record::{History, Record},
    tpm,
};

/// How long QEMU may take to write what is left, when a guest is switched off. After that, it is ended.
const QUIT_WITHIN: Duration = Duration::from_secs(10);
/// How long it may take to hear what QEMU has said before it has ended.
const HEARD_WITHIN: Duration = Duration::from_secs(5);
/// Before the kernel is asked again for a process that it does not tell of.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// A guest. Clones are of the same.
#[derive(Debug, Clone)]
pub(crate) struct Guest(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    folder: Arc<Folder>,
    monitor: Monitor,
    history: History,
    change: Mutex<()>,
    agent: Mutex<()>,
    console: Console,
    ending: watch::Receiver<Option<GuestExit>>,
    /// They end with the last clone.
    _tasks: JoinSet<()>,
}

/// What a guest does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    Running,
    Paused,
    /// QEMU has paused it, because a write has failed.
    IoError,
}

impl Guest {
    /// Meets a guest whose process has just been started, or was found.
    pub(super) async fn meet(
        folder: Arc<Folder>,
        mut record: Record,
        limits: &Limits,
    ) -> Result<Self, HypervisorError> {
        let mut tasks = JoinSet::new();
        let monitor = Monitor::open(&folder, &mut tasks).await?;
        let found = monitor.ask(QueryUuid {}).await?.uuid;
        if found.parse::<Uuid>().ok() != Some(record.order.id) {
            return Err(HypervisorError::Stranger(record.order.id));
        }
        // QEMU has opened these under other numbers. Left open, they would keep locks, and room on the disk that nobody needs.
        let sets = monitor.ask(QueryFdsets {}).await?;
        for set in sets.into_iter().filter(|set| !set.fds.is_empty()) {
            monitor.ask(RemoveFd { fdset_id: set.fdset_id }).await?;
        }
        // What was about to be added when somebody wrote this down may not be there.
        let devices = monitor.devices().await?;
        let order = record.order.clone();
        record.retain(|id| {
            order.is_firmware(id)
                || [parts::disk_name(id), parts::nic_name(id)].iter().any(|name| devices.contains(name))
        });
        let (end, ending) = watch::channel(None);
        tasks.spawn(watch_over(Arc::clone(&folder), limits.clone(), record.order.id, end));
        Ok(Self::new(folder, monitor, record, ending, tasks))
    }

    /// A guest that has ended while nobody looked.
    pub(super) fn late(folder: Arc<Folder>, record: Record, ending: GuestExit) -> Self {
        Self::new(folder, Monitor::closed(), record, watch::channel(Some(ending)).1, JoinSet::new())
    }

    fn new(
        folder: Arc<Folder>,
        monitor: Monitor,
        record: Record,
        ending: watch::Receiver<Option<GuestExit>>,
        tasks: JoinSet<()>,
    ) -> Self {
        let (change, agent) = (Mutex::new(()), Mutex::new(()));
        let (console, history) = (Console::new(Arc::clone(&folder)), History::new(record));
        Self(Arc::new(Parts { folder, monitor, history, change, agent, console, ending, _tasks: tasks }))
    }

    /// By what it was started, with what was attached since.
    pub(crate) fn order(&self) -> &GuestSpec {
        &self.0.history.last().order
    }

    pub(super) fn history(&self) -> &History {
        &self.0.history
    }

    pub(super) fn folder(&self) -> &Folder {
        &self.0.folder
    }

    pub(super) fn monitor(&self) -> &Monitor {
        &self.0.monitor
    }

    /// Nobody else changes its devices as long as this is there.
    pub(super) async fn change(&self) -> MutexGuard<'_, ()> {
        self.0.change.lock().await
    }

    /// Nobody else talks to its agent as long as this is there.
    pub(super) async fn turn(&self) -> MutexGuard<'_, ()> {
        self.0.agent.lock().await
    }

    /// What it has written to its serial console, and how to type there.
    pub(crate) fn console(&self) -> Console {
        self.0.console.clone()
    }

    pub(crate) async fn activity(&self) -> Result<Activity, HypervisorError> {
        let status = self.0.monitor.ask(QueryStatus {}).await?;
        Ok(match status.status {
            RunState::Running => Activity::Running,
            RunState::IoError => Activity::IoError,
            _ => Activity::Paused,
        })
    }

    /// A new connection to its VNC server. The caller has authenticated the client.
    pub(crate) async fn screen(&self) -> Result<UnixStream, HypervisorError> {
        self.order().hardware.as_ref().ok_or(HypervisorError::Headless)?;
        let name = format!("vnc-{}", Uuid::new_v4());
        let socket = self.0.monitor.socket(&name).await?;
        self.0
            .monitor
            .call("add_client", json!({ "protocol": "vnc", "fdname": name, "skipauth": true }))
            .await?;
        Ok(socket)
    }

    /// Whether the BIOS has found nothing to boot; `None`: it has said nothing since the last look.
    pub(crate) async fn is_unbootable(&self) -> Option<bool> {
        self.order().hardware.as_ref()?;
        let said =
            self.0.monitor.call("ringbuf-read", json!({ "device": BIOS_LOG, "size": 128 })).await.ok()?;
        said.as_str().filter(|said| !said.is_empty()).map(|said| said.contains("No bootable device"))
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.0.ending.borrow().is_some()
    }

    /// Waits until its process is gone, and says why it is.
    pub(crate) async fn ended(&self) -> GuestExit {
        let mut ending = self.0.ending.clone();
        // Whoever would say so has ended only if this process ends.
        let known = ending.wait_for(Option::is_some).await.ok().and_then(|ending| ending.clone());
        known.unwrap_or(GuestExit::Killed)
    }

    /// Whether its copies have all that its disks have, now that it has ended by itself or was switched off.
    pub(crate) async fn has_kept_copies(&self) -> bool {
        // What QEMU has said last is heard when nothing comes any more.
        let has_heard = timeout(HEARD_WITHIN, self.0.monitor.is_over()).await.is_ok();
        has_heard
            && self.ended().await == GuestExit::SwitchedOff
            && self.0.monitor.failed().borrow().is_empty()
    }

    /// Whether a copy has failed, and the guest stands or soon will.
    pub(crate) fn is_torn(&self) -> bool {
        !self.0.monitor.failed().borrow().is_empty()
    }

    /// Stops its processors.
    pub(crate) async fn pause(&self) -> Result<(), HypervisorError> {
        self.0.monitor.ask(Stop {}).await.map(drop)
    }

    /// Lets them go on.
    pub(crate) async fn resume(&self) -> Result<(), HypervisorError> {
        if self.is_departing() || self.folder().has_mark(INCOMING)? {
            return Err(HypervisorError::Elsewhere);
        }
        self.0.monitor.ask(Cont {}).await.map(drop)
    }

    /// Asks it to switch itself off. If it has not booted yet, it does not hear that.
    pub(crate) async fn press_power_button(&self) -> Result<(), HypervisorError> {
        self.0.monitor.ask(SystemPowerdown {}).await.map(drop)
    }

    /// Switches it off. On return, nothing of it runs.
    pub(crate) async fn switch_off(&self) -> Result<(), HypervisorError> {
        let leave = async {
            // The answer may be lost with the process.
            drop(self.0.monitor.ask(Quit {}).await);
            self.ended().await
        };
        if timeout(QUIT_WITHIN, leave).await.is_err() {
            tracing::warn!(instance = %self.order().id, "QEMU did not exit, and is being killed");
            self.0.folder.clear().await?;
            self.ended().await;
        }
        // Who has wanted this knows it, and nobody else has to find out.
        Ok(self.0.folder.forget_ending()?)
    }
}

/// Waits until nothing of a guest runs any more, and says how it has ended.
async fn watch_over(folder: Arc<Folder>, limits: Limits, id: Uuid, end: watch::Sender<Option<GuestExit>>) {
    while let Err(error) = folder.empty().await {
        tracing::warn!(instance = %id, %error, "cannot determine whether a guest is running; retrying");
        sleep(ASK_AGAIN).await;
    }
    // The next start tries again.
    drop(tpm::stop(&folder).await);
    limits.lift(id);
    let known = folder.ending().inspect_err(|error| {
        tracing::warn!(instance = %id, error = %chain(error), "cannot determine how a guest exited");
    });
    // Without its guard, it was ended by the kernel.
    end.send_replace(Some(known.ok().flatten().unwrap_or(GuestExit::Killed)));
}
