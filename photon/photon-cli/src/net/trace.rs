//! `photon net trace`: shows how the data plane on each node handles a test packet.

use anyhow::Result;
use clap::Args;
use photon_runtime::output::{Output, Row, line};
use prismnet_proto::v1::{Stage, TraceRequest, TraceResponse};
use serde::Serialize;

use super::{
    Session, check_response,
    why::{Traffic, traffic},
};
use crate::convention::json;

/// The packet to trace.
#[derive(Debug, Args)]
pub(super) struct Trace {
    /// Source: a port name, ID or address.
    from: String,
    /// Destination: a port name or ID, or any address.
    to: String,
    /// Traffic: a TCP port such as 443, or tcp:443, udp:53 or icmp.
    #[arg(value_parser = traffic)]
    traffic: Traffic,
}

/// The result of a trace, with the API's field names.
#[derive(Debug, Serialize)]
struct TraceOutput {
    arrives: bool,
    reason: String,
    steps: Vec<StepRow>,
}

/// One forwarding decision on a node.
#[derive(Debug, Serialize)]
struct StepRow {
    #[serde(flatten, serialize_with = "json::node")]
    machine: String,
    passes: bool,
    message: String,
    rule_id: String,
}

impl Row for StepRow {
    const COLUMNS: &'static [&'static str] = &["NODE", "PASSES", "STEP", "RULE"];

    fn cells(&self) -> Vec<String> {
        let passes = if self.passes { "yes" } else { "no" };
        vec![self.machine.clone(), passes.to_owned(), self.message.clone(), self.rule_id.clone()]
    }
}

impl From<TraceResponse> for TraceOutput {
    fn from(TraceResponse { arrives, reason, stages }: TraceResponse) -> Self {
        let rows = |Stage { machine: node, steps }: Stage| {
            steps.into_iter().map(move |step| StepRow {
                machine: node.clone(),
                passes: step.passes,
                message: step.message,
                rule_id: step.rule_id,
            })
        };
        Self { arrives, reason, steps: stages.into_iter().flat_map(rows).collect() }
    }
}

/// Traces a packet and prints each decision.
pub(super) async fn run(Trace { from, to, traffic }: Trace, session: &Session) -> Result<()> {
    let Traffic { protocol, port } = traffic;
    let error_context = format!("could not trace a packet from {from} to {to}");
    let request =
        TraceRequest { project: session.project(), from, to, protocol, port, ..TraceRequest::default() };
    let response = session.client.explanations().trace(session.request(request)).await;
    let trace = TraceOutput::from(check_response(response, || error_context)?);
    match session.output {
        Output::Json => Ok(line(&serde_json::to_string_pretty(&trace)?)?),
        Output::Table => Ok(session.output.rows(&trace.steps)?),
    }
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::Step;

    use super::*;

    #[test]
    fn each_step_names_its_node() {
        let stage = |node: &str, message: &str| Stage {
            machine: node.to_owned(),
            steps: vec![Step { passes: true, message: message.to_owned(), ..Step::default() }],
        };
        let stages = vec![stage("host-1", "it goes out"), stage("host-2", "it comes in")];
        let trace = TraceOutput::from(TraceResponse { arrives: true, stages, ..TraceResponse::default() });
        let cells: Vec<_> = trace.steps.iter().map(|step| step.cells().join(" ")).collect();
        assert_eq!(cells, ["host-1 yes it goes out ", "host-2 yes it comes in "]);
    }
}
