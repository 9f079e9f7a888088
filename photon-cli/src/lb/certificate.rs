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

/// Verbs on certificates.
#[derive(Debug, Subcommand)]
pub(super) enum CertificateVerb {
    /// Store a certificate with its private key, or get one from a CA; or store a CA or CRL by which clients or members are verified.
    Create(Create),
    /// List the certificates: which hosts they are for, and when they expire.
    List,
    /// Show a certificate. Its private key is not shown to anybody.
    Show {
        /// Its name or id.
        certificate: String,
    },
    /// Replace a certificate, for example by a renewed one, or rename it. Open connections continue.
    Update(Update),
    /// Delete a certificate; on a terminal it asks first. No listener or pool may use it.
    Delete {
        /// Its name or id.
        certificate: String,
        /// Do not ask.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        terms: Terms,
    },
}

/// A certificate as it shall be.
#[derive(Debug, Args)]
pub(super) struct Create {
    /// Its name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    name: String,
    /// The file with the certificate, and those that lead to its root: PEM, in any order.
    #[arg(long, value_name = "FILE", required_unless_present_any = ["ca", "crl", "acme"])]
    certificate: Option<PathBuf>,
    /// The file with its private key. Default: it is in the same file.
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    #[command(flatten)]
    instead: Instead,
    /// Describe it.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    wait: Wait,
}

/// What changes of a certificate.
#[derive(Debug, Args)]
pub(super) struct Update {
    /// Its name or id.
    #[arg(value_name = "CERTIFICATE")]
    named: String,
    /// The file with the new one.
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// The file with its private key. Default: it is in the same file, or as it was.
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    #[command(flatten)]
    instead: Instead,
    /// Give it another name.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Describe it.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    terms: Terms,
}

/// What can be given in place of a certificate's file.
#[derive(Debug, Args)]
struct Instead {
    /// In place of a certificate: hosts for which a CA signs one, which is renewed by itself. Repeat the option for more, or put commas
    /// between them.
    #[arg(long, value_name = "HOST", value_delimiter = ',', conflicts_with_all = ["certificate", "ca", "crl"])]
    acme: Vec<String>,
    /// In place of a certificate: a file with those of CAs, by which clients or members are verified.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["certificate", "crl"])]
    ca: Option<PathBuf>,
    /// In place of a certificate: a file with the lists of certificates that CAs have revoked.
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
