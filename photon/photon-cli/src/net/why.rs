//! `photon net why`: explains whether one port can reach another, and what blocks the traffic.

use std::net::IpAddr;

use anyhow::Result;
use clap::Args;
use fiberlb_proto::v1::{
    GetLoadBalancerRequest, ListListenersRequest, Listener, ListenerProtocol, LoadBalancer,
};
use ipnet::IpNet;
use photon_runtime::{
    advice::Reason,
    output::{Output, Row, line},
};
use prismnet_proto::v1::{Outcome, Step, WhyRequest, WhyResponse};
use serde::Serialize;

use super::{Session, check_response, collect_pages};
use crate::connect::FiberLb;

/// The endpoint name that stands for the nodes in PrismNET's API.
const HOST: &str = "host";
const TCP: u32 = 6;
const UDP: u32 = 17;
const SCTP: u32 = 132;
const ICMP: u32 = 1;
const ICMPV6: u32 = 58;

/// The source, destination and traffic to check.
#[derive(Debug, Args)]
pub(super) struct Why {
    /// Source: a port name, ID or address, an external address, `hosts` for the nodes, or lb:NAME for a load
    /// balancer.
    from: String,
    /// Destination. May be any address if the source is a port.
    to: String,
    /// Traffic: a TCP port such as 443, or tcp:443, udp:53, sctp:3868 or icmp.
    #[arg(value_parser = traffic)]
    traffic: Traffic,
}

/// An IP protocol and a destination port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Traffic {
    pub(super) protocol: u32,
    /// Zero for ICMP.
    pub(super) port: u32,
}

pub(super) fn traffic(text: &str) -> Result<Traffic, &'static str> {
    let parse_port =
        |text: &str| text.parse::<u16>().ok().filter(|parse_port| *parse_port > 0).map(u32::from);
    let lowercase = text.to_ascii_lowercase();
    let result = match lowercase.split_once(':') {
        Some(("tcp", text)) => parse_port(text).map(|port| Traffic { protocol: TCP, port }),
        Some(("udp", text)) => parse_port(text).map(|port| Traffic { protocol: UDP, port }),
        Some(("sctp", text)) => parse_port(text).map(|port| Traffic { protocol: SCTP, port }),
        Some((number, text)) => number
            .parse::<u8>()
            .ok()
            .zip(parse_port(text))
            .map(|(protocol, port)| Traffic { protocol: protocol.into(), port }),
        None if lowercase == "icmp" => Some(Traffic { protocol: ICMP, port: 0 }),
        None if lowercase == "icmpv6" => Some(Traffic { protocol: ICMPV6, port: 0 }),
        None => parse_port(&lowercase).map(|port| Traffic { protocol: TCP, port }),
    };
    result.ok_or("expected a port, such as 443, tcp:443 or udp:53, or icmp")
}

/// The reachability result, with the API's field names.
#[derive(Debug, Serialize)]
struct ExplanationRow {
    outcome: &'static str,
    message: String,
    /// A command that would change the outcome. Empty if no fix is known.
    remedy: String,
    from_address: String,
    to_address: String,
    reason: String,
    steps: Vec<StepRow>,
}

/// One check along the packet's path.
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
    /// `command` builds a full command line from the arguments that follow `photon net`.
    fn new(response: WhyResponse, command: impl Fn(&[&str]) -> String) -> Self {
        let outcome = response.outcome().as_str_name().trim_start_matches("OUTCOME_");
        let args: Vec<&str> = response.remedy.iter().map(String::as_str).collect();
        let remedy = if args.is_empty() { String::new() } else { command(&args) };
        Self {
            outcome,
            remedy,
            message: response.message,
            from_address: response.from_address,
            to_address: response.to_address,
            reason: response.reason,
            steps: response.steps.into_iter().map(StepRow::from).collect(),
        }
    }

    fn summary(&self) -> String {
        match self.remedy.as_str() {
            "" => self.message.clone(),
            remedy => format!("{}; to change that: {remedy}", self.message),
        }
    }
}

/// Checks reachability and prints the result with each step of the packet's path.
pub(super) async fn run(
    Why { from, to, traffic }: Why,
    session: &Session,
    fiberlb: impl Fn() -> Result<FiberLb>,
) -> Result<()> {
    let Traffic { protocol, port } = traffic;
    let error_context = format!("cannot determine whether {from} reaches {to}");
    let find_balancer = async |endpoint: &str| {
        let Some(name) = endpoint.strip_prefix("lb:") else { return anyhow::Ok(None) };
        let request = GetLoadBalancerRequest { project: session.project(), load_balancer: name.to_owned() };
        let response = fiberlb()?.load_balancers().get_load_balancer(session.request(request)).await;
        crate::lb::check_response(response, || error_context.clone()).map(Some)
    };
    // A load balancer's outgoing connections come from its node. It listens on its network port, on its VIP,
    // or on all node addresses.
    let from = find_balancer(&from).await?.map_or(from, |_| HOST.to_owned());
    let balancer = find_balancer(&to).await?;
    let to = match &balancer {
        Some(load_balancer) if !load_balancer.vip_subnet_id.is_empty() => load_balancer.id.clone(),
        Some(load_balancer) if !load_balancer.vip_address.is_empty() => load_balancer.vip_address.clone(),
        Some(_) => HOST.to_owned(),
        None => to,
    };
    let request = WhyRequest { project: session.project(), from: from.clone(), to, protocol, port };
    let response = match (session.client.explanations().why(session.request(request)).await, balancer) {
        (Err(status), Some(balancer)) if involves_no_port(&status) => {
            let listeners = list_listeners(&fiberlb()?, session, &balancer).await?;
            explain_outside(&from, &balancer, &listeners, traffic)
        }
        (response, _) => check_response(response, || error_context)?,
    };
    let explanation = ExplanationRow::new(response, |args| session.command(args));
    match session.output {
        Output::Json => Ok(line(&serde_json::to_string_pretty(&explanation)?)?),
        Output::Table => {
            line(&format!("{}\n", explanation.summary()))?;
            Ok(session.output.rows(&explanation.steps)?)
        }
    }
}

