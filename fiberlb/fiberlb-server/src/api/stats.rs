//! The API for traffic statistics of load balancers and listeners.

use fiberlb_proto::v1::{GetLoadBalancerStatsResponse, ListenerStats};
use uuid::Uuid;

use super::{Api, ResourceRef, wire};
use crate::{
    editor::{EditError, Stored},
    metadata::{
        keys::Kind,
        records::{BalancerRecord, ListenerRecord},
    },
    workers::TrafficTotals,
};

impl Api {
    pub(super) async fn stats(
        &self,
        resource: &ResourceRef,
    ) -> Result<GetLoadBalancerStatsResponse, EditError> {
        let ResourceRef { project, id } = resource;
        self.editor.object::<BalancerRecord>(Kind::Balancer, project, *id).await?;
        let mut listeners: Vec<Stored<ListenerRecord>> = self.editor.objects(Kind::Listener, project).await?;
        listeners.retain(|listener| listener.record.balancer == *id);
        let ids = listeners.iter().map(|listener| listener.id).collect();
        let traffic = self.nodes.traffic_totals(&ids).await?;
        let traffic_of = |id: Uuid| traffic.get(&id).copied().unwrap_or_default();
        let listeners =
            listeners.into_iter().map(|listener| listener_stats(traffic_of(listener.id), listener));
        Ok(GetLoadBalancerStatsResponse { listeners: listeners.collect() })
    }
}

fn listener_stats(traffic: TrafficTotals, listener: Stored<ListenerRecord>) -> ListenerStats {
    ListenerStats {
        listener: Some(wire::listener(listener)),
        active_connections: traffic.connections_open,
        total_connections: traffic.connections,
        total_requests: traffic.requests,
        bytes_in: traffic.received_bytes,
        bytes_out: traffic.sent_bytes,
        request_errors: traffic.failures,
    }
}
