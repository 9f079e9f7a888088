//! `photon lb certificate`: server certificates for HTTPS listeners, and CAs and CRLs for verifying clients
//! and members.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use fiberlb_proto::v1::{
    Certificate, CertificateSpec, CreateCertificateRequest, DeleteCertificateRequest,
    ListCertificatesRequest, UpdateCertificateRequest,
};
use photon_runtime::{operator::NonInteractive, output::Row};
use serde::Serialize;
use time::OffsetDateTime;
use tonic::Code;

use super::{
    Session,
    acme::{AcmeRow, ChallengeArgs},
    change::{Wait, WriteOptions},
    check_response, collect_pages, https,
};
use crate::{outcome::report, question::confirm, selection::list::ProjectRow};

/// Subcommands for certificates.
#[derive(Debug, Subcommand)]
pub(super) enum CertificateCommand {
    /// Upload a certificate and private key, request one from a CA, or upload a CA or CRL for verifying
    /// clients or members.
    Create(Create),
    /// List certificates with their host names and expiry dates.
    List,
    /// Show a certificate. The private key is never shown.
    Show {
        /// Certificate name or ID.
        certificate: String,
    },
    /// Replace a certificate, e.g. after renewal, or rename it. Open connections are kept.
    Update(Update),
    /// Delete a certificate that no listener or pool uses. Asks for confirmation on a terminal.
    Delete {
        /// Certificate name or ID.
        certificate: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        write_options: WriteOptions,
    },
}

/// Specification of a certificate.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Certificate name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// PEM file with the certificate and its chain, in any order.
    #[arg(long, value_name = "FILE", required_unless_present_any = ["ca", "crl", "acme"])]
    certificate: Option<PathBuf>,
    /// Private key file. Default: the key in the certificate file.
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    #[command(flatten)]
    source: AlternativeSource,
    /// Description.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    wait: Wait,
}

/// Changes to a certificate.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Certificate name or ID.
    #[arg(value_name = "CERTIFICATE")]
    name_or_id: String,
    /// New certificate file.
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Private key file. Default: the key in the certificate file, or the current key.
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    #[command(flatten)]
    source: AlternativeSource,
    /// New name.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Description.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    write_options: WriteOptions,
}

/// Alternatives to a certificate file.
#[derive(Debug, Args)]
struct AlternativeSource {
    /// Instead of a file, request an automatically renewed ACME certificate for these host names. Repeatable
    /// or comma-separated.
    #[arg(long, value_name = "HOST", value_delimiter = ',', conflicts_with_all = ["certificate", "ca", "crl"])]
    acme: Vec<String>,
    #[command(flatten)]
    challenge: ChallengeArgs,
    /// Instead of a certificate, upload this CA bundle for verifying clients or members.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["certificate", "crl"])]
    ca: Option<PathBuf>,
    /// Instead of a certificate, upload this file of certificate revocation lists.
    #[arg(long, value_name = "FILE", conflicts_with = "certificate")]
    crl: Option<PathBuf>,
}

impl AlternativeSource {
    /// Builds the spec, reading all the given files.
    fn read(self, certificate: Option<&Path>, key: Option<&Path>) -> Result<CertificateSpec> {
        let spec = certificate.map(|certificate| https::read_certificate(certificate, key)).transpose()?;
        let ca = self.ca.as_deref().map(https::read_file);
        let crl = self.crl.as_deref().map(https::read_file);
        let ca = ca.transpose()?;
        let crl = crl.transpose()?;
        let acme = self.challenge.spec(self.acme)?;
        Ok(CertificateSpec { ca, crl, acme, ..spec.unwrap_or_default() })
    }
}

#[derive(Debug, Serialize)]
struct CertificateRow {
    id: String,
    project_id: String,
    name: String,
    description: String,
    dns_names: Vec<String>,
    not_before_unix_ms: i64,
    not_after_unix_ms: i64,
    fingerprint: String,
    certificate: String,
    crl: String,
    acme: Option<AcmeRow>,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

impl From<Certificate> for CertificateRow {
    fn from(certificate: Certificate) -> Self {
        Self {
            id: certificate.id,
            project_id: certificate.project_id,
            name: certificate.name,
            description: certificate.description,
            dns_names: certificate.dns_names,
            not_before_unix_ms: certificate.not_before_unix_ms,
            not_after_unix_ms: certificate.not_after_unix_ms,
            fingerprint: certificate.fingerprint,
            certificate: certificate.certificate,
            crl: certificate.crl,
            acme: certificate.acme.map(AcmeRow::from),
            version: certificate.version,
            created_unix_ms: certificate.created_unix_ms,
            updated_unix_ms: certificate.updated_unix_ms,
            updated_by: certificate.updated_by,
        }
    }
}

impl ProjectRow for CertificateRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for CertificateRow {
    const COLUMNS: &'static [&'static str] =
        &["CERTIFICATE", "HOSTS", "EXPIRES", "RENEWAL", "DESCRIPTION", "ACME CA"];

