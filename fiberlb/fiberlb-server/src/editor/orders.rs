//! Changes to ACME certificates: requesting one, claiming its order, and recording the order's progress.
//!
//! A process changes an order only while it holds the claim. Changing the hosts, uploading a certificate or
//! deleting it revokes the claim, which the process notices at its next step.

use fiberlb_proto::v1::CertificateSpec;
use metadata_store::Version;
use photon_records::{read, unix_ms};
use uuid::Uuid;

use super::{Author, Change, EditError, Editor, certificates::files, transaction::Transaction};
use crate::{
    acme::{Failure, NO_LISTENER_MESSAGE},
    certificates::{Pair, Vault},
    desired_state::DesiredState,
    metadata::{
        acme::{AcmeCaRecord, AcmeRecord, OrderRecord},
        keys::{self, Kind},
        records::CertificateRecord,
    },
    spec::{self, InvalidField},
};

const FIELD: &str = "acme";

/// Claims a due order for this process.
#[derive(Debug)]
pub(crate) struct ClaimOrder {
    pub(crate) certificate: Uuid,
    pub(crate) claim: Uuid,
    /// The record's earliest claim time, as seen when the order was found due. If it is unchanged, the claim
    /// succeeds even if that time is in the future.
    pub(crate) observed_due_unix_ms: u64,
    /// Whether a listener can serve the challenge. If not, an order that needs one is not claimed, and the
    /// reason is recorded.
    pub(crate) can_serve_challenge: bool,
}

impl Change for ClaimOrder {
    /// The certificate to order, or `None` if this process did not get the claim.
    type Output = Option<CertificateRecord>;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let key = keys::object(Kind::Certificate, transaction.project, self.certificate);
        let Some((version, record)) = transaction.records.read::<CertificateRecord>(&key).await? else {
            return Ok(None);
        };
        let ca = transaction.editor.acme_ca().await?.map(|(_, ca)| ca);
        let try_claim = |acme: AcmeRecord| {
            acme.for_ca(ca.as_ref()).claimed(self.claim, self.observed_due_unix_ms, unix_ms())
        };
        let Some(acme) = record.acme.clone().and_then(try_claim) else { return Ok(None) };
        if self.can_serve_challenge || acme.uses_dns() {
            let record = CertificateRecord { acme: Some(acme), ..record };
            transaction.records.replace(key, version, &record)?;
            return Ok(Some(record));
        }
        let is_recorded = record.acme.as_ref().is_some_and(|acme| acme.failure == NO_LISTENER_MESSAGE);
        if !is_recorded {
            let acme = AcmeRecord { failure: NO_LISTENER_MESSAGE.to_owned(), claim: None, ..acme };
            transaction.records.replace(key, version, &CertificateRecord { acme: Some(acme), ..record })?;
        }
        Ok(None)
    }
}

/// The progress of an order.
#[derive(Debug)]
pub(crate) enum OrderStep {
    /// The order is placed, and the CA is waiting for the challenges.
    Placed(OrderRecord),
    /// The CA has issued the certificate.
    Issued {
        chain: String,
        sealed_key: String,
        renewal_unix_ms: u64,
    },
    Failed(Failure),
    /// The claim is released, so that another process can continue.
    Released,
}

/// Records the progress of an order, on behalf of the claim's holder.
#[derive(Debug)]
pub(crate) struct RecordOrderStep {
    pub(crate) certificate: Uuid,
    pub(crate) claim: Uuid,
    pub(crate) step: OrderStep,
}

impl Change for RecordOrderStep {
    /// Whether the claim was still held. If not, nothing is changed.
    type Output = bool;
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
            OrderStep::Placed(order) => AcmeRecord { order: Some(order.clone()), ..acme },
            OrderStep::Issued { chain, sealed_key, renewal_unix_ms } => {
                record.stamp = transaction.restamp(&record.stamp);
                record.chain.clone_from(chain);
                record.sealed_key.clone_from(sealed_key);
                acme.issued(*renewal_unix_ms)
            }
            OrderStep::Failed(failure) => acme.failed(failure, unix_ms(), rand::random()),
            OrderStep::Released => AcmeRecord { claim: None, ..acme },
        });
        transaction.records.replace(key, version, &record)?;
        Ok(true)
    }
}

impl Editor {
    /// Accepts ACME certificates even if no CA is stored, because the configuration file names one.
    pub(crate) fn with_acme(self) -> Self {
        Self { is_acme_enabled: true, ..self }
    }

    /// Returns the vault that seals private keys.
    pub(crate) fn vault(&self) -> &Vault {
        &self.vault
    }

    /// Returns the load balancers and listeners that may serve the challenges of a certificate that was read at
    /// `version`.
    pub(crate) async fn challenge_state(
        &self,
        project: &str,
        acme: &AcmeRecord,
        version: Version,
    ) -> Result<DesiredState, EditError> {
        // The listener that a waiting order needs is newer than the certificate, so the plan may still lack it.
        if acme.failure != NO_LISTENER_MESSAGE
            && let Some(plan) = self.plan_at(version).await
        {
            return Ok(plan.source.clone());
        }
        Ok(self.name_users(Some(project)).await?)
    }

