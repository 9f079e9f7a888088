//! `photon console`: a one-time login link for the web console.

use std::time::Duration;

use anyhow::{Context as _, Result};
use http::Uri;
use photon_join::cloud::{Empty, tokens_client::TokensClient};
use photon_up::layout::JoinService;

use crate::{
    connect::{Credentials, failover, request},
    context::{self, Context},
    failure::Misuse,
    output::{Output, line, remark},
};

pub(crate) async fn run(context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let context = context::load(context)?;
    let first =
        join_endpoint(&context).ok_or_else(|| Misuse("the context has no service endpoints".to_owned()))?;
    let candidates = failover::with_node_endpoints(vec![first], failover::roster(&context));
    let endpoint = failover::choose(&candidates);
    let mut client = TokensClient::new(Credentials::read(&context)?.channel(&endpoint)?);
    let link = client.create_console_link(request(Empty {}, Duration::from_secs(timeout_s))).await;
    let url = link.with_context(|| format!("cannot get a login link from {endpoint}"))?.into_inner().url;
    if output == Output::Json {
        return Ok(line(&serde_json::to_string_pretty(&serde_json::json!({ "url": url }))?)?);
    }
    line(&url)?;
    remark("The link works once, within ten minutes.");
    if let Some((port, _)) = url.strip_prefix("http://127.0.0.1:").and_then(|rest| rest.split_once('/')) {
        remark(&format!("On another computer, first run: ssh -L {port}:127.0.0.1:{port} THIS_HOST"));
    }
    Ok(())
}

/// Returns the `photon-join` URL on the host of the context's first service endpoint.
fn join_endpoint(context: &Context) -> Option<String> {
    let services = [
        &context.plasmavmc_endpoint,
        &context.prismnet_endpoint,
        &context.fiberlb_endpoint,
        &context.lightningstor_endpoint,
        &context.flashdns_endpoint,
    ];
    let endpoints = services.into_iter().flatten().next()?;
    let url: Uri = failover::split(endpoints).next()?.parse().ok()?;
    Some(format!("https://{}:{}", url.host()?, JoinService::USUAL.port))
}
