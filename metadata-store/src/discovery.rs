//! Service discovery.
//!
//! What ChainFire knows of a service that keeps its records in FlareDB: where FlareDB's nodes are, by the registry, and
//! whether the records are still in ChainFire itself.

use std::time::Duration;

use chainfire_client::{Client, Error, Registry};
use chainfire_proto::{KeyRange, etcdserverpb::RangeRequest};
use flaredb_client::RdbClient;
use tokio::time::sleep;

use crate::{
    Backend, Location, Namespace, OpenError, SERVICES, StoreError,
    chainfire::{self, gate},
};

/// The name under which FlareDB's nodes are registered.
const FLAREDB: &str = "flaredb";
/// How often the registry is asked for nodes that have joined.
const ASK_EVERY: Duration = Duration::from_secs(5);

/// The endpoints of those that may be called now.
///
/// # Errors
/// When the registry cannot be read, or holds none; both pass by themselves.
pub(crate) async fn flaredb(chainfire: Client) -> Result<Vec<String>, OpenError> {
    let found = Registry::new(chainfire).of_service(FLAREDB).await;
    let (catalog, _) = found.map_err(chainfire::refused_config)?;
    let endpoints: Vec<_> = catalog.available().map(|instance| instance.address.clone()).collect();
    match endpoints.is_empty() {
        true => Err(StoreError::unavailable("no node of FlareDB is registered that may be called").into()),
        false => Ok(endpoints),
    }
}

/// FlareDB's endpoints from the registry, or else from a migration's gate. Keys that the caller may not read are skipped.
pub(crate) async fn known_flaredb(client: &Client) -> Result<Option<Vec<String>>, OpenError> {
    let registry = Registry::new(client.clone());
    if let Some((catalog, _)) = if_permitted(registry.of_service(FLAREDB).await)? {
        let endpoints: Vec<_> = catalog.instances().map(|instance| instance.address.clone()).collect();
        if !endpoints.is_empty() {
            return Ok(Some(endpoints));
        }
    }
    for service in SERVICES {
        let request = RangeRequest { key: gate::key(&service), ..RangeRequest::default() };
        if let Some(response) = if_permitted(client.range(request).await)?
            && let Some(gate) = response.kvs.first()
            && let Ok(Location { backend: Backend::Flaredb, endpoints }) = serde_json::from_slice(&gate.value)
        {
            return Ok(Some(endpoints));
        }
    }
    Ok(None)
}

fn if_permitted<T>(result: Result<T, Error>) -> Result<Option<T>, OpenError> {
    match result {
        Err(Error::Denied { .. }) => Ok(None),
        result => result.map(Some).map_err(chainfire::refused_config),
    }
}

/// Tells a client of all nodes that are ever registered: one that began with a single node must outlive that node.
pub(crate) async fn follow(chainfire: Client, client: RdbClient) {
    loop {
        sleep(ASK_EVERY).await;
        // While the registry is away, the client has the nodes that it knows.
        flaredb(chainfire.clone()).await.iter().flatten().for_each(|endpoint| client.learn(endpoint));
    }
}

/// How many records of the service ChainFire has.
///
/// # Errors
/// When it does not answer.
pub(crate) async fn records(chainfire: &Client, namespace: Namespace) -> Result<i64, OpenError> {
    let (key, range_end) = KeyRange::prefix(namespace.prefix.as_bytes().to_vec()).into_request();
    let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
    Ok(chainfire.range(request).await.map_err(chainfire::refused_config)?.count)
}

/// Why a service whose records are in ChainFire does not begin with none in FlareDB.
pub(crate) fn unmoved(error: OpenError, records: i64) -> OpenError {
    match error {
        OpenError::Namespace { name, .. } => OpenError::Namespace {
            problem: format!(
                "it does not exist, and ChainFire has {records} records of this service; move them with photon migrate \
                 run {name}, or set metadata.backend to \"chainfire\""
            ),
            name,
        },
        other => other,
    }
}
