//! Creates, updates and deletes certificates, and resolves those that a listener serves. References are
//! tracked in [`certificate_refs`](super::certificate_refs).

use fiberlb_proto::v1::{CertificateSpec, ListenerSpec};
use metadata_store::Version;
use photon_records::unix_ms;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    certificates::{Files, Pair, read_chain, updated_trust_record},
    metadata::{
        keys::{self, Kind},
        records::{CertificateRecord, ListenerProtocol, ListenerRecord, ListenerTlsRecord},
    },
    spec::{self, InvalidField, quoted},
};

/// The limit on a listener's SNI certificates. An update that replaces all of them still fits in one commit.
pub(super) const SNI_CERTIFICATES_MAX: usize = 250;
const DEFAULT_FIELD: &str = "default_certificate";
const SNI_FIELD: &str = "sni_certificates";

/// Creates a certificate.
#[derive(Debug)]
pub(crate) struct CreateCertificate<'a> {
    pub(crate) spec: &'a CertificateSpec,
}

impl Change for CreateCertificate<'_> {
    type Output = (Uuid, CertificateRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        transaction.add_certificate(self.spec).await
    }
}

/// Updates a certificate. Listeners that reference it serve the new one.
#[derive(Debug)]
pub(crate) struct UpdateCertificate<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a CertificateSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateCertificate<'_> {
    type Output = CertificateRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let (version, previous): (_, CertificateRecord) =
            transaction.object_at_version(Kind::Certificate, self.id, self.expected).await?;
        let mut record = spec::certificate(self.spec, Some(previous.clone()))?;
        record.stamp = transaction.restamp(&previous.stamp);
        let files = files(self.spec);
        if let Some(acme_record) = transaction.apply_acme_spec(self.id, self.spec, &record).await? {
            record = acme_record;
        } else if let Some(trust_record) = updated_trust_record(self.spec, &record)? {
            record = trust_record;
        } else if files.certificate.or(files.private_key).is_some() {
            // A new key can replace the old one even if that can no longer be unsealed.
            let key = transaction.vault.open(self.id, &previous.sealed_key).ok();
            let previous_pair = key.map(|key| Pair { chain: read_chain(&previous.chain), key });
            let pair = Pair::new(files, previous_pair, now_unix_s())?;
            record.chain = pair.pem();
            record.sealed_key = transaction.vault.seal(self.id, &pair.key)?;
            // Uploading a certificate turns off ACME renewal.
            record.acme = None;
            transaction.name_users.push((Kind::Certificate, self.id));
        }
        transaction.rename(Kind::Certificate, self.id, &previous.name, &record.name).await?;
        transaction.records.replace(
            keys::object(Kind::Certificate, transaction.project, self.id),
            version,
            &record,
        )?;
        Ok(record)
    }
}

/// Deletes a certificate. No listener may use it.
#[derive(Debug)]
pub(crate) struct DeleteCertificate {
    pub(crate) id: Uuid,
    pub(crate) expected: Version,
}

impl Change for DeleteCertificate {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, CertificateRecord) =
            transaction.object_at_version(Kind::Certificate, self.id, self.expected).await?;
        transaction.ensure_unused(Kind::Certificate, self.id).await?;
        transaction.usage.release(Kind::Certificate, 1);
        transaction.rename(Kind::Certificate, self.id, &record.name, "").await?;
        transaction.records.delete(keys::object(Kind::Certificate, transaction.project, self.id), version);
        Ok(())
    }
}

pub(super) fn files(spec: &CertificateSpec) -> Files<'_> {
    Files {
        certificate: spec.certificate.as_deref().filter(|file| !file.is_empty()),
        private_key: spec.private_key.as_deref().filter(|file| !file.is_empty()),
    }
}

pub(super) fn now_unix_s() -> i64 {
    i64::try_from(unix_ms() / 1_000).unwrap_or(i64::MAX)
}

