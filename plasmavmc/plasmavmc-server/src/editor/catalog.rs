//! The operator's changes to the catalog of images.

use plasmavmc_proto::v1::UpdateCatalogRequest;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    catalog::{self, CatalogRecord},
    metadata::keys,
};

#[derive(Debug)]
pub(crate) struct UpdateCatalog<'a> {
    pub(crate) request: &'a UpdateCatalogRequest,
}

impl Change for UpdateCatalog<'_> {
    type Output = CatalogRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<CatalogRecord, EditError> {
        let key = keys::image_catalog();
        let (version, before): (_, CatalogRecord) = transaction.records.read(&key).await?.unwrap_or_default();
        let record = catalog::update(self.request, before)?;
        transaction.require_lifecycle_feature("changing the image catalog").await?;
        transaction.records.replace(key, version, &record)?;
        Ok(record)
    }
}