    /// The CA that an operator has chosen through the API, with the record's version.
    pub(crate) async fn acme_ca(&self) -> Result<Option<(Version, AcmeCaRecord)>, EditError> {
        Ok(read(self.store(), keys::ACME_CA).await?)
    }

    /// Commits a change to an order as the system user `acme`.
    pub(crate) async fn edit_order<C: Change>(
        &self,
        project: &str,
        change: &C,
    ) -> Result<(C::Output, Version), EditError> {
        let author = Author { name: "acme".to_owned(), is_operator: false };
        self.edit(project, &author, change).await
    }
}

impl Transaction<'_, '_> {
    /// Copies a listener's working certificate into its `successor`, if the CA has not issued that yet. Clients
    /// then get the working one until it has, even if its own record is deleted.
    pub(super) async fn lend_certificate(&mut self, working: Uuid, successor: Uuid) -> Result<(), EditError> {
        if working == successor {
            return Ok(());
        }
        let key = keys::object(Kind::Certificate, self.project, successor);
        let (version, mut record) = match self.records.written::<CertificateRecord>(&key)? {
            Some(record) => (None, record),
            None => {
                let (version, record) = self.object(Kind::Certificate, successor).await?;
                (Some(version), record)
            }
        };
        let Some(acme) = record.acme.as_mut().filter(|acme| acme.is_self_signed()) else { return Ok(()) };
        let lender: Option<CertificateRecord> =
            self.current(&keys::object(Kind::Certificate, self.project, working)).await?;
        let is_working =
            |lender: &CertificateRecord| !lender.acme.as_ref().is_some_and(AcmeRecord::is_self_signed);
        let Some(lender) = lender.filter(is_working) else { return Ok(()) };
        acme.is_borrowed = true;
        record.sealed_key = self.vault.seal(successor, &self.vault.open(working, &lender.sealed_key)?)?;
        record.chain = lender.chain;
        match version {
            Some(version) => self.records.replace(key, version, &record)?,
            None => self.records.amend(&key, &record)?,
        }
        Ok(())
    }

    /// Returns `record` with the ACME request from `spec`, or `None` if `spec` has none. Until the
    /// certificate is issued, listeners serve the previous one or a placeholder.
    pub(super) async fn apply_acme_spec(
        &mut self,
        id: Uuid,
        spec: &CertificateSpec,
        record: &CertificateRecord,
    ) -> Result<Option<CertificateRecord>, EditError> {
        let Some(requested) = &spec.acme else { return Ok(None) };
        if !self.is_acme_enabled && self.editor.acme_ca().await?.is_none() {
            return Err(EditError::AcmeDisabled);
        }
        let reject = |accepted: &str| Err(InvalidField::new(FIELD, "a list of hosts", accepted).into());
        let uploaded = files(spec);
        if uploaded
            .certificate
            .or(uploaded.private_key)
            .or(spec.ca.as_deref())
            .or(spec.crl.as_deref())
            .is_some()
        {
            return reject("either ACME or certificate files");
        }
        let is_ca_or_crl =
            record.sealed_key.is_empty() && !(record.chain.is_empty() && record.crl.is_empty());
        if is_ca_or_crl {
            return reject("no value for a CA bundle or CRL");
        }
        let hosts = spec::hosts(&requested.dns_names)?;
        let (challenge, dns_alias) = spec::challenge(requested, &hosts)?;
        if challenge.is_some() {
            Box::pin(self.editor.applications_gate.require("choosing an ACME challenge")).await?;
        }
        let previous = record.acme.clone().unwrap_or_default();
        let mut acme = previous.requested(hosts, unix_ms());
        acme.challenge = challenge;
        acme.dns_alias = dns_alias;
        acme.is_by_operator = self.privileges.is_operator;
        acme.is_restricted = acme.uses_dns() && !self.privileges.is_operator;
        self.name_users.push((Kind::Certificate, id));
        self.orders.push(acme.hosts.clone());
        Box::pin(self.charge_order()).await?;
        if acme.uses_dns() {
            Box::pin(self.editor.authorize_dns01(self.project, &acme)).await?;
        }
        if !record.chain.is_empty() && !acme.is_self_signed() {
            return Ok(Some(CertificateRecord { acme: Some(acme), ..record.clone() }));
        }
        let placeholder = Pair::placeholder(&acme.hosts)
            .map_err(|error| InvalidField::new(FIELD, error, "valid host names"))?;
        let chain = placeholder.pem();
        let sealed_key = self.vault.seal(id, &placeholder.key)?;
        let acme = Some(AcmeRecord { is_placeholder: true, ..acme });
        Ok(Some(CertificateRecord { chain, sealed_key, acme, ..record.clone() }))
    }
}

#[cfg(test)]
mod tests;
