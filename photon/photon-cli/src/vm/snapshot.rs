//! `photon vm snapshot`: what the disks of an instance were at some moment.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use clap::Subcommand;
use photon_runtime::{
    operator::{Alone, confirm, told},
    output::Row,
};
use plasmavmc_proto::v1::{
    CreateSnapshotRequest, DeleteSnapshotRequest, GetSnapshotRequest, ListSnapshotsRequest,
    RestoreSnapshotRequest, Snapshot, SnapshotState,
};
use serde::Serialize;
use time::OffsetDateTime;
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::{
    Session, Unserved, all, answer, called, instance,
    names::Names,
    operation::{self, Wait},
    parse::{self, Expected},
};
use crate::{dns::display::utc, outcome::report};

const LOOK_EVERY: Duration = Duration::from_millis(300);
/// What takes longer does not come about by waiting.
const AT_MOST: Duration = Duration::from_secs(600);

/// Subcommands for snapshots.
#[derive(Debug, Subcommand)]
pub(super) enum SnapshotVerb {
    /// Snapshot all disks of an instance without stopping it.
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
    /// Revert all disks of an instance to a snapshot. The instance is stopped during the restore. Asks for confirmation on a terminal.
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
        expected: Expected,
        #[command(flatten)]
        wait: Wait,
    },
}

/// A snapshot, as the API has it.
#[derive(Debug, Serialize)]
struct SnapshotRow {
    id: String,
    project_id: String,
    name: String,
    description: String,
    instance_id: String,
    /// What the instance is called, for people.
    #[serde(skip)]
    instance: String,
    volume_ids: Vec<String>,
    state: &'static str,
    error: String,
    version: u64,
    created_unix_ms: i64,
}