impl Transaction<'_, '_> {
    /// Adds a certificate.
    pub(super) async fn add_certificate(
        &mut self,
        spec: &CertificateSpec,
    ) -> Result<(Uuid, CertificateRecord), EditError> {
        let id = Uuid::now_v7();
        let record = spec::certificate(spec, None)?;
        if let Some(acme_record) = self.apply_acme_spec(id, spec, &record).await? {
            return self.insert_certificate(id, acme_record).await;
        }
        if let Some(trust_record) = updated_trust_record(spec, &record)? {
            return self.insert_certificate(id, trust_record).await;
        }
        let pair = Pair::new(files(spec), None, now_unix_s())?;
        let sealed_key = self.vault.seal(id, &pair.key)?;
        self.insert_certificate(id, CertificateRecord { chain: pair.pem(), sealed_key, ..record }).await
    }

    /// Stores a new record for a certificate or a part of one.
    pub(super) async fn insert_certificate(
        &mut self,
        id: Uuid,
        record: CertificateRecord,
    ) -> Result<(Uuid, CertificateRecord), EditError> {
        let record = CertificateRecord { stamp: self.stamp(), ..record };
        self.usage.allocate(Kind::Certificate, 1)?;
        self.rename(Kind::Certificate, id, "", &record.name).await?;
        self.records.create(keys::object(Kind::Certificate, self.project, id), &record)?;
        Ok((id, record))
    }

    /// Resolves the certificates that a listener serves. Fields omitted from `spec` keep their values from
    /// `listener`.
    pub(super) async fn resolve_listener_certificates(
        &self,
        spec: &ListenerSpec,
        listener: &ListenerRecord,
    ) -> Result<Option<ListenerTlsRecord>, EditError> {
        let name_or_id = spec.default_certificate.as_deref().filter(|name_or_id| !name_or_id.is_empty());
        let sni_names = spec.sni_certificates.as_ref().map(|names| &names.certificates[..]);
        if listener.protocol != ListenerProtocol::TerminatedHttps {
            let unexpected = name_or_id.map(|name_or_id| (DEFAULT_FIELD, name_or_id));
            let unexpected = unexpected.or_else(|| Some((SNI_FIELD, sni_names?.first()?.as_str())));
            let accepted = "no value, unless the protocol is TERMINATED_HTTPS";
            if let Some(field) = spec.tls.as_ref().and_then(spec::first_https_only_field) {
                return Err(InvalidField::new(field, "a value", accepted).into());
            }
            return match unexpected {
                Some((field, name_or_id)) => {
                    Err(InvalidField::new(field, quoted(name_or_id), accepted).into())
                }
                None => Ok(None),
            };
        }
        let previous = listener.certificates.as_ref();
        let default = match (name_or_id, previous) {
            (Some(name_or_id), _) => self.resolve_certificate(name_or_id).await?,
            (None, Some(previous)) if spec.default_certificate.is_none() => previous.default,
            _ => {
                let accepted = "the name or id of a certificate, which HTTPS needs";
                return Err(InvalidField::new(DEFAULT_FIELD, "nothing", accepted).into());
            }
        };
        let tls = previous.map(|previous| previous.tls.clone()).unwrap_or_default();
        let tls = self.client_tls(spec.tls.as_ref(), tls).await?;
        let Some(names) = sni_names else {
            let sni_ids = previous.map(|previous| previous.by_host.clone()).unwrap_or_default();
            return Ok(Some(ListenerTlsRecord { default, by_host: sni_ids, tls }));
        };
        if names.len() > SNI_CERTIFICATES_MAX {
            let found = format!("a list of {}", names.len());
            return Err(InvalidField::new(SNI_FIELD, found, format!("at most {SNI_CERTIFICATES_MAX}")).into());
        }
        let mut sni_ids = Vec::with_capacity(names.len());
        for name_or_id in names {
            let id = self.resolve_certificate(name_or_id).await?;
            if id != default && !sni_ids.contains(&id) {
                sni_ids.push(id);
            }
        }
        Ok(Some(ListenerTlsRecord { default, by_host: sni_ids, tls }))
    }

    /// Resolves a certificate's name or id, including certificates that this transaction creates.
    pub(super) async fn resolve_certificate(&self, name_or_id: &str) -> Result<Uuid, EditError> {
        if let Ok(id) = name_or_id.parse() {
            return Ok(id);
        }
        match self.ids_by_name(Kind::Certificate, name_or_id).await?[..] {
            [] => Err(EditError::NotFound { kind: Kind::Certificate, named: name_or_id.to_owned() }),
            [id] => Ok(id),
            _ => Err(EditError::Ambiguous { name: name_or_id.to_owned() }),
        }
    }
}
