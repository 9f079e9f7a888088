//! `photon oidc`: the provider through which users log in.

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use clap::{Args, Subcommand};
use photon_cluster::cloud::{
    Empty, OidcSettings, SetProviderRequest, single_sign_on_client::SingleSignOnClient,
};
use photon_runtime::operator::{NonInteractive, confirm};
use serde::Serialize;
use tonic::Status;

use super::Voter;
use crate::{
    connect::{AuthChannel, request},
    context,
    notify::read_option,
    outcome::report,
    output::{Output, Row, remark},
};

pub(crate) const EXAMPLES: &str = "Examples:
  photon oidc set --issuer https://id.example.org --client-id photon --client-secret-file secret.txt
  photon role grant editor --group developers --project shop
  photon oidc show
  photon oidc delete";
/// How long a voter may wait for the provider's discovery document and keys.
const DISCOVERY_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Set the provider. Options that are left out get their defaults; only the secret is kept.
    Set(Box<Provider>),
    /// Show the provider, without its client secret.
    Show,
    /// Remove the provider, and end the sessions of its users.
    #[command(alias = "remove")]
    Delete {
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
}

/// Arguments of `photon oidc set`.
#[derive(Debug, Args)]
pub(crate) struct Provider {
    /// Issuer URL, exactly as in the provider's discovery document.
    #[arg(long, value_name = "URL")]
    issuer: String,
    /// The ID of the cloud's client at the provider.
    #[arg(long, value_name = "ID")]
    client_id: String,
    /// File with the client's secret. Default: the stored one, if the issuer and client ID are unchanged.
    #[arg(long, value_name = "FILE")]
    client_secret_file: Option<PathBuf>,
    /// Scopes besides openid, separated by commas. Default: profile, email, and groups if the provider has it.
    #[arg(long, value_name = "SCOPES", value_delimiter = ',')]
    scopes: Vec<String>,
    /// The claim that names a new user.
    #[arg(long, value_name = "CLAIM", default_value = "email")]
    name_claim: String,
    /// The claim that lists a user's groups.
    #[arg(long, value_name = "CLAIM", default_value = "groups")]
    groups_claim: String,
    /// CA certificate of the provider. Default: the voters' trust stores.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

#[derive(Debug, Serialize)]
struct ProviderRow {
    issuer: String,
    client_id: String,
    has_client_secret: bool,
    scopes: Vec<String>,
    name_claim: String,
    groups_claim: String,
    ca_pem: String,
}

impl From<OidcSettings> for ProviderRow {
    fn from(settings: OidcSettings) -> Self {
        let OidcSettings {
            issuer,
            client_id,
            has_client_secret,
            scopes,
            name_claim,
            groups_claim,
            ca_pem,
            ..
        } = settings;
        Self { issuer, client_id, has_client_secret, scopes, name_claim, groups_claim, ca_pem }
    }
}

impl Row for ProviderRow {
    const COLUMNS: &'static [&'static str] =
        &["ISSUER", "CLIENT ID", "SECRET", "SCOPES", "NAME CLAIM", "GROUPS CLAIM"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.issuer.clone(),
            self.client_id.clone(),
            if self.has_client_secret { "stored" } else { "none" }.to_owned(),
            self.scopes.join(","),
            self.name_claim.clone(),
            self.groups_claim.clone(),
        ]
    }
}

impl Voter {
    pub(super) fn single_sign_on(&self) -> SingleSignOnClient<AuthChannel> {
        SingleSignOnClient::new(self.channel.clone()).max_decoding_message_size(super::RESPONSE_BYTES_MAX)
    }
}

pub(crate) async fn run(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let voter = Voter::connect(context::load(context)?, timeout_s)?;
    let mut client = voter.single_sign_on();
    let response = match command {
        Command::Set(provider) => {
            let message = SetProviderRequest {
                client_secret: read_option("--client-secret-file", provider.client_secret_file.as_deref())?,
                ca_pem: read_option("--ca", provider.ca.as_deref())?,
                issuer: provider.issuer,
                client_id: provider.client_id,
                scopes: provider.scopes,
                name_claim: provider.name_claim,
                groups_claim: provider.groups_claim,
            };
            client.set_provider(request(message, voter.timeout + DISCOVERY_TIME)).await?
        }
        Command::Show => client.get_provider(voter.request(Empty {})).await?,
        Command::Delete { yes } => {
            confirm("This ends the sessions of the provider's users.", yes, NonInteractive::Done)?;
            client.remove_provider(voter.request(Empty {})).await?;
            return Ok(report("removed the provider")?);
        }
    };
    let settings = response.into_inner();
    if settings.issuer.is_empty() {
        return Err(Status::not_found("no provider is set; see: photon oidc set --help").into());
    }
    if settings.group_roles.is_empty() {
        remark(
            "No group has a role yet. Give one with: photon role grant editor --group NAME --project NAME",
        );
    }
    output.row(&ProviderRow::from(settings))?;
    voter.remark_login_command("--oidc");
    Ok(())
}
