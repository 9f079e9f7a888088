//! `photon lb acme`: the CA that issues the certificates of all projects.

use std::path::Path;

use anyhow::{Result, ensure};
use clap::Subcommand;
use fiberlb_proto::v1::{
    AcmeCa, DisableAcmeRequest, EnableAcmeRequest, GetAcmeCaRequest, acme_cas_client::AcmeCasClient,
};
use photon_runtime::{operator::NonInteractive, output::Row};
use serde::Serialize;
use tonic::Code;

use super::{Session, check_response, https::read_text};
use crate::question::confirm;

#[derive(Debug, Subcommand)]
pub(super) enum AcmeCommand {
    /// Enable automatic certificates or change their CA, and accept its terms of service. Administrators only.
    Enable {
        /// URL of the CA's directory. Default: the current one, or Let's Encrypt.
        #[arg(long, value_name = "URL")]
        directory: Option<String>,
        /// Email address for notices from the CA. An empty string clears it.
        #[arg(long, value_name = "EMAIL")]
        contact: Option<String>,
        /// PEM file with the root certificates for a private CA's server. An empty string restores the system's
        /// trust store.
        #[arg(long, value_name = "FILE")]
        roots: Option<String>,
    },
    /// Show the CA in use.
    Show,
    /// Stop ordering and renewing certificates. Asks for confirmation on a terminal.
    Disable {
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Serialize)]
struct CaRow {
    enabled: bool,
    directory: String,
    contact: String,
    roots: String,
    from_config_file: bool,
}

impl Row for CaRow {
    const COLUMNS: &'static [&'static str] = &["ACME", "DIRECTORY", "CONTACT"];

    fn cells(&self) -> Vec<String> {
        let state = match (self.enabled, self.from_config_file) {
            (false, _) => "disabled",
            (true, false) => "enabled",
            (true, true) => "enabled by the configuration file",
        };
        vec![state.to_owned(), self.directory.clone(), self.contact.clone()]
    }
}

pub(super) async fn run(command: AcmeCommand, session: &Session) -> Result<()> {
    let mut client = AcmeCasClient::new(session.client.channel.clone());
    let (response, failure) = match command {
        AcmeCommand::Enable { directory, contact, roots } => {
            let roots = match roots {
                Some(file) if !file.is_empty() => Some(read_text(Path::new(&file))?),
                unchanged_or_cleared => unchanged_or_cleared,
            };
            let request = session.request(EnableAcmeRequest { directory, contact, roots });
            (client.enable_acme(request).await, "ACME was not enabled")
        }
        AcmeCommand::Show => {
            (client.get_acme_ca(session.request(GetAcmeCaRequest {})).await, "the CA cannot be shown")
        }
        AcmeCommand::Disable { yes } => {
            confirm("This stops the renewal of all projects' certificates.", yes, NonInteractive::Done)?;
            (client.disable_acme(session.request(DisableAcmeRequest {})).await, "ACME was not disabled")
        }
    };
    let AcmeCa { enabled, directory, contact, roots, from_config_file } =
        check_response(response, || failure.to_owned())?;
    Ok(session.output.row(&CaRow { enabled, directory, contact, roots, from_config_file })?)
}

impl Session {
    /// Fails if the server is older than feature level 6, and would silently ignore `option`.
    pub(super) async fn ensure_server_knows(&self, option: &str) -> Result<()> {
        let mut client = AcmeCasClient::new(self.client.channel.clone());
        let response = client.get_acme_ca(self.request(GetAcmeCaRequest {})).await;
        let is_older = response.is_err_and(|status| status.code() == Code::Unimplemented);
        ensure!(!is_older, "{option} needs a newer FiberLB; upgrade all nodes first");
        Ok(())
    }
}
