//! `photon why`: follows a request through the cloud, and names its first break. FiberLB runs the check.

use std::net::IpAddr;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use fiberlb_proto::v1::{CheckRequestRequest, RequestStep, requests_client::RequestsClient};
use photon_client::translation::shell_quote;
use photon_runtime::output::{Output, Row, line};
use serde::Serialize;
use tonic::Code;

use crate::{
    app,
    connect::{FiberLb, PlasmaVmc},
    failure::ProgramExit,
    selection,
    service::Session,
};

pub(crate) const EXAMPLES: &str = "Examples:
  photon why https://shop.example/cart
  photon why shop.example/admin --from 198.51.100.7
  photon why shop.example --address 192.168.1.10
  photon why tcp://db.example:5432

A node sends the request as a GET. Exits with 0 only if it is served.";

#[derive(Debug, Args)]
pub(crate) struct Why {
    /// URL of a load balancer: http, https or tcp. The scheme is optional.
    url: String,
    /// Client address to check the access rules for. Default: the address of the node that sends the request.
    #[arg(long, value_name = "ADDRESS")]
    from: Option<IpAddr>,
    /// Skip DNS and use this address of the load balancer, e.g. behind NAT or a CDN.
    #[arg(long, value_name = "ADDRESS")]
    address: Option<IpAddr>,
}

#[derive(Debug, Serialize)]
struct Report {
    url: String,
    is_served: bool,
    cause: Option<StepRow>,
    steps: Vec<StepRow>,
}

#[derive(Debug, Serialize)]
struct StepRow {
    layer: String,
    outcome: String,
    message: String,
    /// A command line. Empty if no command applies.
    fix: String,
}

impl From<RequestStep> for StepRow {
    fn from(step: RequestStep) -> Self {
        let args: Vec<_> = step.fix.iter().map(|arg| shell_quote(arg)).collect();
        Self {
            layer: step.layer().as_str_name().trim_start_matches("LAYER_").to_lowercase(),
            outcome: step.outcome().as_str_name().trim_start_matches("OUTCOME_").to_lowercase(),
            fix: if args.is_empty() { String::new() } else { format!("photon {}", args.join(" ")) },
            message: step.message,
        }
    }
}

impl Row for StepRow {
    const COLUMNS: &'static [&'static str] = &["STEP", "RESULT", "DETAIL"];

    fn cells(&self) -> Vec<String> {
        vec![self.layer.replace('_', " "), self.outcome.clone(), self.message.clone()]
    }
}

pub(crate) async fn run(args: Why, context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let client = FiberLb::connect(context, timeout_s)?;
    let request = client.request(CheckRequestRequest {
        project: selection::project().unwrap_or_default(),
        url: args.url,
        from: args.from.map(|address| address.to_string()).unwrap_or_default(),
        address: args.address.map(|address| address.to_string()).unwrap_or_default(),
    });
    let response = match RequestsClient::new(client.channel.clone()).check_request(request).await {
        Err(status) if status.code() == Code::Unimplemented => {
            bail!("FiberLB runs an older version; upgrade it")
        }
        result => result.context("FiberLB could not check the request")?.into_inner(),
    };
    let mut report = Report {
        url: response.url,
        is_served: response.is_served,
        cause: response.cause.map(StepRow::from),
        steps: response.steps.into_iter().map(StepRow::from).collect(),
    };
    let project = selection::project().unwrap_or_default();
    if let Some(cause) = report.cause.as_mut().filter(|cause| cause.fix.is_empty()) {
        // Only a hint, so a context without PlasmaVMC is no error.
        cause.fix = app_hint(&report.steps, project, context, timeout_s).await.unwrap_or_default();
    }
    match output {
        Output::Json => line(&serde_json::to_string_pretty(&report)?)?,
        Output::Table => {
            output.rows(&report.steps)?;
            print_verdict(&report)?;
        }
    }
    ensure!(report.is_served, ProgramExit(1));
    Ok(())
}

/// Returns the command that shows the services, if the request leads to an application.
async fn app_hint(
    steps: &[StepRow],
    project: String,
    context: Option<&str>,
    timeout_s: u64,
) -> Option<String> {
    let step = steps.iter().find(|step| step.layer == "instance")?;
    let words: Vec<_> = step.message.split([' ', ',', ';', ':']).collect();
    let session =
        Session { client: PlasmaVmc::connect(context, timeout_s).ok()?, project, output: Output::Table };
    let apps = app::instances(&session).await.ok()?;
    apps.iter().any(|instance| words.contains(&instance.name.as_str())).then(|| {
        match session.project.as_str() {
            "" => "photon app list".to_owned(),
            project => format!("photon app list --project {}", shell_quote(project)),
        }
    })
}

fn print_verdict(Report { url, cause, .. }: &Report) -> Result<()> {
    let Some(cause) = cause else { return Ok(line(&format!("\n{url} is served."))?) };
    let verdict = if cause.outcome == "broken" { "is not served" } else { "could not be confirmed" };
    // The message may quote a certificate or a name that another user has chosen.
    let message = cause.message.replace(char::is_control, " ");
    line(&format!("\n{url} {verdict}: {message}"))?;
    if !cause.fix.is_empty() {
        line(&format!("Fix: {}", cause.fix))?;
    }
    Ok(())
}