    fn cells(&self) -> Vec<String> {
        let expires = OffsetDateTime::from_unix_timestamp(self.not_after_unix_ms / 1_000);
        let is_placeholder = self.acme.as_ref().is_some_and(|acme| acme.placeholder);
        // The entry may contain only a key.
        let expires = expires.ok().filter(|_| !self.certificate.is_empty() && !is_placeholder);
        let renewal = self.acme.as_ref().map(|acme| acme.renewal(OffsetDateTime::now_utc()));
        vec![
            if self.name.is_empty() { self.id.clone() } else { self.name.clone() },
            self.dns_names.join(", "),
            expires.map(|expires| expires.date().to_string()).unwrap_or_default(),
            renewal.unwrap_or_default(),
            self.description.clone(),
            self.acme
                .as_ref()
                .and_then(|acme| acme.directory.split('/').nth(2))
                .unwrap_or_default()
                .to_owned(),
        ]
    }
}

/// Runs a `photon lb certificate` subcommand.
pub(super) async fn run(command: CertificateCommand, session: &Session) -> Result<()> {
    match command {
        CertificateCommand::Create(args) => create(args, session).await,
        CertificateCommand::List => list(session).await,
        CertificateCommand::Show { certificate } => {
            let certificate = session.certificate(&certificate).await?;
            Ok(session.output.row(&CertificateRow::from(certificate))?)
        }
        CertificateCommand::Update(args) => update(args, session).await,
        CertificateCommand::Delete { certificate, yes, write_options } => {
            delete(&certificate, yes, &write_options, session).await
        }
    }
}

async fn create(args: Create, session: &Session) -> Result<()> {
    let Create { name, certificate, key, source, description, wait } = args;
    source.challenge.ensure_supported(session).await?;
    let spec = source.read(certificate.as_deref(), key.as_deref())?;
    let wait_for_acme = spec.acme.is_some() && !wait.no_wait;
    let spec = Some(CertificateSpec { name: Some(name.clone()), description, ..spec });
    let request = CreateCertificateRequest { project: session.project(), spec };
    let response = session.client.certificates().create_certificate(session.request(request)).await;
    let already_exists = response.as_ref().is_err_and(|status| status.code() == Code::AlreadyExists);
    let certificate = check_response(response, || match already_exists {
        true => {
            let hint = session.command(&["certificate", "update", &name, "--certificate", "FILE"]);
            format!("certificate {name} was not created; replace the old one: {hint}")
        }
        false => format!("certificate {name} was not created"),
    })?;
    show(certificate, wait_for_acme, session).await
}

/// Prints a created or updated certificate. With `wait_for_acme`, first waits until the CA has issued it.
async fn show(certificate: Certificate, wait_for_acme: bool, session: &Session) -> Result<()> {
    let (certificate, outcome) = match wait_for_acme {
        true => session.wait_until_issued(&certificate.id, &certificate.fingerprint).await?,
        false => (certificate, Ok(())),
    };
    session.output.row(&CertificateRow::from(certificate))?;
    outcome
}

async fn list(session: &Session) -> Result<()> {
    let certificates = collect_pages(async |page_token| {
        let request = ListCertificatesRequest { project: session.project(), page_size: 0, page_token };
        let response = session.client.certificates().list_certificates(session.request(request)).await;
        let page = check_response(response, || "the certificates cannot be listed".to_owned())?;
        Ok((page.certificates, page.next_page_token))
    });
    let rows: Vec<_> = certificates.await?.into_iter().map(CertificateRow::from).collect();
    session.print_list(&rows).await
}

async fn update(args: Update, session: &Session) -> Result<()> {
    let Update { name_or_id, certificate, key, source, name, description, write_options } = args;
    source.challenge.ensure_supported(session).await?;
    let keeps_challenge = !source.challenge.is_given();
    let mut files = source.read(certificate.as_deref(), key.as_deref())?;
    if let Some(spec) = files.acme.as_mut().filter(|_| keeps_challenge)
        && let Some(current) = session.certificate(&name_or_id).await?.acme
    {
        spec.challenge = current.challenge;
        spec.dns_alias = current.dns_alias;
    }
    let wait_for_acme = files.acme.is_some() && !write_options.wait.no_wait;
    let request = UpdateCertificateRequest {
        project: session.project(),
        certificate: name_or_id.clone(),
        spec: Some(CertificateSpec { name, description, ..files }),
        expected_version: write_options.if_version,
    };
    session.announce("Certificates/UpdateCertificate", &request).await;
    let response = session.client.certificates().update_certificate(session.request(request)).await;
    let certificate = check_response(response, || format!("certificate {name_or_id} was not changed"))?;
    session.wait_until_applied(certificate.version, &write_options.wait).await?;
    show(certificate, wait_for_acme, session).await
}

async fn delete(name_or_id: &str, yes: bool, write_options: &WriteOptions, session: &Session) -> Result<()> {
    confirm(
        &format!("This deletes certificate {name_or_id} with its private key."),
        yes,
        NonInteractive::Done,
    )?;
    let project = session.project();
    let certificate = name_or_id.to_owned();
    let request =
        DeleteCertificateRequest { project, certificate, expected_version: write_options.if_version };
    let response = session.client.certificates().delete_certificate(session.request(request)).await;
    let response = check_response(response, || format!("certificate {name_or_id} was not deleted"))?;
    session.wait_until_applied(response.version, &write_options.wait).await?;
    Ok(report(&format!("deleted {name_or_id}"))?)
}
