//! Configuration, endpoints and packet metrics of a cloud's PrismNET processes.

use std::{collections::BTreeMap, path::PathBuf};

use anyhow::{Context as _, Result};
use photon_runtime::client::BearerToken;
use photon_up::layout::Net;
use tokio::time::timeout;
use tonic::transport::Channel;

use super::{Cloud, PROBE_TIMEOUT, callers::CALL_TIMEOUT, probe};

impl Cloud {
    /// The Neutron endpoint of the first PrismNET process.
    pub(crate) fn neutron_endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.layout.nets.first().map_or(0, |net| net.neutron_port))
    }

    /// The configuration file of one of PrismNET's processes.
    pub(crate) fn net_config(&self, process: usize) -> PathBuf {
        self.layout.config(&self.layout.nets.get(process).map(Net::name).unwrap_or_default())
    }

    /// A PrismNET process's gRPC, Neutron and admin ports.
    pub(crate) fn net_ports(&self, process: usize) -> [u16; 3] {
        let ports = |net: &Net| [net.port, net.neutron_port, net.admin_port];
        self.layout.nets.get(process).map_or([0; 3], ports)
    }

    /// Returns a channel to a PrismNET process's control API, and the operator's token.
    pub(crate) fn net_api(&self, process: usize) -> Result<(Channel, BearerToken)> {
        let net = self.layout.nets.get(process).context("the cloud has no such process of PrismNET")?;
        self.channel(&format!("https://127.0.0.1:{}", net.port), CALL_TIMEOUT)
    }

    /// Returns a PrismNET node's dropped packet counts by reason, according to its metrics.
    pub(crate) async fn dropped_packets(&self, process: usize) -> Result<BTreeMap<String, u64>> {
        let [.., admin_port] = self.net_ports(process);
        let response = timeout(PROBE_TIMEOUT, probe(admin_port, "/metrics")).await;
        let metrics = response.context("the metrics request timed out")??;
        Ok(dropped_packets(&metrics))
    }
}

fn dropped_packets(metrics: &str) -> BTreeMap<String, u64> {
    let counts = metrics.lines().filter_map(|line| {
        let line = line.strip_prefix("prismnet_dropped_packets_total{reason=\"")?;
        let (reason, count) = line.split_once("\"} ")?;
        Some((reason.to_owned(), count.trim().parse().ok()?))
    });
    counts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_packets_are_counted_by_reason() {
        let metrics = "# TYPE prismnet_dropped_packets counter\n\
                       prismnet_dropped_packets_total{reason=\"tagged\"} 3\n\
                       prismnet_dropped_packets_total{reason=\"no_ip\"} 0\n";
        let expected = [("tagged", 3), ("no_ip", 0)].map(|(reason, count)| (reason.to_owned(), count));
        assert_eq!(dropped_packets(metrics), BTreeMap::from(expected));
    }
}
