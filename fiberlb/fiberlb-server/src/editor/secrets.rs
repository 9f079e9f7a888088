//! Certificates that are uploaded in parts, as Barbican clients do.

use std::collections::BTreeMap;

use fiberlb_proto::v1::CertificateSpec;
use uuid::Uuid;

use super::{Change, EditError, certificates::now_unix_s, transaction::Transaction};
use crate::{
    certificates::{Files, Pair, Part},
    metadata::{keys::Kind, records::CertificateRecord},
    spec::{self, InvalidField},
};

/// The role of the part that holds the key.
const PRIVATE_KEY: &str = "private_key";

/// Stores a certificate, a key, both, or a CRL. [`JoinSecrets`] combines separate parts.
pub(crate) struct StoreSecret<'a> {
    pub(crate) name: &'a str,
    pub(crate) file: &'a [u8],
}

impl Change for StoreSecret<'_> {
    type Output = (Uuid, CertificateRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let id = Uuid::now_v7();
        let record = empty_record(self.name)?;
        let record = match Part::read(self.file, now_unix_s())? {
            Part::Complete(pair) => {
                let sealed_key = transaction.vault.seal(id, &pair.key)?;
                CertificateRecord { chain: pair.pem(), sealed_key, ..record }
            }
            Part::Chain(chain) => CertificateRecord { chain, ..record },
            Part::Crls(crl) => CertificateRecord { crl, ..record },
            Part::Key(key) => CertificateRecord { sealed_key: transaction.vault.seal(id, &key)?, ..record },
        };
        transaction.insert_certificate(id, record).await
    }
}

/// Assembles a certificate from stored parts. It copies them, so they can be deleted afterwards.
#[derive(Debug)]
pub(crate) struct JoinSecrets<'a> {
    pub(crate) name: &'a str,
    /// Secret ids by role: `certificate`, `intermediates` and `private_key`.
    pub(crate) parts: &'a BTreeMap<String, Uuid>,
}

impl Change for JoinSecrets<'_> {
    type Output = (Uuid, CertificateRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let mut chain = String::new();
        let mut key = None;
        for (purpose, part) in self.parts {
            let (_, secret): (_, CertificateRecord) = transaction.object(Kind::Certificate, *part).await?;
            if purpose != PRIVATE_KEY {
                chain += &secret.chain;
            } else if secret.sealed_key.is_empty() {
                let accepted = "a secret with the private key of the certificate";
                return Err(InvalidField::new(PRIVATE_KEY, part, accepted).into());
            } else {
                key = Some(transaction.vault.open(*part, &secret.sealed_key)?);
            }
        }
        let id = Uuid::now_v7();
        let record = empty_record(self.name)?;
        let key_only = key.map(|key| Pair { chain: Vec::new(), key });
        let files = Files { certificate: Some(chain.as_bytes()), private_key: None };
        let pair = Pair::new(files, key_only, now_unix_s())?;
        let sealed_key = transaction.vault.seal(id, &pair.key)?;
        let chain = pair.pem();
        let parts = self.parts.clone();
        transaction.insert_certificate(id, CertificateRecord { chain, sealed_key, parts, ..record }).await
    }
}

/// Returns a record with only its name set.
fn empty_record(name: &str) -> Result<CertificateRecord, InvalidField> {
    let spec = CertificateSpec { name: Some(name.to_owned()), ..CertificateSpec::default() };
    spec::certificate(&spec, None)
}
