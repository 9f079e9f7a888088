//! `photon console`: a one-time login link for the web console.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use photon_cluster::cloud::{Empty, tokens_client::TokensClient};

use crate::{
    connect::{Credentials, failover, request},
    context,
    failure::Misuse,
    output::{Output, line, remark},
};

pub(crate) async fn run(context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let context = context::load(context)?;
    let endpoints = failover::join_endpoints(&context);
    ensure!(!endpoints.is_empty(), Misuse("the context has no service endpoints".to_owned()));
    let candidates = failover::with_node_endpoints(endpoints, failover::roster(&context));
    let endpoint = failover::choose(&context, &candidates);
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
