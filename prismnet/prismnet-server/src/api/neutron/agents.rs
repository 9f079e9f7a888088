//! `/agents` and `/availability_zones`. Each node appears as a single agent.

use axum::{
    extract::{Path, State},
    http::StatusCode,
};
use photon_projects::{
    keystone::date,
    openstack::{Answer, one},
};
use photon_runtime::Action;
use prismnet_proto::v1::{
    ListMachinesRequest, Machine, RemoveMachineRequest, machines_server::Machines as _,
};
use serde_json::{Value, json};

use super::{Neutron, fault::Fault, filters, request::RequestContext, views::ZONE};
use crate::{api::Caller, status::NodeStatuses};

/// Renders a node as an agent. The node's name serves as the agent's ID.
fn render_agent(node: &Machine, live_nodes: &NodeStatuses) -> Value {
    let heartbeat = date(u64::try_from(node.reported_unix_ms).unwrap_or_default());
    json!({
        "id": node.name,
        "agent_type": "PrismNET",
        "binary": "prismnet",
        "host": node.name,
        "topic": "N/A",
        "description": "",
        "availability_zone": ZONE,
        "admin_state_up": true,
        "alive": live_nodes.contains_key(&node.name),
        "heartbeat_timestamp": heartbeat,
        "configurations": {
            "tunneling_ip": node.address,
            "devices": node.ports,
            "failed_devices": node.failed_ports,
        },
        "resources_synced": null,
    })
}

impl Neutron {
    /// Lists the agents. Callers other than operators get an empty list.
    async fn agents(&self, context: &RequestContext) -> Result<Vec<Value>, Fault> {
        if !context.is_operator() {
            Caller::admit(&context.request(()), Action::Read)?;
            return Ok(Vec::new());
        }
        let response = self.api.list_machines(context.request(ListMachinesRequest {})).await?;
        let live_nodes = self.api.nodes.living().await?;
        Ok(response.get_ref().machines.iter().map(|node| render_agent(node, &live_nodes)).collect())
    }
}

pub(super) async fn list(State(neutron): State<Neutron>, context: RequestContext) -> Result<Answer, Fault> {
    let example = render_agent(&Machine::default(), &NodeStatuses::new());
    filters::list("agents", neutron.agents(&context).await?, &example, (&context.url, &context.query))
}

pub(super) async fn show(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let agent = neutron.agents(&context).await?.into_iter().find(|agent| agent["id"] == id.as_str());
    let agent = agent.ok_or_else(|| Fault::not_found("AgentNotFound", &format!("Agent {id}")))?;
    Ok(one("agent", agent, &context.query))
}

/// Removes a decommissioned node.
pub(super) async fn delete(
    State(neutron): State<Neutron>,
    Path(name): Path<String>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    neutron.api.remove_machine(context.request(RemoveMachineRequest { name })).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Lists the only availability zone, once for networks and once for routers.
pub(super) async fn zones(context: RequestContext) -> Result<Answer, Fault> {
    Caller::admit(&context.request(()), Action::Read)?;
    let zone = |resource: &str| json!({ "name": ZONE, "resource": resource, "state": "available" });
    let zones = ["network", "router"].map(zone).to_vec();
    filters::list("availability_zones", zones, &zone(""), (&context.url, &context.query))
}
