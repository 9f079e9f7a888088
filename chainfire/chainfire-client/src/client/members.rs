//! Member discovery, so that a client configured with a single node keeps working after that node is removed.
//!
//! ChainFire lists its voters in the response to a lease renewal, so a client that holds a lease need not poll.

use std::{
    sync::{Arc, PoisonError, Weak},
    time::Duration,
};

use chainfire_proto::{
    VOTERS_METADATA,
    etcdserverpb::{MemberListRequest, cluster_client::ClusterClient},
};
use photon_dial::next_tick;
use tokio::{runtime::Handle, task::JoinSet, time::Instant};
use tonic::metadata::{MetadataMap, MetadataValue};

use super::{CallOptions, Client, Shared};

const MEMBER_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

impl Client {
    /// Enables member discovery: the client also uses members that join later, at their advertised URLs. Has
    /// no effect outside a tokio runtime.
    #[must_use]
    pub fn following_members(self) -> Self {
        if let Ok(runtime) = Handle::try_current() {
            self.shared.member_discovery.get_or_init(|| {
                let mut task = JoinSet::new();
                let discovery = run_member_discovery(Arc::downgrade(&self.shared), self.request_timeout);
                task.spawn_on(discovery, &runtime);
                task
            });
        }
        self
    }

    /// Asks for the voters in the metadata of a lease renewal, if this client follows the members.
    pub(crate) fn request_voters(&self, request: &mut MetadataMap) {
        if self.shared.member_discovery.get().is_some() {
            request.insert(VOTERS_METADATA, MetadataValue::from_static("true"));
        }
    }

    /// Learns the voters from the response to [`Client::request_voters`]. Older nodes and etcd list none.
    pub(crate) fn learn_voters(&self, response: &MetadataMap) {
        let Some(urls) = response.get(VOTERS_METADATA).and_then(|urls| urls.to_str().ok()) else { return };
        urls.split_whitespace().for_each(|url| self.shared.pool.learn(url));
        *self.shared.voters_listed_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    async fn refresh_members(&self) {
        let listed_at = *self.shared.voters_listed_at.lock().unwrap_or_else(PoisonError::into_inner);
        if listed_at.is_some_and(|listed_at| listed_at.elapsed() < MEMBER_REFRESH_INTERVAL) {
            return;
        }
        let request = MemberListRequest { linearizable: false };
        let send = |channel, request| async move { ClusterClient::new(channel).member_list(request).await };
        // Ignore errors: the application's own calls report why the cluster is unavailable.
        let Ok(response) = self.call(CallOptions::READ, request, send).await else { return };
        let voters = response.members.iter().filter(|member| !member.is_learner);
        voters.flat_map(|member| &member.client_ur_ls).for_each(|url| self.shared.pool.learn(url));
    }
}

async fn run_member_discovery(shared: Weak<Shared>, request_timeout: Duration) {
    loop {
        next_tick(MEMBER_REFRESH_INTERVAL).await;
        let Some(shared) = shared.upgrade() else { return };
        Client { shared, request_timeout }.refresh_members().await;
    }
}
