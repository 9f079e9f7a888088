//! Member discovery, so that a client configured with a single node keeps working after that node is removed.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use chainfire_proto::etcdserverpb::{MemberListRequest, cluster_client::ClusterClient};
use photon_dial::next_tick;
use tokio::{runtime::Handle, task::JoinSet};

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
                task.spawn_on(run_member_discovery(Arc::downgrade(&self.shared)), &runtime);
                task
            });
        }
        self
    }

    async fn refresh_members(&self) {
        let request = MemberListRequest { linearizable: false };
        let send = |channel, request| async move { ClusterClient::new(channel).member_list(request).await };
        // Ignore errors: the application's own calls report why the cluster is unavailable.
        let Ok(response) = self.call(CallOptions::READ, request, send).await else { return };
        let voters = response.members.iter().filter(|member| !member.is_learner);
        voters.flat_map(|member| &member.client_ur_ls).for_each(|url| self.shared.pool.learn(url));
    }
}

async fn run_member_discovery(shared: Weak<Shared>) {
    loop {
        next_tick(MEMBER_REFRESH_INTERVAL).await;
        let Some(shared) = shared.upgrade() else { return };
        Client { shared }.refresh_members().await;
    }
}
