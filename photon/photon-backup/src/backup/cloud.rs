//! The client of this voter's control component, which owns targets and schedules and admits one run at a time.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use photon_cluster::cloud::{
    BackupResult, BackupStatus, BackupTarget, BeginBackupRunRequest, Empty, GetBackupTargetRequest,
    UpdateBackupRunRequest, backup_upkeep_client::BackupUpkeepClient, backups_client::BackupsClient,
};
use photon_runtime::output::remark;
use photon_up::{
    admin::{Admin, Workspace},
    layout::JoinService,
};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};
use tonic::{Code, Response, Status};
use uuid::Uuid;

use super::pace;
use crate::connect::{AuthChannel, Credentials, failover::url};

const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a call is repeated while the component starts or the store elects a leader.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(500);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// A run stops after this long without a renewal. If another voter starts sooner, the repository's own locks
/// keep both safe.
const OUTAGE_MAX: Duration = Duration::from_secs(120);

/// The run of this process with its recorded result, for the watchdog.
static ACTIVE_RUN: Mutex<Option<(Control, UpdateBackupRunRequest)>> = Mutex::new(None);

/// The cloud whose voter has this data directory.
pub(super) struct Cloud<'a> {
    pub(super) workspace: &'a Workspace,
    pub(super) admin: Admin,
    pub(super) control: Control,
}

/// The address and credentials of the `Backups` service.
#[derive(Clone)]
pub(super) struct Control {
    credentials: Credentials,
    endpoint: String,
}

/// The cloud's only run. A thread renews it, because a backup blocks the main thread at times.
pub(super) struct Run {
    id: String,
    control: Control,
    lost: oneshot::Receiver<Status>,
}

impl<'a> Cloud<'a> {
    pub(super) fn open(workspace: &'a Workspace) -> Result<Self> {
        let admin = workspace.admin()?;
        let credentials = Credentials::read(&admin.context()?)?;
        let endpoint = url(admin.layout.address, JoinService::USUAL.port);
        Ok(Self { workspace, admin, control: Control { credentials, endpoint } })
    }

    pub(super) fn is_only_voter(&self) -> bool {
        let roster =
            photon_runtime::roster::Roster::read(&self.admin.layout.pki().join(photon_cluster::ROSTER));
        roster.unwrap_or_default().machines.iter().filter(|node| node.voter).count() <= 1
    }
}

