//! PrismNET's store on each backend.

use std::sync::Arc;

use metadata_store::{
    Backend, BoundStore, ChainFireBackend, Credentials, FlareDbBackend, MetadataConfig, MetadataStore,
    Namespace, NamespaceOwner, OpenError,
};

use super::NAMESPACE;
use crate::PrismNet;

/// PrismNET's records in FlareDB: namespace `prismnet`, keys under `/prismnet/`.
pub type FlareDbMetadataStore = BoundStore<PrismNet, FlareDbBackend>;

/// PrismNET's records in ChainFire or etcd: keys under `/prismnet/`.
pub type ChainFireMetadataStore = BoundStore<PrismNet, ChainFireBackend>;

impl NamespaceOwner for PrismNet {
    const NAMESPACE: Namespace = NAMESPACE;
}

/// Opens the store that `metadata.backend` selects.
pub(crate) async fn open(
    config: MetadataConfig,
    credentials: Credentials,
) -> Result<Arc<dyn MetadataStore>, OpenError> {
    Ok(match config.backend {
        Backend::Flaredb => Arc::new(FlareDbMetadataStore::open(&config, credentials).await?),
        Backend::Chainfire => Arc::new(ChainFireMetadataStore::open(&config, credentials).await?),
        Backend::Embedded => metadata_store::open(&config, NAMESPACE, credentials).await?,
    })
}
