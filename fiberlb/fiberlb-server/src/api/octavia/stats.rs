//! `/stats` of load balancers and listeners: what has passed there, on all machines together.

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
    workers::Sums,
};

pub(super) async fn balancer(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let place = octavia.find(&visit, &visit.caller(Action::Read)?, Kind::Balancer, &id).await?;
    let site = octavia.site(&place.project, place.id).await?;
    let listeners = site.standing().tree.listeners.iter().map(|listener| listener.id).collect();
    octavia.passed(&listeners).await
}

pub(super) async fn listener(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let place = octavia.find(&visit, &visit.caller(Action::Read)?, Kind::Listener, &id).await?;
    octavia.api.editor.object::<ListenerRecord>(Kind::Listener, &place.project, place.id).await?;
    octavia.passed(&[place.id].into()).await
}

impl Octavia {
    /// What has passed at all of these listeners.
    async fn passed(&self, listeners: &BTreeSet<Uuid>) -> Result<Answer, Fault> {
        let passed = self.api.machines.sums(listeners).await?;
        let sum = passed.into_values().fold(Sums::default(), Sums::plus);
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
