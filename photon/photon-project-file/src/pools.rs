//! The pools that instances serve in, as FiberLB's nodes see them.

use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use tonic::Code;

use crate::{
    cloud::{Cloud, has_code},
    json::Json as _,
    wire::Service::FiberLb,
};

#[derive(Clone, Default)]
pub(crate) struct Pool {
    pub(crate) id: String,
    pub(crate) name: String,
    /// The name of its load balancer.
    pub(crate) balancer: String,
    /// How many checks in a row a member must pass.
    pub(crate) rise: u64,
    /// Those that get requests, or would without a failure or a deployment.
    pub(crate) members: Vec<Member>,
}

#[derive(Clone, Default)]
pub(crate) struct Member {
    /// The API's resource.
    pub(crate) row: Value,
    pub(crate) is_healthy: bool,
    /// A node has yet to check it, and may give it requests meanwhile.
    pub(crate) is_pending: bool,
}

impl Member {
    pub(crate) fn id(&self) -> &str {
        self.row["id"].text()
    }

    /// Returns the file whose deployment has drained it, or an empty name.
    pub(crate) fn drained_by(&self) -> &str {
        self.row["drained_by"].text()
    }

    /// Whether clients may depend on it.
    pub(crate) fn is_serving(&self) -> bool {
        (self.is_healthy || self.is_pending) && self.drained_by().is_empty()
    }

    /// Whether its requests go to the instance with this row.
    pub(crate) fn leads_to(&self, instance: &Value) -> bool {
        let is = |key: &str, value: &Value| self.row[key] == *value && !value.text().is_empty();
        let is_by_address = self.row["port_id"].text().is_empty() && !self.row["subnet_id"].text().is_empty();
        let has_interface = |nic: &Value| {
            is("port_id", &nic["port_id"])
                || (is_by_address && nic["addresses"].items().contains(&self.row["address"]))
        };
        is("instance_id", &instance["id"]) || instance["interfaces"].items().iter().any(has_interface)
    }
}

impl Pool {
    pub(crate) fn members_of<'a>(&'a self, instance: &'a Value) -> impl Iterator<Item = &'a Member> {
        self.members.iter().filter(|member| member.leads_to(instance))
    }
}

/// Returns the pools of a load balancer, or none if it does not exist.
pub(crate) async fn read(cloud: &Cloud, balancer: &str) -> Result<Vec<Pool>> {
    let status =
        match cloud.call(FiberLb, "GetLoadBalancerStatus", json!({ "load_balancer": balancer })).await {
            Err(error) if has_code(&error, Code::NotFound) => return Ok(Vec::new()),
            result => result.context("FiberLB did not report the health of the members")?,
        };
    let name = |row: &Value| row[if row["name"] == "" { "id" } else { "name" }].text().to_owned();
    let pools = status["pools"].items().iter().map(|pool| Pool {
        id: pool["pool"]["id"].text().to_owned(),
        name: name(&pool["pool"]),
        balancer: name(&status["load_balancer"]),
        rise: pool["pool"]["health_monitor"]["max_retries"].number().max(1),
        members: pool["members"].items().iter().filter_map(member).collect(),
    });
    Ok(pools.collect())
}

/// Runs a pool's health check now, and returns why it fails.
pub(crate) async fn check(cloud: &Cloud, pool: &Pool, member: &Member) -> Result<Option<String>> {
    match cloud.call(FiberLb, "CheckMember", json!({ "pool": pool.id, "member": member.id() })).await {
        Err(error) if has_code(&error, Code::Unimplemented) => Ok(None),
        // A member gets another ID when it follows its instance to a new port.
        Err(error) if has_code(&error, Code::NotFound) => Ok(Some("the member is moving".to_owned())),
        result => {
            result.map(|check| (check["has_passed"] != true).then(|| check["reason"].text().to_owned()))
        }
    }
}

fn member(status: &Value) -> Option<Member> {
    let row = status["member"].clone();
    let is_healthy = match status["health"].text() {
        "unused" if row["drained_by"] == "" => return None,
        // Release 0.4 has only the findings.
        "" if row["admin_state_up"] == false || row["weight"] == 0 => return None,
        "" => status["findings"].items().iter().any(|finding| finding["gets_traffic"] == true),
        health => health == "healthy",
    };
    Some(Member { row, is_healthy, is_pending: status["health"] == "pending" })
}
