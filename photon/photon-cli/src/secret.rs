//! `photon secret`: replaces the secrets that the nodes share.

use std::{
    cell::RefCell,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand, builder::PossibleValuesParser};
use photon_client::{reporter::Reporter, session::is_login, timestamp::format_time};
use photon_cluster::{
    cloud::{Empty, ListSecretsResponse, ReplaceSecretRequest, SharedSecret, secrets_client::SecretsClient},
    secrets::Kind,
};
use photon_runtime::{
    operator::{NonInteractive, confirm},
    pki::write_private,
};
use serde::Serialize;
use tokio::time::sleep;
use tonic::Code;

use crate::{
    connect::AuthChannel,
    context::{self, Context},
    convention::duration,
    convention::json,
    failure::Misuse,
    outcome::report,
    output::{Output, Row, remark},
    user::Voter,
};

pub(crate) const EXAMPLES: &str = "Examples:
  photon secret replace operator-token
  photon secret replace ca --prepare
  photon secret ca > ca.crt
  photon secret replace all";
const ALL: &str = "all";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
const UNPREPARED_CA: &str = "Clients outside the cloud fail until they have the new CA file; to hand it out first, use \
                             `photon secret replace ca --prepare`.";
const TOKEN_REPLACED: &str =
    "this context's token is no longer valid; the new one is in pki/admin.token on the voters";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the shared secrets, and the progress of their replacement.
    List,
    /// Replace a secret on all nodes, and wait until none accepts the old one.
    Replace(Replace),
    /// Print the CA certificates that clients should trust.
    Ca,
    /// List the projects' secrets and the backup repositories that a stolen voter reveals.
    Exposed,
}

/// Arguments of `photon secret replace`.
#[derive(Debug, Args)]
pub(crate) struct Replace {
    /// The secret.
    #[arg(ignore_case = true, value_parser = PossibleValuesParser::new(Kind::ALL.iter().map(|kind| kind.name()).chain([ALL])))]
    secret: String,
    /// For the CA: stop before the nodes use the new one, so that clients can get it first.
    #[arg(long)]
    prepare: bool,
    /// Do not ask before replacing a CA that was not prepared.
    #[arg(long)]
    yes: bool,
    /// How long to wait for each secret. The cloud continues afterwards.
    #[arg(long = "wait", alias = "wait-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u64>, default_value = "5m")]
    wait_s: u64,
}

#[derive(Debug, Serialize)]
struct SecretRow {
    secret: String,
    state: String,
    requested: Option<String>,
    waiting_for: Vec<String>,
    absent_nodes: Vec<String>,
}

impl From<SharedSecret> for SecretRow {
    fn from(secret: SharedSecret) -> Self {
        Self {
            secret: secret.secret_kind,
            state: secret.state,
            requested: (secret.requested_unix_ms > 0).then(|| format_time(secret.requested_unix_ms)),
            waiting_for: secret.waiting_for,
            absent_nodes: secret.absent_nodes,
        }
    }
}

impl Row for SecretRow {
    const COLUMNS: &'static [&'static str] = &["SECRET", "STATE", "REQUESTED", "ABSENT", "WAITING FOR"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.secret.clone(),
            self.state.clone(),
            self.requested.clone().unwrap_or_default(),
            self.absent_nodes.join(", "),
            self.waiting_for.join("; "),
        ]
    }
}

#[derive(Debug, Serialize)]
struct ExposedRow {
    #[serde(flatten, serialize_with = "json::project_name")]
    project: String,
    kind: String,
    name: String,
}

impl Row for ExposedRow {
    const COLUMNS: &'static [&'static str] = &["PROJECT", "KIND", "NAME"];

    fn cells(&self) -> Vec<String> {
        vec![self.project.clone(), self.kind.clone(), self.name.clone()]
    }
}

pub(crate) async fn run(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let mut client = Client::connect(context::load(context)?, timeout_s)?;
    match command {
        Command::List => {
            let rows: Vec<_> = client.list().await?.secrets.into_iter().map(SecretRow::from).collect();
            Ok(output.rows(&rows)?)
        }
        Command::Replace(replace) => replace.run(&mut client, output).await,
        Command::Ca => Ok(report(client.list().await?.ca_pem.trim_end())?),
        Command::Exposed => client.print_exposed(output).await,
    }
}

