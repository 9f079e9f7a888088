//! `photon doctor`: collects diagnostics from all nodes and prints the findings of the [`rules`]. It is
//! read-only.

mod rules;

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use anyhow::{Result, ensure};
use futures::future::join_all;
use photon_join::cloud::Empty;
use photon_records::unix_ms;
use prismnet_proto::v1::{ProbeOverlayRequest, hosts_client::HostsClient};

use self::rules::{Finding, Level, NodeFacts};
use crate::{
    connect::{Credentials, failover::roster, nodes, request},
    context::{self, Context},
    output::{Output, remark},
    status::{self, ProcessRow, Quorum},
};

/// How long PrismNET's probe takes.
const PROBE_TIME: Duration = Duration::from_secs(2);

/// Fails if a finding is an error.
pub(crate) async fn run(context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let context = context::load(context)?;
    let timeout = Duration::from_secs(timeout_s);
    let (processes, node_findings) =
        tokio::join!(status::probe_cloud(&context, timeout_s), inspect_all(&context, timeout));
    let processes = processes?;
    let mut findings: Vec<_> =
        Quorum::from_rows(&processes, &context).and_then(rules::check_quorum).into_iter().collect();
    findings.extend(processes.iter().filter_map(rules::check_process));
    findings.extend(rules::reported_warnings(&processes));
    findings.extend(rules::check_feature_levels(&processes));
    findings.extend(node_findings);
    findings.extend(probe_overlay(&Credentials::read(&context)?, &processes, timeout).await);
    findings.sort_by_key(|finding| finding.level);
    if output == Output::Json || !findings.is_empty() {
        output.rows(&findings)?;
    }
    let errors = findings.iter().filter(|finding| finding.level == Level::Error).count();
    ensure!(errors == 0, "{errors} of {} findings are errors", findings.len());
    remark("No errors. `photon storage doctor` checks every object.");
    Ok(())
}

async fn inspect_all(context: &Context, timeout: Duration) -> Vec<Finding> {
    let mut nodes: Vec<_> = roster(context).into_iter().map(|node| (node.name, node.address)).collect();
    if nodes.is_empty() && context.ca.with_file_name("photon-join-1.crt").exists() {
        nodes.push(("this node".to_owned(), Ipv4Addr::LOCALHOST.into()));
    }
    let checks = "clocks, disks, certificates and backups";
    let mut findings = Vec::new();
    if nodes.is_empty() {
        findings.push(rules::skipped(checks, "cloud", "the context knows no nodes of `photon up`"));
    }
    let mut facts = Vec::new();
    let inspections = nodes.iter().map(|(name, address)| inspect(context, name, *address, timeout));
    let responses = join_all(inspections).await;
    for (response, (name, _)) in responses.into_iter().zip(&nodes) {
        match response {
            Ok(node_facts) => facts.push(node_facts),
            Err(reason) => findings.push(rules::skipped(checks, name, &reason)),
        }
    }
    findings.extend(rules::check_nodes(&facts));
    findings
}

async fn inspect(
    context: &Context,
    name: &str,
    address: IpAddr,
    timeout: Duration,
) -> Result<NodeFacts, String> {
    let mut client = nodes::client_for_node(context, address).map_err(|error| error.to_string())?;
    let sent_ms = unix_ms();
    let inspection = client
        .inspect_node(request(Empty {}, timeout))
        .await
        .map_err(|status| status.message().to_owned())?
        .into_inner();
    let clock_offset_ms =
        [unix_ms(), sent_ms].map(|local_ms| inspection.unix_ms.cast_signed() - local_ms.cast_signed());
    Ok(NodeFacts { name: name.to_owned(), clock_offset_ms, inspection })
}

async fn probe_overlay(
    credentials: &Credentials,
    processes: &[ProcessRow],
    timeout: Duration,
) -> Vec<Finding> {
    let targets: Vec<_> =
        processes.iter().filter(|row| row.service() == "prismnet" && row.is_ready()).collect();
    let probe = async |row: &&ProcessRow| {
        let skipped = |reason: &str| rules::skipped("the overlay", &row.name(), reason);
        let channel = credentials.channel(&row.endpoint).map_err(|error| skipped(&error.to_string()))?;
        let mut client = HostsClient::new(channel);
        client
            .probe_overlay(request(ProbeOverlayRequest {}, timeout + PROBE_TIME))
            .await
            .map_err(|status| skipped(status.message()))
    };
    let mut findings = Vec::new();
    let mut responses = Vec::new();
    for response in join_all(targets.iter().filter(|_| targets.len() > 1).map(probe)).await {
        match response {
            Ok(response) => responses.push(response.into_inner()),
            Err(finding) => findings.push(finding),
        }
    }
    findings.extend(rules::check_overlay(&responses));
    findings
}