impl Control {
    /// Makes a call that is safe to repeat.
    pub(super) async fn call<T>(
        &self,
        rpc: impl AsyncFn(BackupsClient<AuthChannel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        self.repeat(BackupsClient::new, rpc).await
    }

    /// Like [`Self::call`], for the `BackupUpkeep` service.
    pub(super) async fn upkeep<T>(
        &self,
        rpc: impl AsyncFn(BackupUpkeepClient<AuthChannel>) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        self.repeat(BackupUpkeepClient::new, rpc).await
    }

    /// Like [`Self::call`], for the service that `new_client` selects.
    pub(super) async fn repeat<C, T>(
        &self,
        new_client: fn(AuthChannel) -> C,
        rpc: impl AsyncFn(C) -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        let started = Instant::now();
        loop {
            let channel = self.credentials.channel(&self.endpoint);
            let client = new_client(channel.map_err(|error| Status::internal(error.to_string()))?);
            let response = timeout(CALL_TIMEOUT, Box::pin(rpc(client))).await;
            match response.map_err(|_elapsed| Status::unavailable("photon-join does not answer"))? {
                Err(status) if status.code() == Code::Unavailable && started.elapsed() < RETRY_TIMEOUT => {}
                Err(status) if status.code() == Code::Unimplemented => {
                    return Err(Status::unimplemented("this command needs this release on all nodes"));
                }
                response => return response.map(Response::into_inner),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// A cloud of an earlier release has no targets or schedules.
    pub(super) async fn status(&self) -> Result<BackupStatus, Status> {
        match self.call(async |mut client| client.get_backup_status(Empty {}).await).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(BackupStatus::default()),
            response => response,
        }
    }

    pub(super) async fn target(&self, name: &str) -> Result<BackupTarget, Status> {
        let request = GetBackupTargetRequest { name: name.to_owned() };
        self.call(async |mut client| client.get_backup_target(request.clone()).await).await
    }

    /// Returns the target that `text` names, or `None` if `text` is a location.
    pub(super) async fn find_target(&self, text: &str) -> Result<Option<BackupTarget>> {
        if photon_cluster::validate_backup_name(text).is_err() {
            return Ok(None);
        }
        match self.target(text).await {
            Err(status) if matches!(status.code(), Code::NotFound | Code::Unimplemented) => Ok(None),
            response => response
                .map(Some)
                .with_context(|| format!("cannot look up target {text}; for a path, write ./{text}")),
        }
    }

    /// Starts a run, or returns `None` if another voter has one or the schedule is not due. The caller must
    /// hold the workspace's lock.
    pub(super) async fn try_begin(&self, request: &BeginBackupRunRequest) -> Result<Option<Run>, Status> {
        let request = BeginBackupRunRequest { id: Uuid::new_v4().to_string(), ..request.clone() };
        match self.call(async |mut client| client.begin_backup_run(request.clone()).await).await {
            Err(status) if status.code() == Code::Aborted => return Ok(None),
            response => response?,
        };
        let end = UpdateBackupRunRequest { id: request.id.clone(), result: None, finished: true };
        *ACTIVE_RUN.lock() = Some((self.clone(), end));
        let (mut sender, lost) = oneshot::channel();
        let run = Run { id: request.id.clone(), control: self.clone(), lost };
        let control = self.clone();
        thread::Builder::new().name("renewal".to_owned()).spawn(move || {
            let renewal = async {
                tokio::select! {
                    status = control.renew_until_lost(request.id) => status,
                    () = sender.closed() => Status::cancelled("the run is over"),
                }
            };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let status = runtime.map_or_else(Status::from, |runtime| runtime.block_on(renewal));
            sender.send(status).ok();
        })?;
        Ok(Some(run))
    }

    /// Starts a manual run, after that of any other voter.
    pub(super) async fn begin(&self, request: &BeginBackupRunRequest) -> Result<Run, Status> {
        let _wait = pace::BoundedWait::begin();
        let mut is_waiting = false;
        loop {
            if let Some(run) = self.try_begin(request).await? {
                return Ok(run);
            }
            if !std::mem::replace(&mut is_waiting, true) {
                remark("waiting for the backup of another voter to end");
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Runs maintenance on a target while no backup runs.
    pub(super) async fn exclusively<T>(
        &self,
        target: &str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let request = BeginBackupRunRequest { target: target.to_owned(), ..BeginBackupRunRequest::default() };
        let mut run = self.begin(&request).await?;
        let result = run.guard(work).await;
        run.finish(None).await;
        result
    }

    async fn update(&self, request: UpdateBackupRunRequest) -> Result<Empty, Status> {
        self.call(async |mut client| client.update_backup_run(request.clone()).await).await
    }

    async fn renew_until_lost(&self, id: String) -> Status {
        let mut renewed = Instant::now();
        loop {
            sleep(RENEWAL_INTERVAL).await;
            match self.update(UpdateBackupRunRequest { id: id.clone(), result: None, finished: false }).await
            {
                Ok(_) => renewed = Instant::now(),
                Err(status) if status.code() == Code::Aborted || renewed.elapsed() > OUTAGE_MAX => {
                    return status;
                }
                Err(_) => {}
            }
        }
    }
}

impl Run {
    /// Awaits `work`, and cancels it if the run is lost. After an error, only [`Self::finish`] may follow.
    pub(super) async fn guard<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            result = work => result,
            status = &mut self.lost => Err(status?).context("the backup lost contact with the cloud"),
        }
    }

    pub(super) async fn record(&self, result: BackupResult) -> Result<()> {
        if let Some((_, end)) = ACTIVE_RUN.lock().as_mut() {
            end.result = Some(result.clone());
        }
        let request = UpdateBackupRunRequest { id: self.id.clone(), result: Some(result), finished: false };
        self.control
            .update(request)
            .await
            .context("the backup was written, but the cloud did not record it")?;
        Ok(())
    }

    /// Ends the run. If that fails, it expires.
    pub(super) async fn finish(self, result: Option<BackupResult>) {
        *ACTIVE_RUN.lock() = None;
        if let Err(status) =
            self.control.update(UpdateBackupRunRequest { id: self.id, result, finished: true }).await
        {
            remark(&format!("warning: the end of the run was not recorded: {}", status.message()));
        }
    }
}

/// Ends the run of this process from another thread. A backup that it has written stays a success.
pub(super) fn end_stalled_run(message: &str, duration_ms: u64) {
    let Some((control, mut end)) = ACTIVE_RUN.lock().take() else { return };
    end.result = Some(match end.result {
        Some(result) => BackupResult { prune_error: message.to_owned(), ..result },
        None => BackupResult { error: message.to_owned(), duration_ms, ..BackupResult::default() },
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    if let Err(status) =
        runtime.map_err(Status::from).and_then(|runtime| runtime.block_on(control.update(end)))
    {
        remark(&format!("warning: the end of the run was not recorded: {}", status.message()));
    }
}
