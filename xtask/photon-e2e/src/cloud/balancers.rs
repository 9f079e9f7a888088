//! Configuration, endpoints and member metrics of a cloud's FiberLB processes.

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};
use fiberlb_proto::v1::members_client::MembersClient;
use photon_runtime::client::BearerToken;
use photon_up::layout::Balancer;
use tokio::time::timeout;
use tonic::transport::Channel;

use super::{
    Cloud, PROBE_TIMEOUT,
    callers::{Authorized, CALL_TIMEOUT},
    probe,
};

impl Cloud {
    /// The Octavia endpoint of the first FiberLB process.
    pub(crate) fn octavia_endpoint(&self) -> String {
        let balancer = self.layout.balancers.first();
        format!("http://127.0.0.1:{}", balancer.map_or(0, |balancer| balancer.octavia_port))
    }

    /// The configuration file of one of FiberLB's processes.
    pub(crate) fn balancer_config(&self, process: usize) -> PathBuf {
        let name = self.layout.balancers.get(process).map(Balancer::name).unwrap_or_default();
        self.layout.config(&name)
    }

    /// Removes the `[node]` section, so that a FiberLB process serves only the API after its next start.
    pub(crate) fn make_balancer_api_only(&self, process: usize) -> Result<()> {
        let config = self.balancer_config(process);
        let text = fs::read_to_string(&config)?;
        let (before, node) =
            text.split_once("[node]\n").context("the configuration has no section [node]")?;
        let (_, after) = node.split_once("\n[").context("nothing comes after [node]")?;
        Ok(fs::write(config, format!("{before}[{after}"))?)
    }

    /// Returns a channel to the first FiberLB process's control API, and the operator's token.
    pub(crate) fn balancer_api(&self) -> Result<(Channel, BearerToken)> {
        let balancer = self.layout.balancers.first().context("FiberLB is not a part of this cloud")?;
        self.channel(&format!("https://127.0.0.1:{}", balancer.port), CALL_TIMEOUT)
    }

    /// Returns an operator client for pool members on the first FiberLB process.
    pub(crate) fn members(&self) -> Result<MembersClient<Authorized>> {
        let (channel, token) = self.balancer_api()?;
        Ok(MembersClient::with_interceptor(channel, token))
    }

    /// Returns the number of members in a state such as `down`, according to a process's metrics.
    pub(crate) async fn members_in_state(&self, index: usize, state: &str) -> Result<u64> {
        let (planned, _running) = self.processes.get(index).context("there is no such process")?;
        let response = timeout(PROBE_TIMEOUT, probe(planned.admin_port, "/metrics")).await;
        let metrics = response.context("the metrics request timed out")??;
        Ok(members_in_state(&metrics, state))
    }
}

fn members_in_state(metrics: &str, state: &str) -> u64 {
    let label = format!("state=\"{state}\"}} ");
    let lines = metrics.lines().filter(|line| line.starts_with("fiberlb_members{"));
    lines.filter_map(|line| line.split_once(&label)?.1.trim().parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_of_all_pools_are_counted() {
        let metrics = "# TYPE fiberlb_members gauge\n\
                       fiberlb_members{pool=\"a\",state=\"up\"} 2\n\
                       fiberlb_members{pool=\"a\",state=\"down\"} 1\n\
                       fiberlb_members{pool=\"b\",state=\"up\"} 3\n";
        assert_eq!(["up", "down", "ejected"].map(|state| members_in_state(metrics, state)), [5, 1, 0]);
    }
}
