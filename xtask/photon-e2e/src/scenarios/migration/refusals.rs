//! What a move refuses, by name, and that a plan is nothing but a plan.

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

use super::{House, fill, moved, start, until};
use crate::{
    cloud::{Cloud, Layout},
    etcd::Etcd,
    scenarios::{Run, prefixes::NAMES},
};

const RECORDS: usize = 200;

/// A plan writes nothing, whatever it finds; records of FlareDB's own are in the way; and there is one migrator at a time, who
/// may be a user of two prefixes.
pub(in super::super) async fn plans_write_nothing_and_moves_refuse_what_is_in_their_way(
    run: Run,
) -> Result<()> {
    let house = House::start(&run.folder, 1).await?;
    let [free, taken, other, ..] = SERVICES;
    for namespace in [free, taken] {
        fill(house.store(namespace).await?.as_ref(), namespace, RECORDS, 40).await?;
    }
    fill(house.cloud.store(taken).await?.as_ref(), taken, 1, 40).await?;
    let before = hashes(&house).await?;
    let plan = house.migration(free).await?.plan().await?;
    ensure!(plan.records == u64::try_from(RECORDS)?, "{plan:?}");
    refused(
        house.migration(taken).await?.plan().await,
        &format!("namespace {:?} of FlareDB has 1 records", taken.name),
    )?;
    ensure!(hashes(&house).await? == before, "a plan has changed something");
    refused(
        house.migration(taken).await?.run().await,
        &format!("namespace {:?} of FlareDB has 1 records", taken.name),
    )?;

    let mut migrator = start(house.migration(free).await?);
    until(&house.migration(free).await?, Phase::Moved, &mut migrator).await?;
    refused(house.migration(free).await?.run().await, &format!("process {} on ", std::process::id()))?;
    ensure!(migrator.try_join_next().is_none(), "the first migrator has ended");
    let behind = put_behind_the_gate(&house, free).await;
    refused(behind, "what is beside this key has moved to another store")?;
    drop(migrator);
    user_of_two_prefixes_moves_records(&house, other).await.context("by a user of two prefixes")
}

/// ChainFire asks everybody for a password from then on.
async fn user_of_two_prefixes_moves_records(house: &House, namespace: Namespace) -> Result<()> {
    fill(house.store(namespace).await?.as_ref(), namespace, RECORDS, 40).await?;
    enable_auth(house, namespace).await?;
    let user = User { name: "mover".to_owned(), password: "secret".to_owned() };
    let user = ClientConfig { endpoints: house.keys.urls(), user: Some(user), ..ClientConfig::default() };
    let source = (Client::connect(user).await?, house.keys.urls());
    let target = (house.cloud.rdb().await?, house.cloud.database_urls());
    let migration = Migration::new(namespace, source, target);
    until(&migration, Phase::Moved, &mut start(migration.clone())).await
}

/// Creates `root`, and `mover` with access to the two prefixes that a migration needs.
async fn enable_auth(house: &House, namespace: Namespace) -> Result<()> {
    let url = house.keys.leader().await?;
    let mut auth = AuthClient::new(house.keys.credentials().endpoint(&url)?.connect().await?);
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

/// Everything that there is in either cluster.
async fn hashes(house: &House) -> Result<(HashKvResponse, Vec<u8>)> {
    let url = house.keys.urls().into_iter().next().context("there is no node")?;
    let asked = house.keys.credentials().endpoint(&url)?.connect().await?;
    let keys = MaintenanceClient::new(asked).hash_kv(HashKvRequest::default()).await?.into_inner();
    let (_, records) = house.cloud.rdb().await?.maintenance().state_hash().await?;
    Ok((keys, records.to_vec()))
}

pub(super) fn refused<T: std::fmt::Debug, E: Into<anyhow::Error>>(
    answer: Result<T, E>,
    words: &str,
) -> Result<()> {
    let error = answer.map_err(Into::into).err().context("it was not refused")?;
    let told = format!("{error:#}");
    ensure!(told.contains(words), "{words:?} was expected, and told was: {told}");
    Ok(())
}

/// As somebody does who knows nothing of moves.
async fn put_behind_the_gate(house: &House, namespace: Namespace) -> Result<()> {
    let key = format!("{}old/000000", namespace.prefix).into();
    let put = PutRequest { key, value: "{}".into(), ..PutRequest::default() };
    house.keys.client().await?.put(put).await?;
    Ok(())
}

/// Etcd takes what others write behind the gate. It does not reach the service, which compares the gate in each of its
/// transactions and so works elsewhere.
pub(in super::super) async fn records_move_from_etcd_and_back(run: Run) -> Result<()> {
    let layout = Layout { dns: false, services: NAMES, ..Layout::default() };
    let cloud = Cloud::start(&run.folder.join("flaredb"), layout).await?;
    let keys = Etcd::start(&run.folder, 3, None).await?;
    let house = House { folder: run.folder, cloud, keys };
    let [first, second, ..] = SERVICES;
    moved(&house, first, run.seed).await?;
    let store = house.store(second).await?;
    fill(store.as_ref(), second, RECORDS, 40).await?;
    let mut migrator = start(house.migration(second).await?);
    until(&house.migration(second).await?, Phase::Moved, &mut migrator).await?;
    let key = format!("{}old/000000", second.prefix);
    let before = store.fetch(&key).await?;
    put_behind_the_gate(&house, second).await?;
    ensure!(store.fetch(&key).await? == before, "the service reads what was written behind the gate");
    Ok(())
}
