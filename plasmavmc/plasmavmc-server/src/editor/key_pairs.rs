//! SSH public keys. Instances keep their copy of a key after the key pair is deleted.

use metadata_store::Version;
use plasmavmc_proto::v1::ImportKeyPairRequest;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{keys::Kind, records::KeyPairRecord},
    quota::Quota,
    spec,
};

/// Imports a public key.
#[derive(Debug)]
pub(crate) struct CreateKeyPair<'a> {
    pub(crate) request: &'a ImportKeyPairRequest,
}

impl Change for CreateKeyPair<'_> {
    type Output = (Uuid, KeyPairRecord);

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        let record = KeyPairRecord { stamp: transaction.stamp(), ..spec::new_key_pair(self.request)? };
        let id = Uuid::now_v7();
        transaction.usage.allocate(Quota::KeyPairs, 1)?;
        transaction.rename(Kind::KeyPair, id, "", &record.name).await?;
        transaction.add(Kind::KeyPair, id, &record)?;
        Ok((id, record))
    }
}

/// Deletes a key pair.
#[derive(Debug)]
pub(crate) struct DeleteKeyPair {
    pub(crate) id: Uuid,
}

impl Change for DeleteKeyPair {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record): (_, KeyPairRecord) = transaction.object(Kind::KeyPair, self.id).await?;
        transaction.remove_key_pair(self.id, (version, &record)).await
    }
}

impl Transaction<'_, '_> {
    pub(super) async fn remove_key_pair(
        &mut self,
        id: Uuid,
        (version, record): (Version, &KeyPairRecord),
    ) -> Result<(), EditError> {
        self.usage.release(Quota::KeyPairs, 1);
        self.rename(Kind::KeyPair, id, &record.name, "").await?;
        self.remove(Kind::KeyPair, id, version);
        Ok(())
    }
}
