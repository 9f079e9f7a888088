//! Each of the five services owns one key prefix, and one Strong namespace in FlareDB.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures::StreamExt as _;
use metadata_store::{EmbeddedStore, MetadataStore, Namespace, SERVICES, StoreError};
use tokio::time::timeout;

use super::Run;
use crate::{
    cloud::{Backend, Cloud, Layout},
    dns::lookup,
    etcd::{Etcd, Ports, free_ports},
};

const WATCH_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) const NAMES: &[&str] = &["fiberlb", "flashdns", "lightningstor", "prismnet", "plasmavmc"];

/// Exercises creates, updates, conflicts, deletes, scans and watches under each prefix. Both the store client
/// and the database must reject keys outside the prefix.
pub(super) async fn each_service_owns_its_namespace_and_nothing_else(run: Run) -> Result<()> {
    let layout = Layout { dns: false, services: NAMES, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    for namespace in SERVICES {
        let store = cloud.store(namespace).await?;
        let service = namespace.name;
        check_record_lifecycle(store.as_ref(), namespace)
            .await
            .with_context(|| format!("under /{service}/"))?;
        check_foreign_keys_rejected(&cloud, store.as_ref(), service)
            .await
            .with_context(|| format!("outside /{service}/"))?;
    }
    Ok(())
}

/// In the embedded backend, each service has its own directory.
pub(super) async fn each_service_owns_its_prefix_in_the_embedded_backend(run: Run) -> Result<()> {
    for namespace in SERVICES {
        let store = EmbeddedStore::open(&run.dir.join(namespace.name), namespace, WATCH_TIMEOUT).await?;
        check_prefix_isolation(&store, namespace).await.context(namespace.name)?;
    }
    Ok(())
}

/// In ChainFire, all services share one key space.
pub(super) async fn each_service_owns_its_prefix_in_chainfire(run: Run) -> Result<()> {
    let cluster = Etcd::start_chainfire(&run.dir, &free_ports(1)?).await?;
    for namespace in SERVICES {
        check_prefix_isolation(cluster.store(namespace).await?.as_ref(), namespace)
            .await
            .context(namespace.name)?;
    }
    Ok(())
}

/// Leaves a record behind, which the next service's scan must not find.
async fn check_prefix_isolation(store: &dyn MetadataStore, namespace: Namespace) -> Result<()> {
    ensure!(namespace.prefix == format!("/{}/", namespace.name), "its prefix is {}", namespace.prefix);
    check_record_lifecycle(store, namespace).await?;
    store.create(&format!("{}kept", namespace.prefix), "{}".into()).await?;
    for other in SERVICES.iter().filter(|other| other.name != namespace.name) {
        let key = format!("{}kept", other.prefix);
        let write = store.create(&key, "{}".into()).await.map(drop);
        for result in [write, store.scan(other.prefix, 10, None).await.map(drop)] {
            ensure!(
                matches!(result, Err(StoreError::Invalid { .. })),
                "the store returned {result:?} for {key}"
            );
        }
    }
    Ok(())
}

async fn check_record_lifecycle(store: &dyn MetadataStore, namespace: Namespace) -> Result<()> {
    let prefix = namespace.prefix;
    let key = format!("{prefix}things/one");
    let created = store.create(&key, "{}".into()).await?;
    let mut watch = store.watch(prefix, created).await?;
    let updated = store.compare_and_set(&key, created, "{\"a\":1}".into()).await?;
    ensure!(updated > created, "the version did not rise");
    let duplicate = store.create(&key, "{}".into()).await;
    ensure!(matches!(duplicate, Err(StoreError::Conflict(_))), "a second create returned {duplicate:?}");
    let stale = store.compare_and_set(&key, created, "{}".into()).await;
    ensure!(matches!(stale, Err(StoreError::Conflict(_))), "a stale update returned {stale:?}");
    let stale_delete = store.compare_and_delete(&key, created).await;
    ensure!(
        matches!(stale_delete, Err(StoreError::Conflict(_))),
        "a delete of a stale version returned {stale_delete:?}"
    );
    let page = store.scan(prefix, 10, None).await?;
    ensure!(page.records.len() == 1 && page.records[0].version == updated, "the scan found {page:?}");
    let deleted = store.compare_and_delete(&key, updated).await?;
    ensure!(store.get(&key, deleted).await?.is_none(), "the deleted record is still there");
    let mut versions = Vec::new();
    while versions.last() != Some(&deleted) {
        let next = timeout(WATCH_TIMEOUT, watch.next()).await.context("the watch timed out")?;
        let revision = next.context("the watch ended")??;
        versions.extend((!revision.events.is_empty()).then_some(revision.version));
    }
    ensure!(versions == [created, updated, deleted], "the watch saw {versions:?}");
    Ok(())
}

async fn check_foreign_keys_rejected(cloud: &Cloud, store: &dyn MetadataStore, service: &str) -> Result<()> {
    for key in [format!("/{service}2/x"), "/other/x".to_owned(), service.to_owned()] {
        let result = store.create(&key, "{}".into()).await;
        ensure!(matches!(result, Err(StoreError::Invalid { .. })), "the store returned {result:?} for {key}");
        let result = cloud.rdb().await?.create(service, &key, "{}").await;
        let message = result.err().with_context(|| format!("the database accepted {key}"))?.to_string();
        ensure!(
            message.contains(&format!("/{service}/")),
            "the error does not name the allowed prefix: {message}"
        );
    }
    let other = NAMES[usize::from(service == NAMES[0])];
    let result = cloud.rdb_as(service).await?.create(other, &format!("/{other}/x"), "{}").await;
    ensure!(
        matches!(result, Err(flaredb_client::Error::Denied { .. })),
        "{service} in {other} got {result:?}"
    );
    Ok(())
}

fn check_serves_record(cloud: &Cloud) -> Result<()> {
    cloud.photon(&["dns", "zone", "create", "backend.example"])?;
    cloud.photon(&["dns", "record", "create", "backend.example", "www", "A", "192.0.2.1"])?;
    let answer = lookup(cloud.dns_port(), "www.backend.example.")?;
    ensure!(answer == ["192.0.2.1"], "FlashDNS answers {answer:?}");
    Ok(())
}

async fn check_flashdns_on(run: &Run, backend: Backend) -> Result<()> {
    check_serves_record(&Cloud::start(&run.dir, Layout { backend, ..Layout::default() }).await?)
}

/// A single node without a database process. Zones live in the embedded store.
pub(super) async fn flashdns_serves_from_the_embedded_backend(run: Run) -> Result<()> {
    check_flashdns_on(&run, Backend::Embedded).await
}

/// Zones live in FlareDB.
pub(super) async fn flashdns_serves_from_the_flaredb_backend(run: Run) -> Result<()> {
    check_flashdns_on(&run, Backend::Flaredb).await
}

/// Zones live in three ChainFire nodes, over TLS.
pub(super) async fn flashdns_serves_from_the_chainfire_backend(run: Run) -> Result<()> {
    let (mut cloud, ports) = prepare_for_cluster(&run, &["chainfire"])?;
    let _chainfire =
        Etcd::start_chainfire_with_tls(&run.dir, &ports, &cloud.certificates_of("chainfire")).await?;
    cloud.start_node(0)?;
    cloud.ready().await?;
    check_serves_record(&cloud)
}

/// Zones live in three etcd nodes, over TLS.
pub(super) async fn flashdns_serves_from_etcd(run: Run) -> Result<()> {
    let (mut cloud, ports) = prepare_for_cluster(&run, &["etcd"])?;
    let etcd = Etcd::launch(&run.dir, &ports, Some(&cloud.certificates_of("etcd")))?;
    etcd.leader().await?;
    cloud.start_node(0)?;
    cloud.ready().await?;
    check_serves_record(&cloud)
}

fn prepare_for_cluster(run: &Run, services: &'static [&'static str]) -> Result<(Cloud, Vec<Ports>)> {
    let ports = free_ports(3)?;
    let [a, b, c] = &ports[..] else { bail!("expected the ports of three nodes") };
    let key_ports = [a.client, b.client, c.client];
    let layout =
        Layout { backend: Backend::Chainfire, chainfire_ports: key_ports, services, ..Layout::default() };
    Ok((Cloud::prepare(&run.dir, layout)?, ports))
}
