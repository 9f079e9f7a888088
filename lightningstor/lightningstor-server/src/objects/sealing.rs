//! Generates and retrieves the keys of encrypted objects.

use base64::{Engine as _, engine::general_purpose::STANDARD};

use metadata_store::StoreError;

use super::{ObjectError, Objects};
use crate::{
    catalog::Bucket,
    metadata::head::Head,
    storage::{
        data::{ReceiveError, ReceivedData},
        digests::Digests,
        encryption::{EncryptionInfo, ObjectKey, Sealer},
    },
};

/// The sealing purpose that object keys are bound to.
const PURPOSE: &str = "key of an object";

/// The encryption that a request specifies.
#[derive(Debug, Clone, Default)]
pub(crate) enum Encryption {
    #[default]
    BucketDefault,
    /// SSE-S3.
    ServerManaged,
    /// SSE-C. The key is never stored.
    Customer(ObjectKey),
}

impl Objects {
    /// Creates the encryption metadata of a new object, or returns `None` for plaintext.
    pub(crate) fn new_encryption_info(
        &self,
        bucket: &Bucket,
        requested: Encryption,
    ) -> Result<Option<EncryptionInfo>, ObjectError> {
        match requested {
            Encryption::BucketDefault if !bucket.record.encrypts => Ok(None),
            Encryption::BucketDefault | Encryption::ServerManaged => {
                let secret = STANDARD.encode(rand::random::<[u8; 32]>());
                let key = self.catalog.sealing().seal(PURPOSE, &secret)?;
                Ok(Some(EncryptionInfo { key, ..EncryptionInfo::default() }))
            }
            Encryption::Customer(_) if bucket.record.blocks_customer_keys == Some(true) => {
                Err(ObjectError::CustomerKeysBlocked)
            }
            Encryption::Customer(key) => {
                Ok(Some(EncryptionInfo { proof: key.proof(), ..EncryptionInfo::default() }))
            }
        }
    }

    /// Rewrites plaintext data encrypted, because the bucket enabled encryption during the upload.
    pub(super) async fn rewrite_encrypted(
        &self,
        bucket: &Bucket,
        head: &Head,
    ) -> Result<ReceivedData, ObjectError> {
        let info = self.new_encryption_info(bucket, Encryption::BucketDefault)?;
        let sealer = self.sealer(info.as_ref(), None)?;
        let data = std::pin::pin!(self.read(head, 0..head.summary.bytes, None));
        let digests = Digests::new(Some(head.summary.checksum()), None);
        self.receive(data, Some(head.summary.bytes), digests, sealer).await.map_err(|error| match error {
            ReceiveError::Commit(error) => error.into(),
            error => StoreError::unavailable(error).into(),
        })
    }

    /// Returns a sealer for new data of an object with this encryption metadata.
    pub(crate) fn sealer(
        &self,
        info: Option<&EncryptionInfo>,
        customer_key: Option<&ObjectKey>,
    ) -> Result<Option<Sealer>, ObjectError> {
        let key = self.object_key(info, customer_key)?;
        Ok(key.zip(info).map(|(key, info)| Sealer::new(key, info)))
    }

    /// Returns the key for reading an object. `customer_key` is the request's SSE-C key.
    pub(crate) fn decryption_key(
        &self,
        head: &Head,
        customer_key: Option<&ObjectKey>,
    ) -> Result<Option<ObjectKey>, ObjectError> {
        self.object_key(head.details.encryption.as_ref(), customer_key)
    }

    fn object_key(
        &self,
        info: Option<&EncryptionInfo>,
        customer_key: Option<&ObjectKey>,
    ) -> Result<Option<ObjectKey>, ObjectError> {
        let Some(info) = info.filter(|info| !info.key.is_empty()) else {
            return match (info, customer_key) {
                (None, None) => Ok(None),
                (None, Some(_)) => Err(ObjectError::NotSealed),
                (Some(_), None) => Err(ObjectError::NeedsKey),
                (Some(info), Some(key)) if info.proof == key.proof() => Ok(Some(key.clone())),
                (Some(_), Some(_)) => Err(ObjectError::WrongKey),
            };
        };
        if customer_key.is_some() {
            return Err(ObjectError::NotSealed);
        }
        let secret = self.catalog.sealing().open(PURPOSE, &info.key)?;
        let secret = STANDARD.decode(secret.expose()).ok().and_then(|secret| secret.try_into().ok());
        let secret: [u8; 32] = secret.ok_or(photon_runtime::SealingError::Changed)?;
        Ok(Some(ObjectKey::new(&secret)))
    }
}
