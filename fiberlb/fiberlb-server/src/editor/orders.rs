//! Changes of certificates that come from a CA: what people ask for, who orders it, and what has come of it.
//!
//! A process changes an order only while it has the claim. Whoever asks for other hosts, brings a certificate or deletes it takes the claim
//! away, and the process finds out at its next step.

use std::collections::BTreeSet;

use fiberlb_proto::v1::CertificateSpec;
use metadata_store::Version;
use photon_records::unix_ms;
use tonic::Status;
use uuid::Uuid;

use super::{Author, Change, EditError, Editor, certificates::files, transaction::Transaction};
use crate::{
    acme::{Failure, NOBODY_ANSWERS},
    certificates::{Pair, Vault},
    metadata::{
        acme::{AcmeRecord, OrderRecord},
        keys::{self, Kind},
        records::{CertificateRecord, ListenerProtocol, ListenerRecord},
    },
    spec::{self, Invalid},
};

const FIELD: &str = "acme";

/// Takes an order upon itself.
#[derive(Debug)]
pub(crate) struct ClaimOrder {
    pub(crate) certificate: Uuid,
    pub(crate) claim: Uuid,
    /// The time that the record had when the certificate was found due. It may lie too far ahead to count.
    pub(crate) looked_at_unix_ms: u64,
    /// Whether anybody could answer the CA. If not, that is noted, and nobody orders.
    pub(crate) is_answered: bool,
}

impl Change for ClaimOrder {
    /// What is to be ordered; `None`: nothing, at least not by this process.
    type Made = Option<CertificateRecord>;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let key = keys::object(Kind::Certificate, transaction.project, self.certificate);
        let Some((version, record)) = transaction.records.read::<CertificateRecord>(&key).await? else {
            return Ok(None);
        };
        let claimed = |acme: AcmeRecord| acme.claimed(self.claim, self.looked_at_unix_ms, unix_ms());
        let Some(acme) = record.acme.clone().and_then(claimed) else { return Ok(None) };
        if self.is_answered || acme.uses_dns() {
            let record = CertificateRecord { acme: Some(acme), ..record };
            transaction.records.replace(key, version, &record)?;
            return Ok(Some(record));
        }
        let is_said = record.acme.as_ref().is_some_and(|acme| acme.failure == NOBODY_ANSWERS);
        if !is_said {
            let acme = AcmeRecord { failure: NOBODY_ANSWERS.to_owned(), claim: None, ..acme };
            transaction.records.replace(key, version, &CertificateRecord { acme: Some(acme), ..record })?;
        }
        Ok(None)
    }
}

/// How far an order is.
#[derive(Debug)]
pub(crate) enum Step {
    /// The CA waits for answers.
    Asked(OrderRecord),
    /// The certificate is there.
    Issued {
        chain: String,
        sealed_key: String,
        renewal_unix_ms: u64,
    },
    Failed(Failure),
    /// Somebody else is to go on with it.
    Left,
}

/// Notes how far an order is, for who has its claim.
#[derive(Debug)]
pub(crate) struct NoteOrder {
    pub(crate) certificate: Uuid,
    pub(crate) claim: Uuid,
    pub(crate) step: Step,
}

impl Change for NoteOrder {
    /// Whether the claim was still there. If not, nothing is changed.
    type Made = bool;
    const IS_MAINTENANCE: bool = true;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<bool, EditError> {
        let key = keys::object(Kind::Certificate, transaction.project, self.certificate);
        let Some((version, mut record)) = transaction.records.read::<CertificateRecord>(&key).await? else {
            return Ok(false);
        };
        let Some(acme) = record.acme.take().filter(|acme| acme.is_claimed_by(self.claim)) else {
            return Ok(false);
        };
        record.acme = Some(match &self.step {
            Step::Asked(order) => AcmeRecord { order: Some(order.clone()), ..acme },
            Step::Issued { chain, sealed_key, renewal_unix_ms } => {
                record.stamp = transaction.restamp(&record.stamp);
                (record.chain, record.sealed_key) = (chain.clone(), sealed_key.clone());
                acme.issued(*renewal_unix_ms)
            }
            Step::Failed(failure) => acme.failed(failure, unix_ms(), rand::random()),
            Step::Left => AcmeRecord { claim: None, ..acme },
        });
        transaction.records.replace(key, version, &record)?;
        Ok(true)
    }
}

