//! The control component: the work that belongs to the whole cloud instead of one service or node.
//!
//! It runs on every voter and keeps its records in its own FlareDB namespace. It never affects the readiness of
//! the process, on which the node's certificates depend.

pub(crate) mod backups;
pub(crate) mod identity;
mod notifications;
pub(crate) mod problems;

use std::{sync::Arc, time::Duration};

use metadata_store::{Credentials, LazyStore, MetadataStore, Namespace};
use photon_projects::{Editor, credentials};
use photon_runtime::{Context, StartError, errors::chain};
use tokio::time::sleep;

use crate::{CONTROL_NAMESPACE, Config, CredentialStore, STANDALONE_NODE, secrets::Secrets};

const OPEN_RETRY_INTERVAL: Duration = Duration::from_secs(10);
const DATABASE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A voter's control component. Clones share it.
#[derive(Clone)]
pub(crate) struct Control {
    pub(crate) backups: backups::Backups,
    pub(crate) identity: identity::Identity,
    pub(crate) notifications: notifications::Notifications,
    pub(crate) problems: problems::Monitor,
    pub(crate) secrets: Arc<Secrets>,
    /// The control namespace.
    pub(crate) store: Arc<dyn MetadataStore>,
}

impl Control {
    /// Starts the background tasks, without waiting for the store.
    pub(crate) fn start(
        editor: Editor,
        secrets: Arc<Secrets>,
        config: &Config,
        context: &Context,
    ) -> Result<Self, StartError> {
        let store = open_store(CONTROL_NAMESPACE, editor.clone(), config, context)?;
        let identity = identity::Identity::start(editor, Arc::clone(&store), config, context)?;
        let state_dir = config.join.state_dir();
        let node = if config.join.name.is_empty() { STANDALONE_NODE } else { &config.join.name };
        let backups = backups::Backups::start(Arc::clone(&store), &config.join, &state_dir, node, context);
        let problems = problems::Monitor::start(Arc::clone(&store), backups.clone(), &config.join, context);
        let notifications = notifications::Notifications::start(
            Arc::clone(&store),
            &state_dir,
            node,
            problems.rounds(),
            context,
        );
        Ok(Self { backups, identity, notifications, problems, secrets, store })
    }
}

impl std::fmt::Debug for Control {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Control").finish_non_exhaustive()
    }
}

/// Opens or creates a namespace in the background. It uses the operator's token, so that no service
/// certificate needs access.
fn open_store(
    namespace: Namespace,
    editor: Editor,
    config: &Config,
    context: &Context,
) -> Result<Arc<dyn MetadataStore>, StartError> {
    let token = CredentialStore::new(&config.join.credentials).read_text("admin.token")?;
    let credentials = Credentials { token: Some(token.trim().to_owned()), ..credentials(context) };
    let mut metadata = config.metadata.clone();
    // An embedded store holds one namespace.
    metadata.data_dir = metadata.data_dir.map(|_| config.join.state_dir().join("metadata"));
    let layouts = [&photon_projects::layout::control::LAYOUT, &photon_projects::layout::token_uses::LAYOUT];
    let layout = layouts.into_iter().find(|layout| layout.namespace == namespace);
    let store = layout.map(LazyStore::declared).unwrap_or_default();
    let handle = Arc::new(store.clone());
    let open = async move {
        // The editor's store works only in the cloud's own database. A namespace in another would block its restore.
        while editor.machines_version().await.is_err() {
            sleep(DATABASE_POLL_INTERVAL).await;
        }
        while let Err(error) = store.open(&metadata, namespace, &credentials, |_| ()).await {
            tracing::warn!(error = %chain(&error), "cannot open the {} namespace", namespace.name);
            sleep(OPEN_RETRY_INTERVAL).await;
        }
    };
    let shutdown = context.tasks.shutdown();
    context.tasks.spawn("control store", async move {
        shutdown.run_until_cancelled(Box::pin(open)).await;
    });
    Ok(handle)
}
