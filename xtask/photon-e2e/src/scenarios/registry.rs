//! Service discovery on a real cluster, through lost leases, node failures and a restart of the cluster.

mod service;

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use chainfire_client::{
    Client, Registry,
    registry::{Instance, Registration, Resolver, Verdict},
};
use chainfire_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use tokio::task::JoinSet;

use self::service::RegisteredService;
use super::Run;
use crate::etcd::Etcd;

const SERVICE: &str = "flaredb";
const TTL: Duration = Duration::from_secs(3);
/// Generous: a working registry never takes this long, even on a slow host.
const TIMEOUT: Duration = Duration::from_secs(60);

/// An instance resolves until its node is down or it deregisters, and registers again after losing its lease.
pub(super) async fn resolver_tracks_live_instances(run: Run) -> Result<()> {
    let mut etcd = Etcd::start(&run.dir, 1, None).await?;
    let client = etcd.client().await?;
    let registry = Registry::new(client.clone());
    let resolver = registry.resolver(SERVICE)?;
    let mut tasks = JoinSet::new();
    tasks.spawn(run_resolver(resolver.clone()));
    let first = registry.register(instance("db1", "host-1"), TTL).await?;
    let second = registry.register(instance("db2", "host-2"), TTL).await?;
    registry.register(Instance { service: "flashdns".to_owned(), ..instance("dns1", "host-1") }, TTL).await?;
    let keep_alive = tasks.spawn(run_registration(first));
    wait_for_instances(&resolver, &["db1", "db2"]).await.context("both are registered")?;

    mark_node_down(&client, "host-1").await?;
    wait_for_instances(&resolver, &["db2"]).await.context("host-1 is down")?;
    delete(&client, Verdict::key_of("host-1")).await?;
    wait_for_instances(&resolver, &["db1", "db2"]).await.context("host-1 is back")?;

    second.deregister().await?;
    wait_for_instances(&resolver, &["db1"]).await.context("db2 has deregistered")?;

    client.revoke(lease_of(&client, "/registry/flaredb/db1").await?).await?;
    wait_for_instances(&resolver, &[]).await.context("a lease was lost")?;
    wait_for_instances(&resolver, &["db1"]).await.context("the lease was granted again")?;

    etcd.crash().await?;
    wait_for_update(&resolver).await.context("the cluster was started again")?;
    wait_for_instances(&resolver, &["db1"]).await.context("the cluster was started again")?;
    keep_alive.abort();
    wait_for_instances(&resolver, &[]).await.context("the lease is no longer renewed")
}

/// A process with a `[registry]` section is registered only while it is ready. It deregisters without waiting
/// for its lease to expire.
pub(super) async fn process_is_registered_only_while_ready(run: Run) -> Result<()> {
    let etcd = Etcd::start(&run.dir, 1, None).await?;
    let resolver = Registry::new(etcd.client().await?).resolver(service::SERVICE)?;
    let mut tasks = JoinSet::new();
    tasks.spawn(run_resolver(resolver.clone()));
    let service = RegisteredService::start(&run.dir, etcd.urls()).await?;
    wait_for_instances(&resolver, &[service::INSTANCE]).await.context("the process has started")?;
    let condition = service.process.health().condition("trial");
    wait_for_instances(&resolver, &[]).await.context("the process is not ready")?;
    condition.ok();
    wait_for_instances(&resolver, &[service::INSTANCE]).await.context("the process is ready again")?;
    service.process.stop().await?;
    wait_for_instances(&resolver, &[]).await.context("the process has stopped")
}

fn instance(id: &str, node: &str) -> Instance {
    Instance::new(SERVICE, id, node, "https://10.0.0.1:7001")
}

async fn run_resolver(resolver: Resolver) {
    tracing::error!("the resolver stopped: {}", resolver.keep().await);
}

async fn run_registration(mut registration: Registration) {
    tracing::error!("the registration stopped: {}", registration.keep().await);
}

/// Waits until the resolver returns exactly the `expected` instances.
async fn wait_for_instances(resolver: &Resolver, expected: &[&str]) -> Result<()> {
    let mut updates = resolver.subscribe();
    let matching = updates.wait_for(|snapshot| {
        let ids = snapshot
            .iter()
            .flat_map(|snapshot| snapshot.instances.iter())
            .map(|instance| instance.id.as_str());
        snapshot.is_some() && ids.eq(expected.iter().copied())
    });
    match tokio::time::timeout(TIMEOUT, matching).await {
        Ok(result) => Ok(result.map(drop)?),
        Err(_elapsed) => {
            bail!("timed out waiting for {expected:?}; the resolver has {:?}", resolver.latest())
        }
    }
}

/// Waits for the resolver's next update from the cluster.
async fn wait_for_update(resolver: &Resolver) -> Result<()> {
    let mut updates = resolver.subscribe();
    updates.mark_unchanged();
    Ok(tokio::time::timeout(TIMEOUT, updates.changed())
        .await
        .context("the resolver received no update")??)
}

async fn mark_node_down(client: &Client, node: &str) -> Result<()> {
    let verdict = Verdict { node: node.to_owned(), since_ms: 1, judge: "e2e".to_owned() };
    let key = Verdict::key_of(node).into();
    let value = serde_json::to_vec(&verdict)?.into();
    client.put(PutRequest { key, value, ..PutRequest::default() }).await?;
    Ok(())
}

async fn delete(client: &Client, key: String) -> Result<()> {
    client.delete_range(DeleteRangeRequest { key: key.into(), ..DeleteRangeRequest::default() }).await?;
    Ok(())
}

async fn lease_of(client: &Client, key: &'static str) -> Result<i64> {
    let response = client.range(RangeRequest { key: key.into(), ..RangeRequest::default() }).await?;
    Ok(response.kvs.first().context("the record does not exist")?.lease)
}