async fn list_listeners(
    client: &FiberLb,
    session: &Session,
    balancer: &LoadBalancer,
) -> Result<Vec<Listener>> {
    collect_pages(async |page_token| {
        let load_balancer = balancer.id.clone();
        let request =
            ListListenersRequest { project: session.project(), load_balancer, page_size: 0, page_token };
        let response = client.listeners().list_listeners(session.request(request)).await;
        let page = crate::lb::check_response(response, || "the listeners cannot be listed".to_owned())?;
        Ok((page.listeners, page.next_page_token))
    })
    .await
}

/// Explains traffic from outside the virtual networks to a load balancer on the nodes' network.
fn explain_outside(
    from: &str,
    balancer: &LoadBalancer,
    listeners: &[Listener],
    traffic: Traffic,
) -> WhyResponse {
    let serves = |listener: &&Listener| {
        let protocol = if listener.protocol() == ListenerProtocol::Udp { UDP } else { TCP };
        listener.admin_state_up && traffic == Traffic { protocol, port: listener.protocol_port }
    };
    let client = from.parse::<IpAddr>().ok();
    let admits = |listener: &Listener| {
        let mut allowed = listener.allowed_cidrs.iter().filter_map(|cidr| cidr.parse::<IpNet>().ok());
        listener.allowed_cidrs.is_empty()
            || client.is_none_or(|client| allowed.any(|cidr| cidr.contains(&client)))
    };
    let (passes, reason) = match listeners.iter().find(serves) {
        _ if !balancer.admin_state_up => (false, "the load balancer is disabled"),
        None => (false, "no enabled listener has this protocol and port"),
        Some(listener) if !admits(listener) => (false, "the listener does not allow this address"),
        Some(_) => {
            (true, "a listener has this port; your routers and the nodes' firewalls must also allow it")
        }
    };
    let (outcome, verb) =
        if passes { (Outcome::Beyond, "may send to") } else { (Outcome::Stopped, "does not reach") };
    WhyResponse {
        outcome: outcome.into(),
        message: format!("{from} {verb} lb:{}: {reason}", balancer.name),
        from_address: client.map(|client| client.to_string()).unwrap_or_default(),
        to_address: balancer.vip_address.clone(),
        steps: vec![Step { passes, message: reason.to_owned(), rule_id: String::new() }],
        ..WhyResponse::default()
    }
}

/// PrismNET of an earlier release sends no reason.
fn involves_no_port(status: &tonic::Status) -> bool {
    Reason::NoPortInvolved.explains(status) || status.message().contains("belongs to none of its ports")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_uses_rule_syntax() {
        let parse = |text| traffic(text).map(|Traffic { protocol, port }| (protocol, port));
        for (text, expected) in [
            ("443", (TCP, 443)),
            ("tcp:443", (TCP, 443)),
            ("UDP:53", (UDP, 53)),
            ("icmp", (ICMP, 0)),
            ("icmpv6", (ICMPV6, 0)),
        ] {
            assert_eq!(parse(text), Ok(expected), "{text}");
        }
        for invalid in ["", "0", "70000", "tcp", "tcp:", "tcp:80-90", "icmp:8", "http", "all"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn remedy_is_a_complete_command() {
        let response = WhyResponse {
            outcome: Outcome::Stopped.into(),
            message: "web-1 does not reach db-1 with tcp:5432: port db-1 is disabled".to_owned(),
            remedy: ["port", "update", "db-1", "--state", "on"].map(str::to_owned).to_vec(),
            steps: vec![Step { message: "port db-1 is disabled".to_owned(), ..Step::default() }],
            ..WhyResponse::default()
        };
        let command = |args: &[&str]| format!("photon net {}", args.join(" "));
        let explanation = ExplanationRow::new(response.clone(), command);
        assert_eq!(explanation.outcome, "STOPPED");
        assert!(explanation.summary().ends_with("; to change that: photon net port update db-1 --state on"));
        assert_eq!(explanation.steps[0].cells(), ["no", "port db-1 is disabled", ""]);
        let explanation = ExplanationRow::new(WhyResponse { remedy: Vec::new(), ..response }, command);
        assert_eq!(explanation.summary(), explanation.message);
    }
}
