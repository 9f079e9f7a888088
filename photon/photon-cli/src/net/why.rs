//! `photon net why`: whether one port reaches another one, and what stops it.

use anyhow::Result;
use clap::Args;
use fiberlb_proto::v1::GetLoadBalancerRequest;
use photon_runtime::output::{Output, Row, line};
use prismnet_proto::v1::{Step, WhyRequest, WhyResponse};
use serde::Serialize;

use super::{Session, answer};
use crate::connect::FiberLb;

/// What PrismNET calls the nodes.
const HOST: &str = "host";
const TCP: u32 = 6;
const UDP: u32 = 17;
const SCTP: u32 = 132;
const ICMP: u32 = 1;
const ICMPV6: u32 = 58;

/// Who sends what to whom.
#[derive(Debug, Args)]
pub(super) struct Why {
    /// Source: a port name, ID or address, an external address, `host` for the nodes, or lb:NAME for a load balancer.
    from: String,
    /// Destination. May be any address if the source is a port.
    to: String,
    /// Traffic: a TCP port such as 443, or tcp:443, udp:53, sctp:3868 or icmp.
    #[arg(value_parser = traffic)]
    traffic: Traffic,
}

/// What is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Traffic {
    pub(super) protocol: u32,
    /// Of pings, 0.
    pub(super) port: u32,
}

pub(super) fn traffic(text: &str) -> Result<Traffic, &'static str> {
    let port = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0).map(u32::from);
    let word = text.to_ascii_lowercase();
    let read = match word.split_once(':') {
        Some(("tcp", text)) => port(text).map(|port| Traffic { protocol: TCP, port }),
        Some(("udp", text)) => port(text).map(|port| Traffic { protocol: UDP, port }),
        Some(("sctp", text)) => port(text).map(|port| Traffic { protocol: SCTP, port }),
        Some((number, text)) => number
            .parse::<u8>()
            .ok()
            .zip(port(text))
            .map(|(protocol, port)| Traffic { protocol: protocol.into(), port }),
        None if word == "icmp" => Some(Traffic { protocol: ICMP, port: 0 }),
        None if word == "icmpv6" => Some(Traffic { protocol: ICMPV6, port: 0 }),
        None => port(&word).map(|port| Traffic { protocol: TCP, port }),
    };
    read.ok_or("expected a port, such as 443, tcp:443 or udp:53, or icmp")
}

/// An answer, as the API has it.
#[derive(Debug, Serialize)]
struct ExplanationRow {
    outcome: &'static str,
    message: String,
    /// As it can be typed; empty: there is none.
    remedy: String,
    from_address: String,
    to_address: String,
    reason: String,
    steps: Vec<StepRow>,
}

/// What decides it.
#[derive(Debug, Serialize)]
struct StepRow {
    passes: bool,
    message: String,
    rule_id: String,
}

impl From<Step> for StepRow {
    fn from(Step { passes, message, rule_id }: Step) -> Self {
        Self { passes, message, rule_id }
    }
}

impl Row for StepRow {
    const COLUMNS: &'static [&'static str] = &["PASSES", "STEP", "RULE"];

    fn cells(&self) -> Vec<String> {
        let passes = if self.passes { "yes" } else { "no" };
        vec![passes.to_owned(), self.message.clone(), self.rule_id.clone()]
    }
}

impl ExplanationRow {
    /// `command` makes a command of the words behind `photon net`.
    fn new(told: WhyResponse, command: impl Fn(&[&str]) -> String) -> Self {
        let outcome = told.outcome().as_str_name().trim_start_matches("OUTCOME_");
        let words: Vec<&str> = told.remedy.iter().map(String::as_str).collect();
        let remedy = if words.is_empty() { String::new() } else { command(&words) };
        Self {
            outcome,
            remedy,
            message: told.message,
            from_address: told.from_address,
            to_address: told.to_address,
            reason: told.reason,
            steps: told.steps.into_iter().map(StepRow::from).collect(),
        }
    }

    fn sentence(&self) -> String {
        match self.remedy.as_str() {
            "" => self.message.clone(),
            remedy => format!("{}; to change that: {remedy}", self.message),
        }
    }
}

/// Asks, and shows the answer with the way that packets take.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(
    Why { from, to, traffic }: Why,
    session: &Session,
    fiberlb: impl Fn() -> Result<FiberLb>,
) -> Result<()> {
    let Traffic { protocol, port } = traffic;
    let what = format!("it is not known whether {from} reaches {to}");
    let balancer = async |end: &str| {
        let Some(name) = end.strip_prefix("lb:") else { return anyhow::Ok(None) };
        let request = GetLoadBalancerRequest { project: session.project(), load_balancer: name.to_owned() };
        let found = fiberlb()?.load_balancers().get_load_balancer(session.request(request)).await;
        crate::lb::answer(found, || what.clone()).map(Some)
    };
    // A load balancer connects from its node, and listens at its port, its address or all addresses of the nodes.
    let from = balancer(&from).await?.map_or(from, |_| HOST.to_owned());
    let to = match balancer(&to).await? {
        Some(found) if !found.vip_subnet_id.is_empty() => found.id,
        Some(found) if !found.vip_address.is_empty() => found.vip_address,
        Some(_) => HOST.to_owned(),
        None => to,
    };
    let request = WhyRequest { project: session.project(), from, to, protocol, port };
    let told = session.client.explanations().why(session.request(request)).await;
    let told = ExplanationRow::new(answer(told, || what)?, |words| session.command(words));
    match session.output {
        Output::Json => Ok(line(&serde_json::to_string_pretty(&told)?)?),
        Output::Table => {
            line(&format!("{}\n", told.sentence()))?;
            Ok(session.output.rows(&told.steps)?)
        }
    }
}

#[cfg(test)]
mod tests {
    use prismnet_proto::v1::Outcome;

    use super::*;

    #[test]
    fn traffic_is_typed_as_rules_have_it() {
        let read = |text| traffic(text).map(|Traffic { protocol, port }| (protocol, port));
        for (text, expected) in [
            ("443", (TCP, 443)),
            ("tcp:443", (TCP, 443)),
            ("UDP:53", (UDP, 53)),
            ("icmp", (ICMP, 0)),
            ("icmpv6", (ICMPV6, 0)),
        ] {
            assert_eq!(read(text), Ok(expected), "{text}");
        }
        for wrong in ["", "0", "70000", "tcp", "tcp:", "tcp:80-90", "icmp:8", "http", "all"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn remedy_can_be_typed_as_it_is_shown() {
        let response = WhyResponse {
            outcome: Outcome::Stopped.into(),
            message: "web-1 does not reach db-1 with tcp:5432: port db-1 is disabled".to_owned(),
            remedy: ["port", "update", "db-1", "--state", "on"].map(str::to_owned).to_vec(),
            steps: vec![Step { message: "port db-1 is disabled".to_owned(), ..Step::default() }],
            ..WhyResponse::default()
        };
        let command = |words: &[&str]| format!("photon net {}", words.join(" "));
        let told = ExplanationRow::new(response.clone(), command);
        assert_eq!(told.outcome, "STOPPED");
        assert!(told.sentence().ends_with("; to change that: photon net port update db-1 --state on"));
        assert_eq!(told.steps[0].cells(), ["no", "port db-1 is disabled", ""]);
        let told = ExplanationRow::new(WhyResponse { remedy: Vec::new(), ..response }, command);
        assert_eq!(told.sentence(), told.message);
    }
}