impl SnapshotRow {
    fn new(snapshot: Snapshot, instances: &Names) -> Self {
        Self {
            state: snapshot.state().as_str_name().trim_start_matches("SNAPSHOT_STATE_"),
            instance: instances.of(&snapshot.instance_id),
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

impl Row for SnapshotRow {
    const COLUMNS: &'static [&'static str] = &["SNAPSHOT", "INSTANCE", "STATE", "CREATED (UTC)", "WHY"];

    fn cells(&self) -> Vec<String> {
        vec![
            called(&self.name, &self.id),
            self.instance.clone(),
            self.state.to_ascii_lowercase(),
            utc(self.created_unix_ms),
            self.error.clone(),
        ]
    }
}

/// Carries out a verb on snapshots.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: SnapshotVerb, session: &Session) -> Result<()> {
    match verb {
        SnapshotVerb::Create { instance, name, description, wait } => {
            let name = name.unwrap_or_else(|| name_now(&instance));
            create(
                CreateSnapshotRequest { project: session.project(), instance, name, description },
                &wait,
                session,
            )
            .await
        }
        SnapshotVerb::List { instance } => {
            let names = instance::names(session).await?;
            let snapshots = all_of(&instance, session).await?.into_iter();
            let rows: Vec<_> = snapshots.map(|snapshot| SnapshotRow::new(snapshot, &names)).collect();
            Ok(session.output.rows(&rows)?)
        }
        SnapshotVerb::Restore { snapshot, yes, wait } => restore(&snapshot, yes, &wait, session).await,
        SnapshotVerb::Delete { snapshot, yes, expected, wait } => {
            confirm(&format!("This deletes snapshot {snapshot}."), yes, Alone::Done)?;
            // By its id: another one may get its name meanwhile.
            let (id, project) = (find(&snapshot, session).await?.id, session.project());
            let request =
                DeleteSnapshotRequest { project, snapshot: id.clone(), expected_version: expected.version };
            let deleted = session.client.snapshots().delete_snapshot(session.request(request)).await;
            answer(deleted, || format!("snapshot {snapshot} was not deleted"))?;
            if !wait.no_wait {
                until_settled(&id, session).await?;
            }
            Ok(report(&format!("deleted {snapshot}"))?)
        }
    }
}

/// A name that tells when that was.
fn name_now(instance: &str) -> String {
    let now_unix_ms = OffsetDateTime::now_utc().unix_timestamp().saturating_mul(1_000);
    format!("{}-{}", parse::stem(instance), utc(now_unix_ms).replace(' ', "-").replace(':', ""))
}

async fn create(request: CreateSnapshotRequest, wait: &Wait, session: &Session) -> Result<()> {
    let failed = format!("no snapshot of instance {} was created", request.instance);
    let created = session.client.snapshots().create_snapshot(session.request(request)).await;
    let mut snapshot = answer(created, || failed.clone())?;
    if !wait.no_wait {
        let settled = until_settled(&snapshot.id, session).await?;
        snapshot = settled.with_context(|| failed.clone())?;
        if snapshot.state() == SnapshotState::Failed {
            return Err(anyhow!("{}", snapshot.error)).context(failed);
        }
    }
    Ok(session.output.row(&SnapshotRow::new(snapshot, &instance::names(session).await?))?)
}

async fn restore(snapshot: &str, yes: bool, wait: &Wait, session: &Session) -> Result<()> {
    let found = find(snapshot, session).await?;
    let (instance, since) =
        (instance::names(session).await?.of(&found.instance_id), utc(found.created_unix_ms));
    let lost = format!(
        "This takes the disks of instance {instance} back to {since} (UTC). What was written since then is lost."
    );
    confirm(&lost, yes, Alone::Done)?;
    let request = RestoreSnapshotRequest {
        project: session.project(),
        instance: found.instance_id,
        snapshot: found.id,
    };
    let begun = session.client.instances().restore_snapshot(session.request(request)).await;
    let failed = || format!("instance {instance} was not restored to snapshot {snapshot}");
    let restored = operation::until_done(answer(begun, failed)?, wait, session).await;
    instance::print(restored.with_context(failed)?, session).await
}

async fn find(snapshot: &str, session: &Session) -> Result<Snapshot> {
    let request = GetSnapshotRequest { project: session.project(), snapshot: snapshot.to_owned() };
    let found = session.client.snapshots().get_snapshot(session.request(request)).await;
    answer(found, || format!("snapshot {snapshot} cannot be shown"))
}

/// Waits until a machine has taken a snapshot, or has taken it away: then there is none.
async fn until_settled(id: &str, session: &Session) -> Result<Option<Snapshot>> {
    let words = || "waiting for the instance's node".to_owned();
    let settled = timeout(AT_MOST, told(look(id, session), words)).await;
    settled.unwrap_or_else(|_elapsed| {
        let seconds = AT_MOST.as_secs();
        Err(Unserved(format!(
            "the instance's node has not done it after {seconds} s; see photon vm machine list"
        ))
        .into())
    })
}

async fn look(id: &str, session: &Session) -> Result<Option<Snapshot>> {
    loop {
        let request = GetSnapshotRequest { project: session.project(), snapshot: id.to_owned() };
        let found = match session.client.snapshots().get_snapshot(session.request(request)).await {
            Err(status) if status.code() == Code::NotFound => return Ok(None),
            found => answer(found, || "the snapshot's status is unknown".to_owned())?,
        };
        if !matches!(found.state(), SnapshotState::Creating | SnapshotState::Deleting) {
            return Ok(Some(found));
        }
        sleep(LOOK_EVERY).await;
    }
}

/// The snapshots of an instance; all, if none is named.
async fn all_of(instance: &str, session: &Session) -> Result<Vec<Snapshot>> {
    all(async |page_token| {
        let (project, instance) = (session.project(), instance.to_owned());
        let request = ListSnapshotsRequest { project, instance, page_size: 0, page_token };
        let listed = session.client.snapshots().list_snapshots(session.request(request)).await;
        let page = answer(listed, || "the snapshots cannot be listed".to_owned())?;
        Ok((page.snapshots, page.next_page_token))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_that_failed_says_why() {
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
    fn snapshot_without_a_name_is_called_after_its_moment() {
        let name = name_now("web");
        assert!(name.starts_with("web-20") && name.len() == "web-2026-12-23-190102".len(), "{name}");
    }
}
