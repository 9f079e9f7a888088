//! The conflicts that a migration rejects, and the guarantee that planning is read-only.

use anyhow::{Context as _, Result, ensure};
use chainfire_client::{Client, ClientConfig, User};
use chainfire_proto::{
    KeyRange,
    authpb::{Permission, permission::Type},
    etcdserverpb::{
        AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
        AuthUserGrantRoleRequest, HashKvRequest, HashKvResponse, PutRequest, auth_client::AuthClient,
        maintenance_client::MaintenanceClient,
    },
};
use metadata_store::{
    Namespace, SERVICES,
    migrate::{Migration, Phase},
};

use super::{Clusters, fill, run_three_cutovers, spawn_migrator, wait_for_phase};
use crate::{
    cloud::{Cloud, Layout},
    etcd::Etcd,
    scenarios::{Run, prefixes::NAMES},
};

const RECORDS: usize = 200;

/// Planning never writes, a non-empty target namespace is rejected, and only one migrator runs at a time. A
/// migrator needs access to only two prefixes.
pub(in super::super) async fn migration_plan_is_read_only_and_conflicts_are_rejected(run: Run) -> Result<()> {
    let clusters = Clusters::start(&run.dir, 1).await?;
    let [free, occupied, other, ..] = SERVICES;
    for namespace in [free, occupied] {
        fill(clusters.store(namespace).await?.as_ref(), namespace, RECORDS, 40).await?;
    }
    fill(clusters.cloud.store(occupied).await?.as_ref(), occupied, 1, 40).await?;
    let before = hashes(&clusters).await?;
    let plan = clusters.migration(free).await?.plan().await?;
    ensure!(plan.records == u64::try_from(RECORDS)?, "{plan:?}");
    expect_error(
        clusters.migration(occupied).await?.plan().await,
        &format!("namespace {:?} of FlareDB has 1 records", occupied.name),
    )?;
    ensure!(hashes(&clusters).await? == before, "a plan has changed something");
    expect_error(
        clusters.migration(occupied).await?.run().await,
        &format!("namespace {:?} of FlareDB has 1 records", occupied.name),
    )?;

    let mut migrator = spawn_migrator(clusters.migration(free).await?);
    wait_for_phase(&clusters.migration(free).await?, Phase::Moved, &mut migrator).await?;
    expect_error(
        clusters.migration(free).await?.run().await,
        &format!("process {} on ", std::process::id()),
    )?;
    ensure!(migrator.try_join_next().is_none(), "the first migrator has exited");
    let result = put_ignoring_gate(&clusters, free).await;
    expect_error(result, "what is beside this key has moved to another store")?;
    drop(migrator);
    migrate_as_restricted_user(&clusters, other).await.context("as a restricted user")
}

/// Leaves authentication enabled in ChainFire.
async fn migrate_as_restricted_user(clusters: &Clusters, namespace: Namespace) -> Result<()> {
    fill(clusters.store(namespace).await?.as_ref(), namespace, RECORDS, 40).await?;
    enable_auth(clusters, namespace).await?;
    let user = User { name: "mover".to_owned(), password: "secret".to_owned() };
    let user =
        ClientConfig { endpoints: clusters.chainfire.urls(), user: Some(user), ..ClientConfig::default() };
    let source = (Client::connect(user).await?, clusters.chainfire.urls());
    let target = (clusters.cloud.rdb().await?, clusters.cloud.database_urls());
    let migration = Migration::new(namespace, source, target);
    wait_for_phase(&migration, Phase::Moved, &mut spawn_migrator(migration.clone())).await
}

/// Creates `root`, and `mover` with access to the two prefixes that a migration needs.
async fn enable_auth(clusters: &Clusters, namespace: Namespace) -> Result<()> {
    let url = clusters.chainfire.leader().await?;
    let mut auth = AuthClient::new(clusters.chainfire.credentials().endpoint(&url)?.connect().await?);
    for name in ["root", "mover"] {
        let user = AuthUserAddRequest {
            name: name.to_owned(),
            password: "secret".to_owned(),
            ..AuthUserAddRequest::default()
        };
        auth.user_add(user).await?;
        auth.role_add(AuthRoleAddRequest { name: name.to_owned() }).await?;
        auth.user_grant_role(AuthUserGrantRoleRequest { user: name.to_owned(), role: name.to_owned() })
            .await?;
    }
    for prefix in [namespace.prefix.to_owned(), format!("/metadata-moves/{}/", namespace.name)] {
        let (key, range_end) = KeyRange::prefix(prefix.into_bytes()).into_request();
        let perm = Some(Permission { perm_type: Type::Readwrite.into(), key, range_end });
        auth.role_grant_permission(AuthRoleGrantPermissionRequest { name: "mover".to_owned(), perm }).await?;
    }
    auth.auth_enable(AuthEnableRequest {}).await?;
    Ok(())
}

/// Returns the state hashes of both clusters.
async fn hashes(clusters: &Clusters) -> Result<(HashKvResponse, Vec<u8>)> {
    let url = clusters.chainfire.urls().into_iter().next().context("there is no node")?;
    let channel = clusters.chainfire.credentials().endpoint(&url)?.connect().await?;
    let chainfire_hash =
        MaintenanceClient::new(channel).hash_kv(HashKvRequest::default()).await?.into_inner();
    let (_, flaredb_hash) = clusters.cloud.rdb().await?.maintenance().state_hash().await?;
    Ok((chainfire_hash, flaredb_hash.to_vec()))
}

pub(super) fn expect_error<T: std::fmt::Debug, E: Into<anyhow::Error>>(
    result: Result<T, E>,
    expected: &str,
) -> Result<()> {
    let error = result.map_err(Into::into).err().context("the operation succeeded unexpectedly")?;
    let message = format!("{error:#}");
    ensure!(message.contains(expected), "expected the error {expected:?}, got: {message}");
    Ok(())
}

/// Writes directly to the source, like a client that is unaware of migrations.
async fn put_ignoring_gate(clusters: &Clusters, namespace: Namespace) -> Result<()> {
    let key = format!("{}old/000000", namespace.prefix).into();
    let put = PutRequest { key, value: "{}".into(), ..PutRequest::default() };
    clusters.chainfire.client().await?.put(put).await?;
    Ok(())
}

/// Unlike ChainFire, etcd accepts direct writes to a migrated prefix. The service never sees them: each of
/// its transactions checks the gate, which redirects it to FlareDB.
pub(in super::super) async fn records_move_from_etcd_and_back(run: Run) -> Result<()> {
    let layout = Layout { dns: false, services: NAMES, ..Layout::default() };
    let cloud = Cloud::start(&run.dir.join("flaredb"), layout).await?;
    let etcd = Etcd::start(&run.dir, 3, None).await?;
    let clusters = Clusters { dir: run.dir, cloud, chainfire: etcd };
    let [first, second, ..] = SERVICES;
    run_three_cutovers(&clusters, first, run.seed).await?;
    let store = clusters.store(second).await?;
    fill(store.as_ref(), second, RECORDS, 40).await?;
    let mut migrator = spawn_migrator(clusters.migration(second).await?);
    wait_for_phase(&clusters.migration(second).await?, Phase::Moved, &mut migrator).await?;
    let key = format!("{}old/000000", second.prefix);
    let before = store.fetch(&key).await?;
    put_ignoring_gate(&clusters, second).await?;
    ensure!(store.fetch(&key).await? == before, "the service read a write that bypassed the gate");
    Ok(())
}
