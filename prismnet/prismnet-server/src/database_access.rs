//! Copies the projects that have a FlareDB budget, and the voters' addresses, into the node access policy.
//!
//! Every process does this. Its cache only triggers an update, which reads the database, so a stale process
//! cannot undo another's change.

use std::{collections::BTreeSet, error::Error, time::Duration};

use metadata_store::{Credentials, MetadataConfig, MetadataStore as _, Version, open_shared, rewrite};
use photon_projects::{DatabaseBudget, Editor, NAMESPACE, Projects, layout::DATABASE_BUDGETS};
use photon_runtime::{Context, errors::chain};
use tokio::time::{Instant, sleep};

use crate::metadata::{
    ServiceStore,
    isolation::{AccessRecord, DatabaseAccess},
    keys,
};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Repairs the policy after a process of an earlier release has rewritten it.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

type BoxError = Box<dyn Error + Send + Sync>;

struct Updater {
    store: ServiceStore,
    config: MetadataConfig,
    credentials: Credentials,
}

pub(crate) fn start(store: &ServiceStore, config: &MetadataConfig, projects: &Projects, context: &Context) {
    let credentials = photon_projects::credentials(context);
    let updater = Updater { store: store.clone(), config: config.clone(), credentials };
    context.spawn_watcher("database access", Box::pin(updater.run(projects.clone())));
}

impl Updater {
    async fn run(self, projects: Projects) {
        let mut applied = None;
        let mut applied_at = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            let Some(project_ids) = projects.database_projects() else { continue };
            let has_budgets = !project_ids.is_empty();
            let inputs = Some((project_ids, projects.machines_version()));
            if inputs == applied && applied_at.elapsed() < RESYNC_INTERVAL {
                continue;
            }
            match self.update(has_budgets).await {
                Ok(true) => {
                    applied = inputs;
                    applied_at = Instant::now();
                }
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(error = %chain(&*error), "could not update guests' access to FlareDB")
                }
            }
        }
    }

    /// Returns false if the update must wait for the policy, which is stored with the first network.
    async fn update(&self, has_budgets: bool) -> Result<bool, BoxError> {
        let Some(stored) = self.store.get(keys::ACCESS, Version::ABSENT).await? else {
            return Ok(!has_budgets);
        };
        let mut policy: AccessRecord = stored.decode()?;
        if !has_budgets && policy.database.is_none() {
            return Ok(true);
        }
        let desired = self.read_desired().await?;
        if policy.database != desired {
            policy.database = desired;
            let value = rewrite(keys::ACCESS, &policy, &stored.value)?;
            self.store.compare_and_set(keys::ACCESS, stored.version, value).await?;
        }
        Ok(true)
    }

    async fn read_desired(&self) -> Result<Option<DatabaseAccess>, BoxError> {
        let shared = open_shared(&self.config, NAMESPACE, self.credentials.clone()).await?;
        let budgets = shared.stream_under(DATABASE_BUDGETS).try_collect().await?;
        let mut projects = BTreeSet::new();
        for record in budgets {
            if record.decode::<DatabaseBudget>()?.bytes_max > 0 {
                projects.extend(record.key.strip_prefix(DATABASE_BUDGETS).map(str::to_owned));
            }
        }
        if projects.is_empty() {
            return Ok(None);
        }
        let nodes = Editor::new(shared).machines().await?;
        let voters = nodes.iter().filter(|node| node.voter).map(|node| node.address).collect();
        Ok(Some(DatabaseAccess { projects, voters }))
    }
}
