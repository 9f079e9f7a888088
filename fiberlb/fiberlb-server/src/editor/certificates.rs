//! Changes of certificates, and which ones listeners show. Who needs which is in [`needs`](super::certificate_refs).

use fiberlb_proto::v1::{CertificateSpec, ListenerSpec};
use metadata_store::Version;
use photon_records::unix_ms;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    certificates::{Files, Pair, read_chain, trusted},
    metadata::{
        keys::{self, Kind},
        records::{CertificateRecord, ListenerProtocol, ListenerRecord, ShownRecord},
    },
    spec::{self, Invalid, quoted},
};

/// Certificates of a listener beside the default one. An update that replaces all of them fits into one commit.
pub(super) const BY_HOST_MAX: usize = 250;
const DEFAULT: &str = "default_certificate";
const BY_HOST: &str = "sni_certificates";

/// Creates a certificate.
#[derive(Debug)]
pub(crate) struct CreateCertificate<'a> {
    pub(crate) spec: &'a CertificateSpec,
}

impl Change for CreateCertificate<'_> {
    type Made = (Uuid, CertificateRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        transaction.add_certificate(self.spec).await
    }
}

/// Changes a certificate. Who shows it, shows the new one.
#[derive(Debug)]
pub(crate) struct UpdateCertificate<'a> {
    pub(crate) id: Uuid,
    pub(crate) spec: &'a CertificateSpec,
    pub(crate) expected: Version,
}

impl Change for UpdateCertificate<'_> {
    type Made = CertificateRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (version, before): (_, CertificateRecord) =
            transaction.expected(Kind::Certificate, self.id, self.expected).await?;
        let mut record = spec::certificate(self.spec, Some(before.clone()))?;
        record.stamp = transaction.restamp(&before.stamp);
        let files = files(self.spec);
        if let Some(ordered) = transaction.ordered(self.id, self.spec, &record).await? {
            record = ordered;
        } else if let Some(trusted) = trusted(self.spec, &record)? {
            record = trusted;
        } else if files.certificate.or(files.private_key).is_some() {
            // If the old key cannot be opened any more, a new one still can take its place.
            let key = transaction.vault.open(self.id, &before.sealed_key).ok();
            let known = key.map(|key| Pair { chain: read_chain(&before.chain), key });
            let pair = Pair::new(files, known, now_unix_s())?;
            (record.chain, record.sealed_key) = (pair.pem(), transaction.vault.seal(self.id, &pair.key)?);
            // Who brings a certificate sees to the next one as well.
            record.acme = None;
            transaction.name_users.push((Kind::Certificate, self.id));
        }
        transaction.rename(Kind::Certificate, self.id, &before.name, &record.name).await?;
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
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, CertificateRecord) =
            transaction.expected(Kind::Certificate, self.id, self.expected).await?;
        transaction.ensure_unused(Kind::Certificate, self.id).await?;
        transaction.held.lose(Kind::Certificate, 1);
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
        if let Some(ordered) = self.ordered(id, spec, &record).await? {
            return self.keep_certificate(id, ordered).await;
        }
        if let Some(trusted) = trusted(spec, &record)? {
            return self.keep_certificate(id, trusted).await;
        }
        let pair = Pair::new(files(spec), None, now_unix_s())?;
        let sealed_key = self.vault.seal(id, &pair.key)?;
        self.keep_certificate(id, CertificateRecord { chain: pair.pem(), sealed_key, ..record }).await
    }

    /// Adds a certificate, or a part of one.
    pub(super) async fn keep_certificate(
        &mut self,
        id: Uuid,
        record: CertificateRecord,
    ) -> Result<(Uuid, CertificateRecord), EditError> {
        let record = CertificateRecord { stamp: self.stamp(), ..record };
        self.held.gain(Kind::Certificate, 1)?;
        self.rename(Kind::Certificate, id, "", &record.name).await?;
        self.records.create(keys::object(Kind::Certificate, self.project, id), &record)?;
        Ok((id, record))
    }

    /// The certificates that a listener shows by its specification. `listener` has those of before.
    pub(super) async fn certificates(
        &self,
        spec: &ListenerSpec,
        listener: &ListenerRecord,
    ) -> Result<Option<ShownRecord>, EditError> {
        let named = spec.default_certificate.as_deref().filter(|named| !named.is_empty());
        let by_host = spec.sni_certificates.as_ref().map(|names| &names.certificates[..]);
        if listener.protocol != ListenerProtocol::TerminatedHttps {
            let needless = named.map(|named| (DEFAULT, named));
            let needless = needless.or_else(|| Some((BY_HOST, by_host?.first()?.as_str())));
            let accepted = "nothing, unless the protocol is TERMINATED_HTTPS";
            if let Some(field) = spec.tls.as_ref().and_then(spec::needless_tls) {
                return Err(Invalid::new(field, "a value", accepted).into());
            }
            return match needless {
                Some((field, named)) => Err(Invalid::new(field, quoted(named), accepted).into()),
                None => Ok(None),
            };
        }
        let before = listener.certificates.as_ref();
        let default = match (named, before) {
            (Some(named), _) => self.certificate(named).await?,
            (None, Some(before)) if spec.default_certificate.is_none() => before.default,
            _ => {
                let accepted = "the name or id of a certificate, which HTTPS needs";
                return Err(Invalid::new(DEFAULT, "nothing", accepted).into());
            }
        };
        let tls = before.map(|before| before.tls.clone()).unwrap_or_default();
        let tls = self.client_tls(spec.tls.as_ref(), tls).await?;
        let Some(names) = by_host else {
            let by_host = before.map(|before| before.by_host.clone()).unwrap_or_default();
            return Ok(Some(ShownRecord { default, by_host, tls }));
        };
        if names.len() > BY_HOST_MAX {
            let found = format!("a list of {}", names.len());
            return Err(Invalid::new(BY_HOST, found, format!("at most {BY_HOST_MAX}")).into());
        }
        let mut by_host = Vec::with_capacity(names.len());
        for named in names {
            let id = self.certificate(named).await?;
            if id != default && !by_host.contains(&id) {
                by_host.push(id);
            }
        }
        Ok(Some(ShownRecord { default, by_host, tls }))
    }

    /// The id of a certificate that is given by id or name, also of one that this change makes.
    pub(super) async fn certificate(&self, named: &str) -> Result<Uuid, EditError> {
        if let Ok(id) = named.parse() {
            return Ok(id);
        }
        match self.holders(Kind::Certificate, named).await?[..] {
            [] => Err(EditError::Missing { kind: Kind::Certificate, named: named.to_owned() }),
            [id] => Ok(id),
            _ => Err(EditError::Ambiguous { name: named.to_owned() }),
        }
    }
}
