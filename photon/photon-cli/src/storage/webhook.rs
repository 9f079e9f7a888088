//! `photon storage webhook`: manages the HTTP receivers of bucket events.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use lightningstor_proto::v1::{
    DeleteWebhookRequest, ListWebhooksRequest, PutWebhookRequest, Webhook, webhooks_client::WebhooksClient,
};
use photon_runtime::{
    output::{Output, Row},
    read_text,
};
use serde::Serialize;

use super::{project_label, read_secret};
use crate::{connect::LightningStor, convention::json, outcome::report, timestamp::format_time};

pub(super) const EXAMPLES: &str = "Examples:
  photon storage webhook set thumbnails --url https://app.example.org/s3-events --token-file token.txt
  photon storage event add photos thumbnails --suffix .jpg
  photon storage webhook list
  photon storage webhook delete thumbnails";

#[derive(Debug, Subcommand)]
pub(crate) enum WebhookCommand {
    /// Create a webhook, or replace all its settings. Pending events go to the new URL.
    #[command(alias = "create")]
    Set(Set),
    /// List webhooks with their backlog and errors. The JSON output has their ARNs.
    List,
    /// Delete a webhook to which no bucket sends events.
    Delete {
        /// Webhook name.
        name: String,
        /// Discard its pending events.
        #[arg(long)]
        force: bool,
    },
}

/// The settings of a webhook.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Webhook name: letters, digits, hyphens and underscores.
    name: String,
    /// The http or https URL to which events are posted.
    #[arg(long)]
    url: String,
    /// File with a token for the Authorization header.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// File with a secret that signs each request, as in the Standard Webhooks specification.
    #[arg(long, value_name = "FILE")]
    signing_secret_file: Option<PathBuf>,
    /// CA certificate of the receiver. Default: the nodes' trust store.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Limit on pending events, at which S3 requests that cause events fail. Default: 100000.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    max_pending: Option<u64>,
}

#[derive(Debug, Serialize)]
struct WebhookRow {
    name: String,
    #[serde(flatten, serialize_with = "json::project_id")]
    project: String,
    project_name: String,
    origin: String,
    arn: String,
    minio_arn: String,
    has_token: bool,
    is_signed: bool,
    is_unrestricted: bool,
    state: &'static str,
    pending_events: u64,
    pending_events_max: u64,
    oldest_event_unix_ms: Option<u64>,
    error: String,
}

impl From<Webhook> for WebhookRow {
    fn from(webhook: Webhook) -> Self {
        let state = match webhook.pending_events {
            0 => "idle",
            pending if pending >= webhook.pending_events_max => "full",
            _ if webhook.error.is_empty() => "delivering",
            _ => "failing",
        };
        Self {
            name: webhook.name,
            project_name: project_label(&webhook.project, webhook.project_name),
            project: webhook.project,
            origin: webhook.origin,
            arn: webhook.arn,
            minio_arn: webhook.minio_arn,
            has_token: webhook.has_token,
            is_signed: webhook.is_signed,
            is_unrestricted: webhook.is_unrestricted,
            state,
            pending_events: webhook.pending_events,
            pending_events_max: webhook.pending_events_max,
            oldest_event_unix_ms: Some(webhook.oldest_event_unix_ms).filter(|unix_ms| *unix_ms > 0),
            error: webhook.error,
        }
    }
}

impl Row for WebhookRow {
    const COLUMNS: &'static [&'static str] =
        &["WEBHOOK", "PROJECT", "RECEIVER", "STATE", "PENDING", "OLDEST", "ERROR"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.project_name.clone(),
            self.origin.clone(),
            self.state.to_owned(),
            format!("{} of {}", self.pending_events, self.pending_events_max),
            self.oldest_event_unix_ms.map(format_time).unwrap_or_default(),
            self.error.clone(),
        ]
    }
}

pub(super) async fn run(command: WebhookCommand, client: &LightningStor, output: Output) -> Result<()> {
    match command {
        WebhookCommand::Set(args) => set(client, args).await,
        WebhookCommand::List => {
            let rows: Vec<_> = list(client).await?.into_iter().map(WebhookRow::from).collect();
            Ok(output.rows(&rows)?)
        }
        WebhookCommand::Delete { name, force } => {
            let request = DeleteWebhookRequest { project: client.project.clone(), name: name.clone(), force };
            let response =
                WebhooksClient::new(client.channel()).delete_webhook(client.request(request)).await;
            response.with_context(|| format!("webhook {name} was not deleted"))?;
            Ok(report(&format!("deleted {name}"))?)
        }
    }
}

async fn set(client: &LightningStor, args: Set) -> Result<()> {
    let Set { name, url, token_file, signing_secret_file, ca, max_pending } = args;
    let secret = |option, file: Option<PathBuf>| {
        file.map_or_else(|| Ok(String::new()), |file| read_secret(option, &file))
    };
    let request = PutWebhookRequest {
        project: client.project.clone(),
        name: name.clone(),
        url,
        token: secret("--token-file", token_file)?,
        signing_secret: secret("--signing-secret-file", signing_secret_file)?,
        ca_pem: ca
            .as_deref()
            .map(read_text)
            .transpose()
            .context("the file of --ca cannot be read")?
            .unwrap_or_default(),
        pending_events_max: max_pending.unwrap_or_default(),
    };
    let response = WebhooksClient::new(client.channel()).put_webhook(client.request(request)).await;
    let Webhook { arn, minio_arn, .. } =
        response.with_context(|| format!("webhook {name} was not set"))?.into_inner();
    Ok(report(&format!("set webhook {name}; S3 clients name it {arn} or {minio_arn}"))?)
}

pub(super) async fn list(client: &LightningStor) -> Result<Vec<Webhook>> {
    let mut webhooks = Vec::new();
    let mut request =
        ListWebhooksRequest { project: client.project.clone(), ..ListWebhooksRequest::default() };
    loop {
        let page = WebhooksClient::new(client.channel()).list_webhooks(client.request(request.clone())).await;
        let page = page.context("the webhooks cannot be listed")?.into_inner();
        webhooks.extend(page.webhooks);
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return Ok(webhooks);
        }
    }
}
