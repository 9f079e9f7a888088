//! `photon notify`: the webhooks and mail recipients that are notified of problems, and heartbeats.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, ensure};
use clap::{ArgGroup, Args, Subcommand};
use photon_cluster::cloud::{
    AddChannelRequest, ChannelRequest, Empty, NotificationChannel, notifications_client::NotificationsClient,
};
use photon_runtime::read_text;
use serde::Serialize;
use tonic::Status;

use crate::{
    connect::{AuthChannel, nodes, request},
    context,
    failure::Misuse,
    outcome::report,
    output::{Output, Row, remark},
};

pub(crate) const EXAMPLES: &str = "Examples:
  photon notify add chat --webhook https://chat.example.org/hooks/ID
  photon notify add ops --smtp smtp://mail.example.org --from cloud@example.org --to ops@example.org
  photon notify add monitor --heartbeat-file url.txt
  photon notify test";
/// How long a voter may take to deliver a notification.
const DELIVERY_TIME: Duration = Duration::from_secs(20);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add a channel: a webhook, mail recipients or a heartbeat.
    Add(Box<NewChannel>),
    /// List the channels and their undelivered notifications.
    List,
    /// Remove a channel.
    Remove {
        /// Channel name.
        name: String,
    },
    /// Send a test notification, and fail unless it is accepted.
    Test {
        /// Channel name. Default: all channels.
        name: Option<String>,
    },
}

/// Arguments of `photon notify add`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("destination").required(true)))]
pub(crate) struct NewChannel {
    /// Channel name.
    name: String,
    /// URL that receives each notification as JSON in a POST request.
    #[arg(long, value_name = "URL", group = "destination")]
    webhook: Option<String>,
    /// File with a key that signs the webhook's requests.
    #[arg(long, value_name = "FILE", conflicts_with = "smtp")]
    secret_file: Option<PathBuf>,
    /// File with the URL of an outside monitor, which is called every 30 seconds while there are no errors.
    #[arg(long, value_name = "FILE", group = "destination")]
    #[arg(conflicts_with_all = ["secret_file", "from", "to", "user", "password_file"])]
    heartbeat_file: Option<PathBuf>,
    /// Mail server: `smtp://HOST[:587]` for STARTTLS, `smtps://HOST[:465]` for TLS, or `smtp+plain://HOST[:25]`
    /// without TLS. Append `/NAME` to set the EHLO name.
    #[arg(long, value_name = "URL", group = "destination", requires_all = ["from", "to"])]
    smtp: Option<String>,
    /// Sender address.
    #[arg(long, value_name = "ADDRESS", conflicts_with = "webhook")]
    from: Option<String>,
    /// Recipient addresses, repeated or separated by commas.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', conflicts_with = "webhook")]
    to: Vec<String>,
    /// User name at the mail server.
    #[arg(long, value_name = "NAME", requires = "password_file", conflicts_with = "webhook")]
    user: Option<String>,
    /// File with that user's password.
    #[arg(long, value_name = "FILE", requires = "user", conflicts_with = "webhook")]
    password_file: Option<PathBuf>,
    /// CA certificate of the server. Default: the voters' trust stores.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

impl NewChannel {
    fn into_request(self) -> Result<AddChannelRequest> {
        let secret = match self.smtp {
            Some(_) => read_option("--password-file", self.password_file.as_deref())?,
            None => read_option("--secret-file", self.secret_file.as_deref())?,
        };
        let heartbeat = read_option("--heartbeat-file", self.heartbeat_file.as_deref())?;
        Ok(AddChannelRequest {
            name: self.name,
            url: self.webhook.or(self.smtp).unwrap_or_else(|| format!("heartbeat+{}", heartbeat.trim())),
            secret,
            ca: read_option("--ca", self.ca.as_deref())?,
            from: self.from.unwrap_or_default(),
            to: self.to,
            user: self.user.unwrap_or_default(),
        })
    }
}

#[derive(Debug, Serialize)]
struct ChannelRow {
    name: String,
    server: String,
    to: Vec<String>,
    pending: u32,
    error: String,
}

impl From<NotificationChannel> for ChannelRow {
    fn from(NotificationChannel { name, server, to, pending, error }: NotificationChannel) -> Self {
        Self { name, server, to, pending, error }
    }
}

impl Row for ChannelRow {
    const COLUMNS: &'static [&'static str] = &["NAME", "SERVER", "TO", "PENDING", "ERROR"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.server.clone(),
            self.to.join(", "),
            self.pending.to_string(),
            self.error.clone(),
        ]
    }
}

pub(crate) async fn run(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let mut client = NotificationsClient::new(nodes::voter_channel(&context::load(context)?)?);
    let timeout = Duration::from_secs(timeout_s);
    match command {
        Command::Add(channel) => {
            let channel = client.add_channel(request(channel.into_request()?, timeout)).await?.into_inner();
            remark(&format!("Try it with: photon notify test {}", channel.name));
            Ok(output.row(&ChannelRow::from(channel))?)
        }
        Command::List => Ok(output.rows(&list(&mut client, timeout).await?)?),
        Command::Remove { name } => {
            client.remove_channel(request(ChannelRequest { name: name.clone() }, timeout)).await?;
            Ok(report(&format!("removed {name}"))?)
        }
        Command::Test { name } => {
            let mut rows = list(&mut client, timeout).await?;
            rows.retain(|row| name.as_ref().is_none_or(|name| row.name == *name));
            ensure!(!rows.is_empty(), Status::not_found("there is no such channel; see: photon notify list"));
            for row in &mut rows {
                let request = request(ChannelRequest { name: row.name.clone() }, timeout + DELIVERY_TIME);
                let failure = client.test_channel(request).await.err();
                row.error = failure.map(|status| status.message().to_owned()).unwrap_or_default();
            }
            output.rows(&rows)?;
            let failures = rows.iter().filter(|row| !row.error.is_empty()).count();
            ensure!(failures == 0, "{failures} of {} test notifications were not delivered", rows.len());
            remark("The test notification was delivered.");
            Ok(())
        }
    }
}

async fn list(client: &mut NotificationsClient<AuthChannel>, timeout: Duration) -> Result<Vec<ChannelRow>> {
    let response = client.list_channels(request(Empty {}, timeout)).await?;
    Ok(response.into_inner().channels.into_iter().map(ChannelRow::from).collect())
}

/// Reads an option's file. Errors omit the path, in case the user passed the secret itself.
pub(crate) fn read_option(option: &str, file: Option<&Path>) -> Result<String> {
    let Some(file) = file else {
        return Ok(String::new());
    };
    let text =
        read_text(file).map_err(|error| Misuse(format!("the file of {option} cannot be read: {error}")))?;
    let text = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    ensure!(!text.is_empty(), Misuse(format!("the file of {option} is empty")));
    Ok(text.to_owned())
}
