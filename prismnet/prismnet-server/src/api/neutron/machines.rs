//! `/agents` and `/availability_zones`: the machines that carry packets. Each of them does all that Neutron has several agents for.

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
use crate::{api::Caller, status::MachineRecords};

/// An agent is called as its machine, which has no other id.
fn shown(machine: &Machine, living: &MachineRecords) -> Value {
    let reported = date(u64::try_from(machine.reported_unix_ms).unwrap_or_default());
    json!({
        "id": machine.name,
        "agent_type": "PrismNET",
        "binary": "prismnet",
        "host": machine.name,
        "topic": "N/A",
        "description": "",
        "availability_zone": ZONE,
        "admin_state_up": true,
        "alive": living.contains_key(&machine.name),
        "heartbeat_timestamp": reported,
        "configurations": {
            "tunneling_ip": machine.address,
            "devices": machine.ports,
            "failed_devices": machine.failed_ports,
        },
        "resources_synced": null,
    })
}

impl Neutron {
    /// For operators. To others, there are none.
    async fn agents(&self, visit: &RequestContext) -> Result<Vec<Value>, Fault> {
        if !visit.is_operator() {
            Caller::admit(&visit.request(()), Action::Read)?;
            return Ok(Vec::new());
        }
        let listed = self.api.list_machines(visit.request(ListMachinesRequest {})).await?;
        let living = self.api.machines.living().await?;
        Ok(listed.get_ref().machines.iter().map(|machine| shown(machine, &living)).collect())
    }
}

pub(super) async fn list(State(neutron): State<Neutron>, visit: RequestContext) -> Result<Answer, Fault> {
    let example = shown(&Machine::default(), &MachineRecords::new());
    filters::list("agents", neutron.agents(&visit).await?, &example, (&visit.url, &visit.query))
}

pub(super) async fn show(
    State(neutron): State<Neutron>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let found = neutron.agents(&visit).await?.into_iter().find(|agent| agent["id"] == id.as_str());
    let found = found.ok_or_else(|| Fault::missing("AgentNotFound", &format!("Agent {id}")))?;
    Ok(one("agent", found, &visit.query))
}

/// Forgets a machine that is gone for good.
pub(super) async fn delete(
    State(neutron): State<Neutron>,
    Path(name): Path<String>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    neutron.api.remove_machine(visit.request(RemoveMachineRequest { name })).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// All machines are in one zone, for networks as for routers.
pub(super) async fn zones(visit: RequestContext) -> Result<Answer, Fault> {
    Caller::admit(&visit.request(()), Action::Read)?;
    let zone = |resource: &str| json!({ "name": ZONE, "resource": resource, "state": "available" });
    let zones = ["network", "router"].map(zone).to_vec();
    filters::list("availability_zones", zones, &zone(""), (&visit.url, &visit.query))
}
