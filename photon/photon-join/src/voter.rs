//! Renews a voter's credentials: certificates from the CA's key, and independently the roster from FlareDB.

use std::{sync::Arc, time::Duration};

use metadata_store::{Credentials, LazyStore, OpenError};
use photon_projects::{EditError, Machine, NAMESPACE, Newcomer, credentials};
use photon_runtime::{Condition, Context, StartError, errors::chain};
use tokio::time::sleep;

use crate::{
    config::{Config, JoinConfig},
    credentials::{CredentialError, CredentialStore, MACHINE_KEY, ROSTER},
    records::{Records, roster},
    server::{REMOVED, until_shutdown},
};

/// Between two looks at the records.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Why the roster is not known to be the newest.
#[derive(Debug, thiserror::Error)]
enum Stale {
    #[error(transparent)]
    Papers(#[from] CredentialError),
    #[error(transparent)]
    Records(#[from] EditError),
    #[error("{REMOVED}")]
    Removed,
}

/// Renews what is due.
pub(crate) fn renew(papers: &CredentialStore, lifetime: Duration) -> Result<(), CredentialError> {
    let renewed = papers.renew_own(lifetime)?;
    if !renewed.is_empty() {
        tracing::info!(certificates = renewed.join(", "), "renewed");
    }
    Ok(())
}

/// Starts both. The store is opened as an operator: services only read what is there.
pub(crate) fn start(
    config: Config,
    store: LazyStore,
    records: Records,
    context: &Context,
) -> Result<(), StartError> {
    let Config { metadata, join, .. } = config;
    let papers = CredentialStore::new(&join.credentials);
    let is_alone = join.name.is_empty();
    if !is_alone {
        let renewing =
            keep_certificates(papers.clone(), join.lifetime(), context.health.condition("certificates"));
        until_shutdown(context, "certificates", renewing);
    }

    let token = Some(papers.text("admin.token")?.trim().to_owned());
    let credentials = Credentials { token, ..credentials(context) };
    let (condition, shutdown) = (context.health.condition("roster"), context.tasks.shutdown());
    condition.not_ready("the metadata store is not open yet");
    context.tasks.spawn_critical("roster", async move {
        let away = |error: &OpenError| condition.not_ready(chain(error).to_string());
        let keeping = async {
            store.open(&metadata, NAMESPACE, &credentials, away).await?;
            if is_alone {
                condition.ok();
                return std::future::pending().await;
            }
            loop {
                match look(&join, &papers, &records).await {
                    Ok(()) => condition.ok(),
                    Err(error) => condition.not_ready(chain(&error).to_string()),
                }
                sleep(LOOK_EVERY).await;
            }
        };
        shutdown.run_until_cancelled(keeping).await.unwrap_or(Ok::<(), OpenError>(()))
    });
    Ok(())
}

async fn keep_certificates(papers: CredentialStore, lifetime: Duration, condition: Condition) {
    loop {
        match renew(&papers, lifetime) {
            Ok(()) => condition.ok(),
            Err(error) => condition.not_ready(chain(&error).to_string()),
        }
        // Ten times in the last third, and often enough for a clock that jumps.
        sleep((lifetime / 30).min(Duration::from_secs(60))).await;
    }
}

/// Has this machine's record name the keys that are here, and the roster those of all records.
async fn look(join: &JoinConfig, papers: &CredentialStore, records: &Records) -> Result<(), Stale> {
    let keys = papers.keys()?;
    let own = |machines: &Arc<[Machine]>| {
        machines.iter().find(|machine| machine.keys.get(MACHINE_KEY) == keys.get(MACHINE_KEY)).cloned()
    };
    let mut machines = records.machines().await?;
    // Where others are known, an empty database is a mistake; it must not cut them off.
    if machines.is_empty() && papers.roster()?.machines.len() <= 1 {
        let first = Newcomer { name: join.name.clone(), address: join.listen.ip(), keys: keys.clone() };
        records.editor.create_first_machine(&first).await?;
        machines = records.machines().await?;
    }
    let own = own(&machines).ok_or(Stale::Removed)?;
    if machines.len() == 1 && own.address != join.listen.ip() {
        records.editor.set_machine_address(own.number, join.listen.ip()).await?;
        machines = records.machines().await?;
    }
    if own.keys != keys {
        records.editor.set_machine_keys(own.number, &keys).await?;
        machines = records.machines().await?;
    }
    Ok(papers.write(ROSTER, roster(machines.iter()).text().as_bytes())?)
}