impl Editor {
    /// Takes certificates that are to come from a CA. Without it, nobody would order them.
    pub(crate) fn ordering(self) -> Self {
        Self { takes_orders: true, ..self }
    }

    /// What private keys are sealed in.
    pub(crate) fn vault(&self) -> &Vault {
        &self.vault
    }

    /// The listeners of a project that can answer a CA.
    pub(crate) async fn answering(&self, project: &str) -> Result<BTreeSet<Uuid>, EditError> {
        let listeners = self.objects::<ListenerRecord>(Kind::Listener, project).await?;
        let answering = listeners.into_iter().filter(|listener| listener.record.answers_cas());
        Ok(answering.map(|listener| listener.id).collect())
    }

    /// Carries out a change of an order, as nobody in particular.
    pub(crate) async fn order<C: Change>(
        &self,
        project: &str,
        change: &C,
    ) -> Result<(C::Made, Version), EditError> {
        let author = Author { name: "acme".to_owned(), is_operator: false };
        self.edit(project, &author, change).await
    }
}

impl ListenerRecord {
    /// Whether it can tell a CA that a host is ours.
    pub(crate) fn answers_cas(&self) -> bool {
        self.is_enabled && self.protocol == ListenerProtocol::TerminatedHttps
    }
}

impl Transaction<'_, '_> {
    /// FiberLB writes DNS-01 records with its own credentials, so the author must be allowed to edit the zones.
    async fn ensure_zones_editable(&self, hosts: &[String]) -> Result<(), Status> {
        for host in hosts {
            if !self.reach.is_operator {
                self.cloud.dns.check_dns01(self.project, host).await?;
            }
            self.cloud.set_acme_challenge(host, "", false).await?;
        }
        Ok(())
    }

    /// The record with what is to come from a CA, if a specification has something of that kind. Until it comes, the certificate of before is
    /// shown, or a placeholder.
    pub(super) async fn ordered(
        &mut self,
        id: Uuid,
        spec: &CertificateSpec,
        record: &CertificateRecord,
    ) -> Result<Option<CertificateRecord>, EditError> {
        let Some(wanted) = &spec.acme else { return Ok(None) };
        if !self.takes_orders {
            return Err(EditError::NoCa);
        }
        let refuse = |accepted: &str| Err(Invalid::new(FIELD, "a list of hosts", accepted).into());
        let given = files(spec);
        if given.certificate.or(given.private_key).or(spec.ca.as_deref()).or(spec.crl.as_deref()).is_some() {
            return refuse("either ACME or certificate files");
        }
        let is_other = record.sealed_key.is_empty() && !(record.chain.is_empty() && record.crl.is_empty());
        if is_other {
            return refuse("no value for a CA bundle or CRL");
        }
        let hosts = spec::hosts(&wanted.dns_names)?;
        let before = record.acme.clone().unwrap_or_default();
        let mut acme = before.asked(hosts, unix_ms());
        acme.is_restricted = acme.uses_dns() && !self.reach.is_operator;
        self.name_users.push((Kind::Certificate, id));
        self.orders.push(acme.hosts.clone());
        Box::pin(self.charge_order()).await?;
        if acme.uses_dns() {
            Box::pin(self.ensure_zones_editable(&acme.hosts)).await?;
        }
        if !record.chain.is_empty() && !acme.is_placeholder {
            return Ok(Some(CertificateRecord { acme: Some(acme), ..record.clone() }));
        }
        let made =
            Pair::placeholder(&acme.hosts).map_err(|error| Invalid::new(FIELD, error, "valid host names"))?;
        let (chain, sealed_key) = (made.pem(), self.vault.seal(id, &made.key)?);
        let acme = Some(AcmeRecord { is_placeholder: true, ..acme });
        Ok(Some(CertificateRecord { chain, sealed_key, acme, ..record.clone() }))
    }
}

#[cfg(test)]
mod tests;
