//! Starts an application's services, and checks them and the sites that lead to it.

use std::time::Duration;

use anyhow::Result;
use photon_runtime::output::remark;
use serde_json::{Value, json};

use super::guest::{Guest, printable_lines};
use crate::{
    cloud::Cloud,
    json::Json as _,
    pools::{self, Pool},
    wait::Wait,
    wire::Service::FiberLb,
};

/// How long FiberLB may take to use a member that passes its check.
const SITE_TIME_MIN: Duration = Duration::from_secs(30);

/// Returns why the application does not work, after showing its logs. The guest remembers a version's first outcome.
pub(super) async fn verify(
    guest: &Guest,
    instance: &Value,
    timeout: Duration,
    cloud: &Cloud,
) -> Result<Option<String>> {
    let mut wait = Wait::new(timeout);
    let failure = guest.job("check", &json!({ "timeout_s": timeout.as_secs() })).await?;
    let mut failure = Some(printable_lines(failure.text())).filter(|failure| !failure.is_empty());
    if failure.is_none() && !timeout.is_zero() && cloud.has(FiberLb) {
        wait.allow_at_least(SITE_TIME_MIN);
        failure = await_sites(instance, wait, cloud).await?;
    }
    let logs = guest.job("conclude", &json!({ "has_passed": failure.is_none() })).await?;
    if failure.is_some() {
        remark(&format!("The logs of {} end with:", guest.name));
        printable_lines(logs.text()).lines().for_each(|line| remark(&format!("  {line}")));
    }
    Ok(failure)
}

async fn await_sites(instance: &Value, mut wait: Wait, cloud: &Cloud) -> Result<Option<String>> {
    for balancer in cloud.list(FiberLb, "ListLoadBalancers", json!({})).await? {
        let mut passes = 0;
        loop {
            let mut pools = pools::read(cloud, balancer["id"].text()).await?;
            pools.retain(|pool| pool.members_of(instance).next().is_some());
            if passes >= pools.iter().map(|pool| pool.rise).max().unwrap_or_default() {
                break;
            }
            passes += 1;
            if let Some(reason) = first_failure(&pools, instance, cloud).await? {
                passes = 0;
                if !wait.continues(reason).await {
                    return Ok(Some(wait.reason));
                }
            }
        }
    }
    Ok(None)
}

async fn first_failure(pools: &[Pool], instance: &Value, cloud: &Cloud) -> Result<Option<String>> {
    for pool in pools {
        for member in pool.members_of(instance) {
            if let Some(reason) = pools::check(cloud, pool, member).await? {
                return Ok(Some(format!("the health check of pool {} fails: {reason}", pool.name)));
            }
            if !member.is_healthy && member.drained_by().is_empty() {
                return Ok(Some(format!("pool {} does not use the application yet", pool.name)));
            }
        }
    }
    Ok(None)
}
