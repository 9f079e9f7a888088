//! `photon lb certificate`: what listeners show clients that speak HTTPS, and what others are verified by.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use fiberlb_proto::v1::{
    Certificate, CertificateSpec, CreateCertificateRequest, DeleteCertificateRequest,
    ListCertificatesRequest, UpdateCertificateRequest,
};
use photon_runtime::{
    operator::{Alone, confirm},
    output::Row,
};
use serde::Serialize;
use time::OffsetDateTime;
use tonic::Code;

use super::{
    Session, all, answer,
    change::{Terms, Wait},
    https,
    issue::{self, AcmeRow},
};
use crate::outcome::report;

/// Subcommands for certificates.
#[derive(Debug, Subcommand)]
pub(super) enum CertificateVerb {
    /// Upload a certificate and private key, request one from a CA, or upload a CA or CRL for verifying clients or members.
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
        terms: Terms,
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
    instead: Instead,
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
    named: String,
    /// New certificate file.
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Private key file. Default: the key in the certificate file, or the current key.
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    #[command(flatten)]
    instead: Instead,
    /// New name.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Description.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    terms: Terms,
}

/// What can be given in place of a certificate's file.
#[derive(Debug, Args)]
struct Instead {
    /// Instead of a file, request an automatically renewed ACME certificate for these host names. Repeatable or comma-separated.
    #[arg(long, value_name = "HOST", value_delimiter = ',', conflicts_with_all = ["certificate", "ca", "crl"])]
    acme: Vec<String>,
    /// Instead of a certificate, upload this CA bundle for verifying clients or members.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["certificate", "crl"])]
    ca: Option<PathBuf>,
    /// Instead of a certificate, upload this file of certificate revocation lists.
    #[arg(long, value_name = "FILE", conflicts_with = "certificate")]
    crl: Option<PathBuf>,
}

impl Instead {
    /// What was given, with what is in the files.
    fn read(self, certificate: Option<&Path>, key: Option<&Path>) -> Result<CertificateSpec> {
        let spec = certificate.map(|certificate| https::read(certificate, key)).transpose()?;
        let (ca, crl) = (self.ca.as_deref().map(https::file), self.crl.as_deref().map(https::file));
        let (ca, crl, acme) = (ca.transpose()?, crl.transpose()?, issue::spec(self.acme));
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

impl Row for CertificateRow {
    const COLUMNS: &'static [&'static str] = &["CERTIFICATE", "HOSTS", "EXPIRES", "RENEWAL", "DESCRIPTION"];

    fn cells(&self) -> Vec<String> {
        let expires = OffsetDateTime::from_unix_timestamp(self.not_after_unix_ms / 1_000);
        let is_placeholder = self.acme.as_ref().is_some_and(|acme| acme.placeholder);
        // Somebody may have stored just a key.
        let expires = expires.ok().filter(|_| !self.certificate.is_empty() && !is_placeholder);
        let renewal = self.acme.as_ref().map(|acme| acme.renewal(OffsetDateTime::now_utc()));
        vec![
            if self.name.is_empty() { self.id.clone() } else { self.name.clone() },
            self.dns_names.join(", "),
            expires.map(|expires| expires.date().to_string()).unwrap_or_default(),
            renewal.unwrap_or_default(),
            self.description.clone(),
        ]
    }
}

/// Carries out a verb on certificates.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(super) async fn run(verb: CertificateVerb, session: &Session) -> Result<()> {
    match verb {
        CertificateVerb::Create(wanted) => create(wanted, session).await,
        CertificateVerb::List => list(session).await,
        CertificateVerb::Show { certificate } => {
            let found = session.certificate(&certificate).await?;
            Ok(session.output.row(&CertificateRow::from(found))?)
        }
        CertificateVerb::Update(wanted) => update(wanted, session).await,
        CertificateVerb::Delete { certificate, yes, terms } => {
            delete(&certificate, yes, &terms, session).await
        }
    }
}

async fn create(wanted: Create, session: &Session) -> Result<()> {
    let Create { name, certificate, key, instead, description, wait } = wanted;
    let spec = instead.read(certificate.as_deref(), key.as_deref())?;
    let is_ordered = spec.acme.is_some() && !wait.no_wait;
    let spec = Some(CertificateSpec { name: Some(name.clone()), description, ..spec });
    let request = CreateCertificateRequest { project: session.project(), spec };
    let created = session.client.certificates().create_certificate(session.request(request)).await;
    let is_there = created.as_ref().is_err_and(|status| status.code() == Code::AlreadyExists);
    let created = answer(created, || match is_there {
        true => {
            let next = session.command(&["certificate", "update", &name, "--certificate", "FILE"]);
            format!("certificate {name} was not created; replace the old one: {next}")
        }
        false => format!("certificate {name} was not created"),
    })?;
    show(created, is_ordered, session).await
}

/// Shows a certificate after a change; one that `is_ordered`, once the CA has signed it.
async fn show(changed: Certificate, is_ordered: bool, session: &Session) -> Result<()> {
    let (found, outcome) = match is_ordered {
        true => session.until_issued(&changed.id, &changed.fingerprint).await?,
        false => (changed, Ok(())),
    };
    session.output.row(&CertificateRow::from(found))?;
    outcome
}

async fn list(session: &Session) -> Result<()> {
    let certificates = all(async |page_token| {
        let request = ListCertificatesRequest { project: session.project(), page_size: 0, page_token };
        let listed = session.client.certificates().list_certificates(session.request(request)).await;
        let page = answer(listed, || "the certificates cannot be listed".to_owned())?;
        Ok((page.certificates, page.next_page_token))
    });
    let rows: Vec<_> = certificates.await?.into_iter().map(CertificateRow::from).collect();
    Ok(session.output.rows(&rows)?)
}

async fn update(wanted: Update, session: &Session) -> Result<()> {
    let Update { named, certificate, key, instead, name, description, terms } = wanted;
    let files = instead.read(certificate.as_deref(), key.as_deref())?;
    let is_ordered = files.acme.is_some() && !terms.wait.no_wait;
    let request = UpdateCertificateRequest {
        project: session.project(),
        certificate: named.clone(),
        spec: Some(CertificateSpec { name, description, ..files }),
        expected_version: terms.if_version,
    };
    let updated = session.client.certificates().update_certificate(session.request(request)).await;
    let updated = answer(updated, || format!("certificate {named} was not changed"))?;
    session.until_served(updated.version, &terms.wait).await?;
    show(updated, is_ordered, session).await
}

async fn delete(named: &str, yes: bool, terms: &Terms, session: &Session) -> Result<()> {
    confirm(&format!("This deletes certificate {named} with its private key."), yes, Alone::Done)?;
    let (project, certificate) = (session.project(), named.to_owned());
    let request = DeleteCertificateRequest { project, certificate, expected_version: terms.if_version };
    let deleted = session.client.certificates().delete_certificate(session.request(request)).await;
    let is_used = deleted.as_ref().is_err_and(|status| {
        status.code() == Code::FailedPrecondition && status.message().contains("by listener ")
    });
    let deleted = answer(deleted, || match is_used {
        true => {
            let next = session.command(&["listener", "update", "LISTENER", "--certificate", "NAME"]);
            format!("certificate {named} was not deleted; give the listener another one: {next}")
        }
        false => format!("certificate {named} was not deleted"),
    })?;
    session.until_served(deleted.version, &terms.wait).await?;
    Ok(report(&format!("deleted {named}"))?)
}
