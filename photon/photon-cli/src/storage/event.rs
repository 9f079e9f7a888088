//! `photon storage event`: manages the subscriptions that send a bucket's events to webhooks.

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use lightningstor_proto::v1::{
    CreateSubscriptionRequest, DeleteSubscriptionRequest, Subscription, webhooks_client::WebhooksClient,
};
use photon_runtime::output::{Output, Row};
use serde::Serialize;

use super::webhook;
use crate::{
    connect::LightningStor,
    outcome::report,
    selection::list::{self, ProjectRow},
};

pub(super) const EXAMPLES: &str = "Examples:
  photon storage event add photos thumbnails --event 'ObjectCreated:*' --prefix uploads/ --suffix .jpg
  photon storage event list
  photon storage event remove photos thumbnails";

#[derive(Debug, Subcommand)]
pub(crate) enum EventCommand {
    /// Send a bucket's events to a webhook.
    Add(Add),
    /// List subscriptions.
    List {
        /// Only this bucket.
        bucket: Option<String>,
    },
    /// Remove a subscription. Its pending events are still delivered.
    #[command(alias = "delete")]
    Remove {
        /// Bucket name.
        bucket: String,
        /// Subscription ID.
        id: String,
    },
}

/// The settings of a subscription.
#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Bucket name.
    bucket: String,
    /// A webhook of the bucket's project.
    webhook: String,
    /// Event types, such as ObjectCreated:Put or ObjectTagging:*. Default: ObjectCreated:* and ObjectRemoved:*.
    #[arg(long, value_name = "TYPE", value_delimiter = ',')]
    event: Vec<String>,
    /// Only object keys that start with this text.
    #[arg(long)]
    prefix: Option<String>,
    /// Only object keys that end with this text.
    #[arg(long)]
    suffix: Option<String>,
    /// Whose JSON the receiver expects.
    #[arg(long, default_value = "aws", value_parser = ["aws", "minio"])]
    format: String,
    /// Subscription ID. Default: the webhook's name.
    #[arg(long)]
    id: Option<String>,
}

#[derive(Debug, Serialize)]
struct SubscriptionRow {
    /// Only in lists.
    #[serde(skip_serializing_if = "String::is_empty")]
    project_id: String,
    bucket: String,
    id: String,
    webhook: String,
    events: Vec<String>,
    prefix: String,
    suffix: String,
    format: String,
}

impl From<Subscription> for SubscriptionRow {
    fn from(Subscription { id, bucket, webhook, events, prefix, suffix, format }: Subscription) -> Self {
        Self { project_id: String::new(), bucket, id, webhook, events, prefix, suffix, format }
    }
}

impl ProjectRow for SubscriptionRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for SubscriptionRow {
    const COLUMNS: &'static [&'static str] = &["BUCKET", "ID", "WEBHOOK", "EVENTS", "KEYS", "FORMAT"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.bucket.clone(),
            self.id.clone(),
            self.webhook.clone(),
            self.events.join(", "),
            format!("{}*{}", self.prefix, self.suffix),
            self.format.clone(),
        ]
    }
}

pub(super) async fn run(command: EventCommand, client: &LightningStor, output: Output) -> Result<()> {
    let mut webhooks = WebhooksClient::new(client.channel());
    match command {
        EventCommand::Add(Add { bucket, webhook, event, prefix, suffix, format, id }) => {
            let events = event.iter().map(|name| format!("s3:{}", name.trim().trim_start_matches("s3:")));
            let request = client.request(CreateSubscriptionRequest {
                bucket: bucket.clone(),
                webhook,
                id: id.unwrap_or_default(),
                events: events.collect(),
                prefix: prefix.unwrap_or_default(),
                suffix: suffix.unwrap_or_default(),
                format,
            });
            let response = webhooks.create_subscription(request).await;
            let subscription = response.with_context(|| format!("no subscription was added to {bucket}"))?;
            Ok(output.row(&SubscriptionRow::from(subscription.into_inner()))?)
        }
        EventCommand::List { bucket } => {
            let mut rows = Vec::new();
            for webhook in webhook::list(client).await? {
                for subscription in webhook.subscriptions {
                    rows.push(SubscriptionRow { project_id: webhook.project.clone(), ..subscription.into() });
                }
            }
            rows.retain(|row| bucket.as_ref().is_none_or(|bucket| row.bucket == *bucket));
            rows.sort_by(|first, second| first.bucket.cmp(&second.bucket));
            list::print(&rows, client, output).await
        }
        EventCommand::Remove { bucket, id } => {
            let request =
                client.request(DeleteSubscriptionRequest { bucket: bucket.clone(), id: id.clone() });
            let response = webhooks.delete_subscription(request).await;
            response.with_context(|| format!("subscription {id} was not removed"))?;
            Ok(report(&format!("removed subscription {id} from {bucket}"))?)
        }
    }
}
