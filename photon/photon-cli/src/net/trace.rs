//! `photon net trace`: what the program that handles packets does with one, machine by machine.

use anyhow::Result;
use clap::Args;
use photon_runtime::output::{Output, Row, line};
use prismnet_proto::v1::{Stage, TraceRequest, TraceResponse};
use serde::Serialize;

use super::{
    Session, answer,
    why::{Traffic, traffic},
};

/// Which packet is tried.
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

/// What becomes of a packet, as the API has it.
#[derive(Debug, Serialize)]
struct Traced {
    arrives: bool,
    reason: String,
    steps: Vec<StepRow>,
}

/// What a machine decides.
#[derive(Debug, Serialize)]
struct StepRow {
    machine: String,
    passes: bool,
    message: String,
    rule_id: String,
}

impl Row for StepRow {
    const COLUMNS: &'static [&'static str] = &["MACHINE", "PASSES", "STEP", "RULE"];

    fn cells(&self) -> Vec<String> {
        let passes = if self.passes { "yes" } else { "no" };
        vec![self.machine.clone(), passes.to_owned(), self.message.clone(), self.rule_id.clone()]
    }
}

impl From<TraceResponse> for Traced {
    fn from(TraceResponse { arrives, reason, stages }: TraceResponse) -> Self {
        let rows = |Stage { machine, steps }: Stage| {
            steps.into_iter().map(move |step| StepRow {
                machine: machine.clone(),
                passes: step.passes,
                message: step.message,
                rule_id: step.rule_id,
            })
        };
        Self { arrives, reason, steps: stages.into_iter().flat_map(rows).collect() }
    }
}

/// Has a packet tried, and shows each decision.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(Trace { from, to, traffic }: Trace, session: &Session) -> Result<()> {
    let Traffic { protocol, port } = traffic;
    let what = format!("could not trace a packet from {from} to {to}");
    let request =
        TraceRequest { project: session.project(), from, to, protocol, port, ..TraceRequest::default() };
    let traced = session.client.explanations().trace(session.request(request)).await;
    let traced = Traced::from(answer(traced, || what)?);
    match session.output {
        Output::Json => Ok(line(&serde_json::to_string_pretty(&traced)?)?),
        Output::Table => Ok(session.output.rows(&traced.steps)?),
    }
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::Step;

    use super::*;

    #[test]
    fn each_step_says_at_which_machine_it_is() {
        let stage = |machine: &str, message: &str| Stage {
            machine: machine.to_owned(),
            steps: vec![Step { passes: true, message: message.to_owned(), ..Step::default() }],
        };
        let stages = vec![stage("host-1", "it goes out"), stage("host-2", "it comes in")];
        let traced = Traced::from(TraceResponse { arrives: true, stages, ..TraceResponse::default() });
        let cells: Vec<_> = traced.steps.iter().map(|step| step.cells().join(" ")).collect();
        assert_eq!(cells, ["host-1 yes it goes out ", "host-2 yes it comes in "]);
    }
}
