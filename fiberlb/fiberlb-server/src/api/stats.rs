//! The API for traffic statistics of load balancers and listeners.

use fiberlb_proto::v1::{GetLoadBalancerStatsResponse, ListenerStats};
use uuid::Uuid;

use super::{Api, Place, wire};
use crate::{
    editor::{EditError, Stored},
    metadata::{
        keys::Kind,
        records::{BalancerRecord, ListenerRecord},
    },
    workers::Sums,
};

impl Api {
    pub(super) async fn stats(&self, place: &Place) -> Result<GetLoadBalancerStatsResponse, EditError> {
        let Place { project, id } = place;
        self.editor.object::<BalancerRecord>(Kind::Balancer, project, *id).await?;
        let mut listeners: Vec<Stored<ListenerRecord>> = self.editor.objects(Kind::Listener, project).await?;
        listeners.retain(|listener| listener.record.balancer == *id);
        let ids = listeners.iter().map(|listener| listener.id).collect();
        let passed = self.machines.sums(&ids).await?;
        let passed = |id: Uuid| passed.get(&id).copied().unwrap_or_default();
        let listeners = listeners.into_iter().map(|listener| stats(passed(listener.id), listener));
        Ok(GetLoadBalancerStatsResponse { listeners: listeners.collect() })
    }
}

fn stats(passed: Sums, listener: Stored<ListenerRecord>) -> ListenerStats {
    ListenerStats {
        listener: Some(wire::listener(listener)),
        active_connections: passed.connections_open,
        total_connections: passed.connections,
        total_requests: passed.requests,
        bytes_in: passed.received_bytes,
        bytes_out: passed.sent_bytes,
        request_errors: passed.failures,
    }
}
