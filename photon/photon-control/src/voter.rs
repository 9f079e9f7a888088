//! Maintains a voter's credentials. One task renews certificates with the CA key; another syncs the roster
//! from FlareDB.

use std::{
    fs,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::FutureExt as _;
use metadata_store::{Credentials, LazyStore, OpenError, StoreGuard};
use photon_cluster::secrets::SecretError;
use photon_projects::{EditError, JoiningNode, Machine, NAMESPACE, credentials};
use photon_records::unix_ms;
use photon_runtime::{Condition, Context, StartError, errors::chain, next_tick};

use crate::{
    config::JoinConfig,
    credentials::{CA_RENEWED_FILE, CredentialError, CredentialStore, NODE_KEY, ROSTER},
    promotion::obtain_votes,
    records::Records,
    removals,
    server::{NODE_REMOVED, spawn_until_shutdown},
};

const ROSTER_SYNC_INTERVAL: Duration = Duration::from_millis(500);
/// While nothing changes, the only voter reads the node records this often. Its watch is served locally.
const SOLE_VOTER_SYNC_INTERVAL: Duration = Duration::from_secs(5);
/// How often the only voter checks its cache and its credentials for changes.
const SOLE_VOTER_POLL_INTERVAL: Duration = Duration::from_secs(1);
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(1);
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// An error from syncing the roster.
#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    Credential(#[from] CredentialError),
    #[error(transparent)]
    Records(#[from] EditError),
    #[error(transparent)]
    Peers(#[from] SecretError),
    #[error("{NODE_REMOVED}")]
    Removed,
}

/// Renews the certificates that are due.
pub(crate) fn renew(credential_store: &CredentialStore, lifetime: Duration) -> Result<(), CredentialError> {
    credential_store.renew_own(lifetime).map(|renewed| log_renewal(&renewed))
}

fn log_renewal(renewed: &[String]) {
    if !renewed.is_empty() {
        tracing::info!(certificates = renewed.join(", "), "renewed certificates");
    }
}

/// Starts the certificate and roster tasks. Opens the store with the operator's token, because services have
/// only read access to these records.
pub(crate) fn start(
    join: JoinConfig,
    guard: StoreGuard,
    store: LazyStore,
    records: Records,
    context: &Context,
) -> Result<(), StartError> {
    let credential_store = CredentialStore::new(&join.credentials);
    let is_standalone = join.name.is_empty();
    let lifetime = (!is_standalone).then(|| join.lifetime());
    let condition = context.health.condition("certificates");
    let notice = context.health.notice("ca-renewed");
    let renewal_loop = renew_periodically(credential_store.clone(), lifetime, condition, notice);
    spawn_until_shutdown(context, "certificates", renewal_loop);
    if !is_standalone {
        let removal_loop = removals::watch(credential_store.clone(), context.health.condition("membership"));
        spawn_until_shutdown(context, "removals", removal_loop);
        let votes = Box::pin(obtain_votes(credential_store.clone(), join.listen.ip()));
        context.tasks.spawn("votes", context.tasks.shutdown().run_until_cancelled_owned(votes).map(drop));
    }

    let token = Some(credential_store.read_text("admin.token")?.trim().to_owned());
    let credentials = Credentials { token, ..credentials(context) };
    let condition = context.health.condition("roster");
    let shutdown = context.tasks.shutdown();
    condition.not_ready("the metadata store is not open yet");
    context.tasks.spawn_critical("roster", async move {
        let report_unavailable = |error: &OpenError| condition.not_ready(chain(error).to_string());
        let sync_loop = async {
            let open = |config, credentials| async move {
                metadata_store::open(&config, NAMESPACE, credentials).await
            };
            store.attach(guard.open(open, &credentials, report_unavailable).await?);
            if is_standalone {
                condition.ok();
                return std::future::pending().await;
            }
            sync_periodically(&join, &credential_store, &records, &condition).await;
            Ok(())
        };
        shutdown.run_until_cancelled(sync_loop).await.unwrap_or(Ok::<(), OpenError>(()))
    });
    Ok(())
}

/// A cloud without an address has no `lifetime`.
async fn renew_periodically(
    credential_store: CredentialStore,
    lifetime: Option<Duration>,
    condition: Condition,
    notice: Condition,
) {
    // Check ten times in the last third of the lifetime.
    let interval = lifetime.map_or(Duration::MAX, |lifetime| lifetime / 30).min(RENEWAL_INTERVAL_MAX);
    loop {
        let checked_at = SystemTime::now();
        let result = match lifetime {
            Some(lifetime) => renew(&credential_store, lifetime),
            None => credential_store.renew_standalone().map(|renewed| log_renewal(&renewed)),
        };
        match result {
            Ok(()) => condition.ok(),
            Err(error) => condition.not_ready(chain(&error).to_string()),
        }
        announce_renewed_authority(&credential_store, &notice);
        // The wait uses the wall clock, so that a step in either direction ends it.
        next_tick(CLOCK_POLL_INTERVAL).await;
        while checked_at.elapsed().is_ok_and(|elapsed| elapsed < interval) {
            next_tick(CLOCK_POLL_INTERVAL).await;
        }
    }
}

fn announce_renewed_authority(credential_store: &CredentialStore, notice: &Condition) {
    let Some(left_s) = credential_store.outdated_authority_lifetime_s(unix_ms() / 1_000) else {
        return notice.ok();
    };
    let days = left_s / (24 * 3_600);
    notice.warn(
        format!("the CA certificate was renewed, and clients' copies of the old one expire in {days} days"),
        format!(
            "give clients the output of `photon secret ca`; then delete pki/{CA_RENEWED_FILE} on the voters"
        ),
    );
}

/// Keeps the roster in sync, and never returns.
async fn sync_periodically(
    join: &JoinConfig,
    credential_store: &CredentialStore,
    records: &Records,
    condition: &Condition,
) {
    // Credential files are replaced by renaming, which modifies their directory.
    let dir_modified = || fs::metadata(&join.credentials).and_then(|dir| dir.modified()).ok();
    let mut previous_modified = None;
    loop {
        let modified = dir_modified();
        let result = sync_roster(join, credential_store, records).await;
        match &result {
            Ok(_) => condition.ok(),
            Err(error) => condition.not_ready(chain(error).to_string()),
        }
        // File times are coarse, so one proves nothing until it has lasted for a round.
        let is_settled = modified.is_some() && modified == previous_modified;
        previous_modified = modified;
        let synced =
            result.ok().filter(|nodes| is_settled && nodes.iter().filter(|node| node.voter).count() == 1);
        let is_unchanged = |synced: &Arc<[Machine]>| {
            let recent = records.recent_nodes(SOLE_VOTER_SYNC_INTERVAL);
            recent.is_some_and(|recent| Arc::ptr_eq(&recent, synced)) && dir_modified() == modified
        };
        next_tick(ROSTER_SYNC_INTERVAL).await;
        while synced.as_ref().is_some_and(is_unchanged) {
            next_tick(SOLE_VOTER_POLL_INTERVAL).await;
        }
    }
}

/// Updates this node's record with its local keys and all records with new addresses, then rewrites the roster from all node records, which it
/// returns.
async fn sync_roster(
    join: &JoinConfig,
    credential_store: &CredentialStore,
    records: &Records,
) -> Result<Arc<[Machine]>, SyncError> {
    let keys = credential_store.keys()?;
    let find_own_record = |nodes: &Arc<[Machine]>| {
        nodes.iter().find(|node| node.keys.get(NODE_KEY) == keys.get(NODE_KEY)).cloned()
    };
    let stored_peers = credential_store.peers();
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
    for (number, address) in credential_store.outdated_addresses(&nodes) {
        records.editor.set_machine_address(number, address).await?;
        tracing::info!(number, %address, "recorded a node's new address");
        nodes = records.nodes().await?;
    }
    if own_record.keys != keys {
        records.editor.set_machine_keys(own_record.number, &keys).await?;
        nodes = records.nodes().await?;
    }
    credential_store.write(ROSTER, records.roster_file(&nodes).text.as_bytes())?;
    let peers = records.peers();
    if peers != stored_peers {
        credential_store.update_peers(&peers, Some(&stored_peers))?;
    }
    Ok(nodes)
}
