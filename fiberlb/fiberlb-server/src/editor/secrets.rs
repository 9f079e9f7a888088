//! Certificates that come in parts, as Barbican's clients store them.

use std::collections::BTreeMap;

use fiberlb_proto::v1::CertificateSpec;
use uuid::Uuid;

use super::{Change, EditError, certificates::now_unix_s, transaction::Transaction};
use crate::{
    certificates::{Files, Pair, Part},
    metadata::{keys::Kind, records::CertificateRecord},
    spec::{self, Invalid},
};

/// What the part with the key is for.
const PRIVATE_KEY: &str = "private_key";

/// Keeps a certificate with its key, or one of the two, of which [`JoinSecrets`] makes a whole one.
pub(crate) struct KeepSecret<'a> {
    pub(crate) name: &'a str,
    pub(crate) file: &'a [u8],
}

impl Change for KeepSecret<'_> {
    type Made = (Uuid, CertificateRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (id, record) = (Uuid::now_v7(), named(self.name)?);
        let record = match Part::read(self.file, now_unix_s())? {
            Part::Whole(pair) => {
                let sealed_key = transaction.vault.seal(id, &pair.key)?;
                CertificateRecord { chain: pair.pem(), sealed_key, ..record }
            }
            Part::Chain(chain) => CertificateRecord { chain, ..record },
            Part::Revoked(crl) => CertificateRecord { crl, ..record },
            Part::Key(key) => CertificateRecord { sealed_key: transaction.vault.seal(id, &key)?, ..record },
        };
        transaction.keep_certificate(id, record).await
    }
}

/// Makes a certificate of parts that are there. It does not need them afterwards.
#[derive(Debug)]
pub(crate) struct JoinSecrets<'a> {
    pub(crate) name: &'a str,
    /// By what they are for: `certificate`, `intermediates` and `private_key`.
    pub(crate) parts: &'a BTreeMap<String, Uuid>,
}

impl Change for JoinSecrets<'_> {
    type Made = (Uuid, CertificateRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        let (mut chain, mut key) = (String::new(), None);
        for (purpose, part) in self.parts {
            let (_, found): (_, CertificateRecord) = transaction.object(Kind::Certificate, *part).await?;
            if purpose != PRIVATE_KEY {
                chain += &found.chain;
            } else if found.sealed_key.is_empty() {
                let accepted = "a secret with the private key of the certificate";
                return Err(Invalid::new(PRIVATE_KEY, part, accepted).into());
            } else {
                key = Some(transaction.vault.open(*part, &found.sealed_key)?);
            }
        }
        let (id, record) = (Uuid::now_v7(), named(self.name)?);
        let known = key.map(|key| Pair { chain: Vec::new(), key });
        let files = Files { certificate: Some(chain.as_bytes()), private_key: None };
        let pair = Pair::new(files, known, now_unix_s())?;
        let sealed_key = transaction.vault.seal(id, &pair.key)?;
        let (chain, parts) = (pair.pem(), self.parts.clone());
        transaction.keep_certificate(id, CertificateRecord { chain, sealed_key, parts, ..record }).await
    }
}

/// A record with nothing but its name.
fn named(name: &str) -> Result<CertificateRecord, Invalid> {
    let spec = CertificateSpec { name: Some(name.to_owned()), ..CertificateSpec::default() };
    spec::certificate(&spec, None)
}
