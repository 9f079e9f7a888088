//! `/stats` of load balancers and listeners: traffic counters, summed over all nodes.

use std::collections::BTreeSet;

use axum::{
    extract::{Path, State},
    http::StatusCode,
};
use photon_runtime::Action;
use serde_json::json;
use uuid::Uuid;

use super::{
    Octavia,
    fault::Fault,
    request::{Answer, RequestContext},
};
use crate::{
    metadata::{keys::Kind, records::ListenerRecord},
    workers::TrafficTotals,
};

pub(super) async fn balancer(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let resource = octavia.find(&context, &context.caller(Action::Read)?, Kind::Balancer, &id).await?;
    let lookup = octavia.look_up_balancer(&resource.project, resource.id).await?;
    let listeners = lookup.status().tree.listeners.iter().map(|listener| listener.id).collect();
    octavia.stats_response(&listeners).await
}

pub(super) async fn listener(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let resource = octavia.find(&context, &context.caller(Action::Read)?, Kind::Listener, &id).await?;
    octavia.api.editor.object::<ListenerRecord>(Kind::Listener, &resource.project, resource.id).await?;
    octavia.stats_response(&[resource.id].into()).await
}

impl Octavia {
    /// Builds a response with the total traffic of `listeners`.
    async fn stats_response(&self, listeners: &BTreeSet<Uuid>) -> Result<Answer, Fault> {
        let traffic = self.api.nodes.traffic_totals(listeners).await?;
        let sum = traffic.into_values().fold(TrafficTotals::default(), TrafficTotals::plus);
        let stats = json!({
            "active_connections": sum.connections_open,
            "total_connections": sum.connections,
            "bytes_in": sum.received_bytes,
            "bytes_out": sum.sent_bytes,
            "request_errors": sum.failures,
        });
        Ok(Answer(StatusCode::OK, json!({ "stats": stats })))
    }
}
