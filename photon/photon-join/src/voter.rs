//! Maintains a voter's credentials. One task renews certificates with the CA key; another syncs the roster
//! from FlareDB.

use std::{sync::Arc, time::Duration};

use metadata_store::{Credentials, LazyStore, OpenError};
use photon_projects::{EditError, JoiningNode, Machine, NAMESPACE, credentials};
use photon_runtime::{Condition, Context, StartError, errors::chain};
use tokio::time::sleep;

use crate::{
    config::{Config, JoinConfig},
    credentials::{CredentialError, CredentialStore, NODE_KEY, ROSTER},
    records::{Records, build_roster},
    server::{NODE_REMOVED, spawn_until_shutdown},
};

const ROSTER_SYNC_INTERVAL: Duration = Duration::from_millis(500);

/// An error from syncing the roster.
#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    Credential(#[from] CredentialError),
    #[error(transparent)]
    Records(#[from] EditError),
    #[error("{NODE_REMOVED}")]
    Removed,
}

/// Renews the certificates that are due.
pub(crate) fn renew(credential_store: &CredentialStore, lifetime: Duration) -> Result<(), CredentialError> {
    let renewed = credential_store.renew_own(lifetime)?;
    if !renewed.is_empty() {
        tracing::info!(certificates = renewed.join(", "), "renewed certificates");
    }
    Ok(())
}

/// Starts the certificate and roster tasks. Opens the store with the operator's token, because services have
/// only read access to these records.
pub(crate) fn start(
    config: Config,
    store: LazyStore,
    records: Records,
    context: &Context,
) -> Result<(), StartError> {
    let Config { metadata, join, .. } = config;
    let credential_store = CredentialStore::new(&join.credentials);
    let is_standalone = join.name.is_empty();
    if !is_standalone {
        let renewal_loop = renew_periodically(
            credential_store.clone(),
            join.lifetime(),
            context.health.condition("certificates"),
        );
        spawn_until_shutdown(context, "certificates", renewal_loop);
    }

    let token = Some(credential_store.read_text("admin.token")?.trim().to_owned());
    let credentials = Credentials { token, ..credentials(context) };
    let condition = context.health.condition("roster");
    let shutdown = context.tasks.shutdown();
    condition.not_ready("the metadata store is not open yet");
    context.tasks.spawn_critical("roster", async move {
        let report_unavailable = |error: &OpenError| condition.not_ready(chain(error).to_string());
        let sync_loop = async {
            store.open(&metadata, NAMESPACE, &credentials, report_unavailable).await?;
            if is_standalone {
                condition.ok();
                return std::future::pending().await;
            }
            loop {
                match sync_roster(&join, &credential_store, &records).await {
                    Ok(()) => condition.ok(),
                    Err(error) => condition.not_ready(chain(&error).to_string()),
                }
                sleep(ROSTER_SYNC_INTERVAL).await;
            }
        };
        shutdown.run_until_cancelled(sync_loop).await.unwrap_or(Ok::<(), OpenError>(()))
    });
    Ok(())
}

async fn renew_periodically(credential_store: CredentialStore, lifetime: Duration, condition: Condition) {
    loop {
        match renew(&credential_store, lifetime) {
            Ok(()) => condition.ok(),
            Err(error) => condition.not_ready(chain(&error).to_string()),
        }
        // Check ten times in the last third of the lifetime, and at least once a minute in case the clock
        // jumps.
        sleep((lifetime / 30).min(Duration::from_secs(60))).await;
    }
}

/// Updates this node's record with its local keys, then rewrites the roster from all node records.
async fn sync_roster(
    join: &JoinConfig,
    credential_store: &CredentialStore,
    records: &Records,
) -> Result<(), SyncError> {
    let keys = credential_store.keys()?;
    let find_own_record = |nodes: &Arc<[Machine]>| {
        nodes.iter().find(|node| node.keys.get(NODE_KEY) == keys.get(NODE_KEY)).cloned()
    };
    let mut nodes = records.nodes().await?;
    // Bootstrap only if the roster lists no other nodes. Otherwise an empty database is a fault, and must not
    // cut them off.
    if nodes.is_empty() && credential_store.roster()?.machines.len() <= 1 {
        let first_node =
            JoiningNode { name: join.name.clone(), address: join.listen.ip(), keys: keys.clone() };
        records.editor.create_first_machine(&first_node).await?;
        nodes = records.nodes().await?;
    }
    let own_record = find_own_record(&nodes).ok_or(SyncError::Removed)?;
    if nodes.len() == 1 && own_record.address != join.listen.ip() {
        records.editor.set_machine_address(own_record.number, join.listen.ip()).await?;
        nodes = records.nodes().await?;
    }
    if own_record.keys != keys {
        records.editor.set_machine_keys(own_record.number, &keys).await?;
        nodes = records.nodes().await?;
    }
    let contents = build_roster(nodes.iter()).text();
    Ok(credential_store.write(ROSTER, contents.as_bytes())?)
}
