//! `photon doctor`: gathers facts of all nodes, and shows what [`rules`] make of them. It changes nothing.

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
    let (context, timeout) = (context::load(context)?, Duration::from_secs(timeout_s));
    let (processes, of_nodes) =
        tokio::join!(status::survey(&context, timeout_s), inspect_all(&context, timeout));
    let processes = processes?;
    let mut findings: Vec<_> = Quorum::of(&processes, &context).and_then(rules::quorum).into_iter().collect();
    findings.extend(processes.iter().filter_map(rules::process));
    findings.extend(rules::reported(&processes));
    findings.extend(rules::feature_levels(&processes));
    findings.extend(of_nodes);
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
    let mut findings = Vec::from_iter(
        nodes
            .is_empty()
            .then(|| rules::skipped(checks, "cloud", "the context knows no nodes of `photon up`")),
    );
    let mut facts = Vec::new();
    for (answer, (name, _)) in
        join_all(nodes.iter().map(|(name, address)| inspect(context, name, *address, timeout)))
            .await
            .into_iter()
            .zip(&nodes)
    {
        match answer {
            Ok(found) => facts.push(found),
            Err(why) => findings.push(rules::skipped(checks, name, &why)),
        }
    }
    findings.extend(rules::nodes(&facts));
    findings
}

async fn inspect(
    context: &Context,
    name: &str,
    address: IpAddr,
    timeout: Duration,
) -> Result<NodeFacts, String> {
    let (mut client, asked_ms) = (nodes::at(context, address).map_err(|error| error.to_string())?, unix_ms());
    let found = client
        .inspect_node(request(Empty {}, timeout))
        .await
        .map_err(|status| status.message().to_owned())?
        .into_inner();
    let ahead_ms = [unix_ms(), asked_ms].map(|own| found.unix_ms.cast_signed() - own.cast_signed());
    Ok(NodeFacts { name: name.to_owned(), ahead_ms, found })
}

async fn probe_overlay(
    credentials: &Credentials,
    processes: &[ProcessRow],
    timeout: Duration,
) -> Vec<Finding> {
    let asked: Vec<_> =
        processes.iter().filter(|row| row.service() == "prismnet" && row.is_ready()).collect();
    let probe = async |row: &&ProcessRow| {
        let skipped = |why: &str| rules::skipped("the overlay", &row.name(), why);
        let mut client =
            HostsClient::new(credentials.caller(&row.endpoint).map_err(|error| skipped(&error.to_string()))?);
        client
            .probe_overlay(request(ProbeOverlayRequest {}, timeout + PROBE_TIME))
            .await
            .map_err(|status| skipped(status.message()))
    };
    let (mut findings, mut answers) = (Vec::new(), Vec::new());
    for answer in join_all(asked.iter().filter(|_| asked.len() > 1).map(probe)).await {
        match answer {
            Ok(answer) => answers.push(answer.into_inner()),
            Err(finding) => findings.push(finding),
        }
    }
    findings.extend(rules::overlay(&answers));
    findings
}