impl Replace {
    async fn run(&self, client: &mut Client, output: Output) -> Result<()> {
        let selected = Kind::from_name(&self.secret);
        let kinds = if selected.is_some() { selected.as_slice() } else { Kind::ALL };
        ensure!(
            !self.prepare || kinds.contains(&Kind::Ca),
            Misuse("--prepare applies only to the CA".to_owned())
        );
        if kinds.contains(&Kind::Ca) && !self.prepare && client.status(Kind::Ca).await?.state != "prepared" {
            confirm(UNPREPARED_CA, self.yes, NonInteractive::Refused)?;
        }
        for kind in kinds {
            let message = self.replace(client, *kind).await?;
            // The result of replacing all is the list at the end.
            match selected {
                Some(_) => report(&message)?,
                None => remark(&message),
            }
        }
        remark("Take a new backup: one that is restored on a new host brings back the secrets of its time.");
        if selected.is_none() {
            remark("A stolen voter still reveals the following, which their owners must replace.");
            client.print_exposed(output).await?;
        }
        Ok(())
    }

    async fn replace(&self, client: &mut Client, kind: Kind) -> Result<String> {
        let name = kind.name();
        let prepare = self.prepare && kind == Kind::Ca;
        let before = client.status(kind).await?;
        let request = client.voter.request(ReplaceSecretRequest { secret_kind: name.to_owned(), prepare });
        client.api().replace_secret(request).await?;
        let progress = RefCell::new(format!("replacing {name}"));
        let started = Instant::now();
        let wait = async {
            loop {
                let status = client.status(kind).await?;
                // After a failover, the voter may not know of the request yet.
                let is_stale =
                    before.state == "replaced" && status.requested_unix_ms == before.requested_unix_ms;
                match status.state.as_str() {
                    "replaced" if !is_stale => return Ok(status),
                    "prepared" if prepare => return Ok(status),
                    "compromised" => {
                        bail!("a node was removed meanwhile, and may have the new {name}; run this again")
                    }
                    _ => {}
                }
                let waiting: String =
                    status.waiting_for.iter().map(|reason| format!("; waiting for {reason}")).collect();
                ensure!(
                    started.elapsed().as_secs() < self.wait_s,
                    "the cloud is still replacing {name}{waiting}; see photon secret list"
                );
                progress.replace(format!("replacing {name}{waiting}"));
                sleep(POLL_INTERVAL).await;
            }
        };
        let status = Reporter::Terminal.with_progress(wait, || progress.borrow().clone()).await?;
        let mut message = format!("{} {name}", status.state);
        if !status.absent_nodes.is_empty() {
            let nodes = status.absent_nodes.join(", ");
            message = format!("{message}; these nodes do not answer, and catch up when they return: {nodes}");
        }
        if kind == Kind::Ca {
            let next = if prepare { " Then: photon secret replace ca" } else { "" };
            remark(&format!(
                "Give clients the output of `photon secret ca`, and users their pki/user-NAME.crt.{next}"
            ));
        }
        Ok(message)
    }
}

/// A connection to a voter that outlives the replacement of its own credentials.
struct Client {
    voter: Voter,
    timeout_s: u64,
}

impl Client {
    fn connect(context: Context, timeout_s: u64) -> Result<Self> {
        Ok(Self { voter: Voter::connect(context, timeout_s)?, timeout_s })
    }

    fn api(&self) -> SecretsClient<AuthChannel> {
        SecretsClient::new(self.voter.channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX)
    }

    /// Also keeps the CA file of a login current.
    async fn list(&mut self) -> Result<ListSecretsResponse> {
        let mut result = self.api().list_secrets(self.voter.request(Empty {})).await;
        if result.is_err() {
            // The context's files may have changed.
            *self = Self::connect(self.voter.context.clone(), self.timeout_s)?;
            result = self.api().list_secrets(self.voter.request(Empty {})).await;
        }
        let context = &self.voter.context;
        let list = match result {
            Err(status)
                if status.code() == Code::Unauthenticated
                    && photon_client::session::read(context).is_none() =>
            {
                return Err(status).context(TOKEN_REPLACED);
            }
            result => result?.into_inner(),
        };
        if is_login(context) && std::fs::read_to_string(&context.ca)? != list.ca_pem {
            write_private(&context.ca, list.ca_pem.as_bytes())?;
        }
        Ok(list)
    }

    async fn status(&mut self, kind: Kind) -> Result<SharedSecret> {
        let status = self.list().await?.secrets.into_iter().find(|secret| secret.secret_kind == kind.name());
        status.with_context(|| format!("the cloud has no secret {}", kind.name()))
    }

    async fn print_exposed(&self, output: Output) -> Result<()> {
        let response = self.api().list_exposed_secrets(Empty {}).await?.into_inner();
        let secrets = response.secrets.into_iter();
        let rows: Vec<_> = secrets
            .map(|secret| ExposedRow { project: secret.project, kind: secret.kind, name: secret.name })
            .collect();
        output.rows(&rows)?;
        remark(
            "It also reveals the data on its disks, instances' user data, and the hashes of users' passwords.",
        );
        ensure!(
            response.errors.is_empty(),
            "the list is incomplete ({}); repeat it with: photon secret exposed",
            response.errors.join("; ")
        );
        Ok(())
    }
}
