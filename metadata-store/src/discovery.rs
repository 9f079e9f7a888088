//! Service discovery.
//!
//! For a service on FlareDB, looks up FlareDB's nodes in ChainFire's registry and checks whether the
//! service's records are still in ChainFire. A process that has found FlareDB once does not depend on the
//! registry.

mod known_nodes;

use std::{pin::pin, time::Duration};

use chainfire_client::{Client, Error, Registry, registry::Instance};
use chainfire_proto::{KeyRange, etcdserverpb::RangeRequest};
use flaredb_client::RdbClient;
use futures::{FutureExt as _, future::select_ok};

pub(crate) use self::known_nodes::KnownNodes;
use crate::{
    Backend, Credentials, Location, Namespace, OpenError, SERVICES, StoreError,
    chainfire::{self, gate},
    flaredb,
};

/// The name under which FlareDB's nodes are registered.
const FLAREDB: &str = "flaredb";
/// How often the registry is polled for new nodes.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long the registry is tried alone, before the known nodes are tried too.
const REGISTRY_HEAD_START: Duration = Duration::from_millis(500);

/// Connects to the FlareDB nodes that the registry lists, or else to those that it listed earlier. Returns
/// the client and its endpoints.
pub(crate) async fn connect_flaredb(
    chainfire: &Client,
    known: &KnownNodes,
    timeout: Duration,
    credentials: &Credentials,
) -> Result<(RdbClient, Vec<String>), OpenError> {
    let connect = |endpoints: Vec<String>| async move {
        let client = flaredb::connect(endpoints.clone(), timeout, credentials.clone()).await?;
        Ok::<_, OpenError>((client, endpoints))
    };
    let mut registered = pin!(async {
        let endpoints = flaredb_endpoints(chainfire.clone()).await?;
        endpoints.iter().for_each(|endpoint| known.add(endpoint));
        connect(endpoints).await
    });
    let early_result = tokio::time::timeout(REGISTRY_HEAD_START, &mut registered).await.ok();
    let fallback = known.endpoints();
    match early_result {
        Some(Err(OpenError::Store(_))) if !fallback.is_empty() => connect(fallback).await,
        Some(result) => result,
        None if fallback.is_empty() => registered.await,
        None => Ok(select_ok([registered.boxed(), connect(fallback).boxed()]).await?.0),
    }
}

/// Returns the endpoints of the available FlareDB nodes. Fails with a transient error if the registry is
/// unreachable or lists none.
async fn flaredb_endpoints(chainfire: Client) -> Result<Vec<String>, OpenError> {
    let result = Registry::new(chainfire).of_service(FLAREDB).await;
    let (catalog, _) = result.map_err(chainfire::connect_error)?;
    let endpoints: Vec<_> = catalog.available().map(|instance| instance.address.clone()).collect();
    match endpoints.is_empty() {
        true => Err(StoreError::unavailable("the registry lists no available FlareDB node").into()),
        false => Ok(endpoints),
    }
}

/// FlareDB's endpoints from the registry, or else from the redirect that a migration left in ChainFire. Keys
/// that the caller may not read are skipped.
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
        result => result.map(Some).map_err(chainfire::connect_error),
    }
}

/// Keeps adding registered nodes to `client`, so that a client that started with one node survives its loss.
pub(crate) async fn refresh_endpoints(chainfire: Client, client: RdbClient, known: KnownNodes) {
    // While the registry is unreachable, the client keeps its known nodes.
    let learn = |instance: &Instance| {
        client.learn(&instance.address);
        known.add(&instance.address);
    };
    Registry::new(chainfire).poll_instances(FLAREDB, POLL_INTERVAL, learn).await;
}

/// Counts the service's records in ChainFire.
pub(crate) async fn count_records(chainfire: &Client, namespace: Namespace) -> Result<i64, OpenError> {
    let (key, range_end) = KeyRange::prefix(namespace.prefix.as_bytes().to_vec()).into_request();
    let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
    Ok(chainfire.range(request).await.map_err(chainfire::connect_error)?.count)
}

/// Rewrites a missing-namespace error to explain that the service's records are still in ChainFire.
pub(crate) fn not_migrated_error(error: OpenError, records: i64) -> OpenError {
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
