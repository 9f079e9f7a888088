//! `photon vm snapshot`: manages point-in-time snapshots of an instance's disks.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use clap::Subcommand;
use photon_runtime::{
    operator::{NonInteractive, with_progress},
    output::{Row, remark},
};
use plasmavmc_proto::v1::{
    CreateSnapshotRequest, DeleteSnapshotRequest, GetSnapshotRequest, ListSnapshotsRequest, ProtectionState,
    RestoreSnapshotRequest, Snapshot, SnapshotState,
};
use serde::Serialize;
use time::OffsetDateTime;
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::{
    NotApplied, Session, check_response, collect_pages, instance, name_or_id,
    names::Names,
    operation::{self, Wait},
    parse::{self, ExpectedVersion},
};
use crate::{dns::display::format_utc, outcome::report, question::confirm, selection::list::ProjectRow};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long to wait for a node to create or delete a snapshot.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);
const UNPROTECTED: &str = "unprotected: it would not survive the loss of its node or drive yet";

/// Subcommands for snapshots.
#[derive(Debug, Subcommand)]
pub(super) enum SnapshotCommand {
    /// Snapshot all disks of an instance without stopping it, in their replicas too.
    Create {
        /// Instance name or ID.
        instance: String,
        /// Snapshot name. Default: the instance name and a timestamp.
        name: Option<String>,
        /// Description.
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        description: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// List snapshots.
    List {
        /// Filter by instance name or ID.
        #[arg(default_value = "", hide_default_value = true)]
        instance: String,
    },
    /// Revert all disks of an instance to a snapshot. The instance is stopped during the restore. Asks for
    /// confirmation on a terminal.
    Restore {
        /// Snapshot name or ID.
        snapshot: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Delete a snapshot. The disks are unchanged. Asks for confirmation on a terminal.
    Delete {
        /// Snapshot name or ID.
        snapshot: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        expected: ExpectedVersion,
        #[command(flatten)]
        wait: Wait,
    },
}

/// Output row for a snapshot, with the API's field names.
#[derive(Debug, Serialize)]
struct SnapshotRow {
    id: String,
    project_id: String,
    name: String,
    description: String,
    instance_id: String,
    /// The instance's name. Only shown in tables.
    #[serde(skip)]
    instance: String,
    volume_ids: Vec<String>,
    state: &'static str,
    /// `UNSPECIFIED` unless the snapshot is ready and its instance fails over.
    protection: &'static str,
    error: String,
    version: u64,
    created_unix_ms: i64,
}

impl SnapshotRow {
    fn new(snapshot: Snapshot, instances: &Names) -> Self {
        Self {
            state: snapshot.state().as_str_name().trim_start_matches("SNAPSHOT_STATE_"),
            protection: snapshot.protection().as_str_name().trim_start_matches("PROTECTION_STATE_"),
            instance: instances.name_or_id(&snapshot.instance_id),
            id: snapshot.id,
            project_id: snapshot.project_id,
            name: snapshot.name,
            description: snapshot.description,
            instance_id: snapshot.instance_id,
            volume_ids: snapshot.volume_ids,
            error: snapshot.error,
            version: snapshot.version,
            created_unix_ms: snapshot.created_unix_ms,
        }
    }
}

impl ProjectRow for SnapshotRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for SnapshotRow {
    const COLUMNS: &'static [&'static str] = &["SNAPSHOT", "INSTANCE", "STATE", "CREATED (UTC)", "WHY"];

    fn cells(&self) -> Vec<String> {
        let why = if self.protection == "UNPROTECTED" { UNPROTECTED } else { &self.error };
        vec![
            name_or_id(&self.name, &self.id),
            self.instance.clone(),
            self.state.to_ascii_lowercase(),
            format_utc(self.created_unix_ms),
            why.to_owned(),
        ]
    }
}

/// Runs a snapshot subcommand.
pub(super) async fn run(command: SnapshotCommand, session: &Session) -> Result<()> {
    match command {
        SnapshotCommand::Create { instance, name, description, wait } => {
            let name = name.unwrap_or_else(|| timestamped_name(&instance));
            create(
                CreateSnapshotRequest { project: session.project(), instance, name, description },
                &wait,
                session,
            )
            .await
        }
        SnapshotCommand::List { instance } => {
            let names = instance::names(session).await?;
            let snapshots = list_snapshots(&instance, session).await?.into_iter();
            let rows: Vec<_> = snapshots.map(|snapshot| SnapshotRow::new(snapshot, &names)).collect();
            session.print_list(&rows).await
        }
        SnapshotCommand::Restore { snapshot, yes, wait } => restore(&snapshot, yes, &wait, session).await,
        SnapshotCommand::Delete { snapshot, yes, expected, wait } => {
            confirm(&format!("This deletes snapshot {snapshot}."), yes, NonInteractive::Done)?;
            // Use the ID, because another snapshot could take over the name in the meantime.
            let id = find(&snapshot, session).await?.id;
            let project = session.project();
            let request =
                DeleteSnapshotRequest { project, snapshot: id.clone(), expected_version: expected.version };
            let response = session.client.snapshots().delete_snapshot(session.request(request)).await;
            check_response(response, || format!("snapshot {snapshot} was not deleted"))?;
            if !wait.no_wait {
                wait_until_settled(&id, session).await?;
            }
            Ok(report(&format!("deleted {snapshot}"))?)
        }
    }
}

/// Returns the default snapshot name: the instance name and the current time.
fn timestamped_name(instance: &str) -> String {
    let now_unix_ms = OffsetDateTime::now_utc().unix_timestamp().saturating_mul(1_000);
    let timestamp = format_utc(now_unix_ms).replace(' ', "-").replace(':', "");
    format!("{}-{timestamp}", parse::slugify(instance))
}

async fn create(request: CreateSnapshotRequest, wait: &Wait, session: &Session) -> Result<()> {
    let error_context = format!("no snapshot of instance {} was created", request.instance);
    let response = session.client.snapshots().create_snapshot(session.request(request)).await;
    let mut snapshot = check_response(response, || error_context.clone())?;
    if !wait.no_wait {
        let settled = wait_until_settled(&snapshot.id, session).await?;
        snapshot = settled.with_context(|| error_context.clone())?;
        if snapshot.state() == SnapshotState::Failed {
            return Err(anyhow!("{}", snapshot.error)).context(error_context);
        }
        if snapshot.protection() == ProtectionState::Unprotected {
            remark(&format!("warning: the snapshot is {UNPROTECTED}"));
        }
    }
    let instance_names = instance::names(session).await?;
    Ok(session.output.row(&SnapshotRow::new(snapshot, &instance_names))?)
}

async fn restore(name_or_id: &str, yes: bool, wait: &Wait, session: &Session) -> Result<()> {
    let snapshot = find(name_or_id, session).await?;
    let instance = instance::names(session).await?.name_or_id(&snapshot.instance_id);
    let created_at = format_utc(snapshot.created_unix_ms);
    let warning = format!(
        "This reverts the disks of instance {instance} to {created_at} (UTC). Data written since then is lost."
    );
    let request = RestoreSnapshotRequest {
        project: session.project(),
        instance: snapshot.instance_id,
        snapshot: snapshot.id,
    };
    session.announce("Instances/RestoreSnapshot", &request).await;
    confirm(&warning, yes, NonInteractive::Done)?;
    let response = session.client.instances().restore_snapshot(session.request(request)).await;
    let error_context = || format!("instance {instance} was not restored to snapshot {name_or_id}");
    let result = operation::wait_until_done(check_response(response, error_context)?, wait, session).await;
    instance::print(result.with_context(error_context)?, session).await
}

async fn find(snapshot: &str, session: &Session) -> Result<Snapshot> {
    let request = GetSnapshotRequest { project: session.project(), snapshot: snapshot.to_owned() };
    let response = session.client.snapshots().get_snapshot(session.request(request)).await;
    check_response(response, || format!("snapshot {snapshot} cannot be shown"))
}

/// Waits until the node has finished creating or deleting a snapshot. Returns `None` if it was deleted.
async fn wait_until_settled(id: &str, session: &Session) -> Result<Option<Snapshot>> {
    let progress_message = || "waiting for the instance's node".to_owned();
    let result =
        timeout(WAIT_TIMEOUT, with_progress(poll_until_settled(id, session), progress_message)).await;
    result.unwrap_or_else(|_elapsed| {
        let seconds = WAIT_TIMEOUT.as_secs();
        Err(NotApplied(format!(
            "the instance's node has not finished after {seconds} s; see photon node list --service vm"
        ))
        .into())
    })
}

async fn poll_until_settled(id: &str, session: &Session) -> Result<Option<Snapshot>> {
    loop {
        let request = GetSnapshotRequest { project: session.project(), snapshot: id.to_owned() };
        let snapshot = match session.client.snapshots().get_snapshot(session.request(request)).await {
            Err(status) if status.code() == Code::NotFound => return Ok(None),
            response => check_response(response, || "the snapshot's status is unknown".to_owned())?,
        };
        if !matches!(snapshot.state(), SnapshotState::Creating | SnapshotState::Deleting) {
            return Ok(Some(snapshot));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Lists an instance's snapshots, or all snapshots if `instance` is empty.
async fn list_snapshots(instance: &str, session: &Session) -> Result<Vec<Snapshot>> {
    collect_pages(async |page_token| {
        let project = session.project();
        let instance = instance.to_owned();
        let request = ListSnapshotsRequest { project, instance, page_size: 0, page_token };
        let response = session.client.snapshots().list_snapshots(session.request(request)).await;
        let page = check_response(response, || "the snapshots cannot be listed".to_owned())?;
        Ok((page.snapshots, page.next_page_token))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_snapshot_row_shows_error() {
        let snapshot = Snapshot {
            name: "before".to_owned(),
            instance_id: "i".to_owned(),
            state: SnapshotState::Failed.into(),
            error: "the disk is full".to_owned(),
            ..Snapshot::default()
        };
        let instances = [("i".to_owned(), "web".to_owned())].into_iter().collect();
        let row = SnapshotRow::new(snapshot, &instances);
        assert_eq!(row.cells(), ["before", "web", "failed", "1970-01-01 00:00:00", "the disk is full"]);
        assert_eq!(serde_json::to_value(&row).unwrap()["state"], "FAILED");
    }

    #[test]
    fn default_name_contains_timestamp() {
        let name = timestamped_name("web");
        assert!(name.starts_with("web-20") && name.len() == "web-2026-12-23-190102".len(), "{name}");
    }
}
