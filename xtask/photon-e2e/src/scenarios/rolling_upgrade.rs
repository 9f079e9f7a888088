//! FlareDB's voters move between release 0.4.0 and this build, one by one and under load.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use flaredb_client::{CommitRequest, CommitWithTtlRequest, RdbClient, WriteWithTtl, idempotency_id};
use flaredb_proto::v1::CasRequest;
use futures::future::try_join_all;
use tokio::{process::Command, task::JoinSet};
use tonic::Code;

use super::{Run, mixed_versions::fifth_release_flaredb};
use crate::{
    bulk_load::put,
    cloud::{Cloud, Layout, binary, database},
    wait::wait_for,
};

const NODES: usize = 3;
const NAMESPACE: &str = "mixed";
/// They share a client, and so its stream.
const WRITERS: usize = 32;
/// A step writes enough history for both ways of deleting it: by range, and around idempotency ids.
const COMMITS_PER_STEP: usize = 40;
const KEYS_PER_COMMIT: usize = 4;
/// Compacts the history while the steps run, and flushes it, so that each build opens the other's tables.
const CONFIG: &str = "\n[storage]\nhistory_revisions_max = 1\nhistory_age_min_ms = 0\nhistory_check_ms = 1000\n\
                      checkpoint_interval_ms = 500\n";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Each voter but the last is upgraded, downgraded and upgraded again. In every mixture, both builds lead in turn.
pub(super) async fn flaredb_of_0_4_and_of_today_share_a_cluster_under_load(run: Run) -> Result<()> {
    let release = fifth_release_flaredb()?;
    let today = binary("flaredb")?;
    let layout = Layout { nodes: NODES, dns: false, flaredb_config: CONFIG, ..Layout::default() };
    let mut cloud = Cloud::prepare(&run.dir, layout)?;
    for node in 0..NODES {
        cloud.start_node_from(node, &release)?;
    }
    cloud.ready().await?;
    cloud.create_namespace(NAMESPACE).await?;
    let client = cloud.rdb().await?;
    let mut step = 0;
    let changes =
        [(0, &today), (0, &release), (0, &today), (1, &today), (1, &release), (1, &today), (2, &today)];
    for (node, build) in changes {
        check_expiry_is_refused(&cloud).await?;
        let restart = async {
            cloud.stop_node(node)?;
            cloud.start_node_from(node, build)?;
            cloud.ready().await
        };
        step += 1;
        tokio::try_join!(write(client.clone(), step, idempotency_id), restart)?;
        verify(&cloud, step).await?;
        for leader in [0, NODES - 1] {
            client.cluster().transfer_leader(u64::try_from(leader)? + 1).await?;
            step += 1;
            tokio::try_join!(
                write(client.clone(), step, Bytes::new),
                write_at_each_node(&cloud, &release, step)
            )?;
            verify(&cloud, step).await?;
        }
    }
    client.cas_put_with_ttl(NAMESPACE, "lock", "holder", 0, Duration::from_secs(1)).await?;
    let is_gone = async || client.get(NAMESPACE, "lock").await.ok()?.record.is_none().then_some(());
    wait_for("the expiry in the upgraded cluster", TIMEOUT, is_gone).await?;
    verify(&cloud, step).await
}

/// While a voter runs the release, no node stores a record with a time to live.
async fn check_expiry_is_refused(cloud: &Cloud) -> Result<()> {
    for node in 0..NODES {
        let writes = vec![WriteWithTtl::expiring("lock".into(), "holder".into(), TIMEOUT)];
        let request = CommitWithTtlRequest { namespace: NAMESPACE.to_owned(), writes, ..Default::default() };
        let result = cloud.kv_cas_at(node, cloud.operator()?.token)?.commit_with_ttl(request).await;
        let code = result.map_or_else(|status| status.code(), |_| Code::Ok);
        ensure!(matches!(code, Code::Unavailable | Code::Unimplemented), "node {node} answered {code:?}");
    }
    ensure!(cloud.rdb().await?.get(NAMESPACE, "lock").await?.record.is_none(), "the lock was stored");
    Ok(())
}

fn key(writer: usize, number: usize) -> String {
    format!("streamed/{writer}/{number}")
}

fn value(step: u32, commit: usize) -> String {
    format!("{step}/{commit}")
}

/// Overwrites the writers' keys with today's client.
async fn write(client: RdbClient, step: u32, new_id: fn() -> Bytes) -> Result<()> {
    let write_all = move |client: RdbClient, writer: usize| async move {
        for commit in 1..=COMMITS_PER_STEP {
            let write = |number| put(key(writer, number), value(step, commit).into());
            let request = CommitRequest {
                namespace: NAMESPACE.to_owned(),
                writes: (0..KEYS_PER_COMMIT).map(write).collect(),
                idempotency_id: new_id(),
                ..CommitRequest::default()
            };
            client.commit(request).await?;
        }
        anyhow::Ok(())
    };
    // The writers are tasks, because stopping a node blocks the caller.
    let tasks: JoinSet<_> = (0..WRITERS).map(|writer| write_all(client.clone(), writer)).collect();
    tasks.join_all().await.into_iter().collect()
}

/// At each node, writes with the release's client, which is redirected, and with a generated one, whose write is
/// forwarded. Each reads the other's record.
async fn write_at_each_node(cloud: &Cloud, release: &Path, step: u32) -> Result<()> {
    for node in 0..NODES {
        let key = format!("unary/{step}/{node}");
        let request = CasRequest {
            namespace: NAMESPACE.to_owned(),
            key: key.clone().into(),
            value: "generated".into(),
            ..CasRequest::default()
        };
        let mut generated = cloud.kv_cas_at(node, cloud.operator()?.token)?;
        ensure!(generated.compare_and_swap(request).await?.get_ref().success, "{key} exists");
        let run_release = async |arguments: &[&str]| {
            let mut command = Command::new(release);
            command.args(arguments).args(["--endpoints", &cloud.database_url(node)]);
            command.arg("--ca").arg(cloud.ca()).arg("--token-file").arg(cloud.token_file());
            let output = command.env("PHOTON_CONFIG", cloud.contexts()).output().await?;
            ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
            Ok(output.stdout)
        };
        ensure!(run_release(&["get", NAMESPACE, &key, "--raw"]).await? == b"generated", "{key} is stale");
        run_release(&["put", NAMESPACE, &key, "release"]).await?;
        let record = cloud.rdb().await?.get(NAMESPACE, key.as_str()).await?.record;
        ensure!(
            record.is_some_and(|record| record.value == "release"),
            "the release's write of {key} is lost"
        );
    }
    Ok(())
}

/// Checks that each node has the step's last writes, and that all have the same rows once history is compacted.
async fn verify(cloud: &Cloud, step: u32) -> Result<()> {
    let credentials = cloud.operator()?;
    let mut clients = Vec::new();
    for url in cloud.database_urls() {
        let client = database(vec![url], &credentials, credentials.token().map(str::to_owned)).await?;
        for writer in 0..WRITERS {
            let record = client.get(NAMESPACE, key(writer, 0)).await?.record.context("a record is lost")?;
            ensure!(record.value == value(step, COMMITS_PER_STEP), "step {step} ended with {record:?}");
        }
        clients.push(client);
    }
    let hashes = wait_for("the compaction on all nodes", TIMEOUT, async || {
        let namespace = clients[0].namespaces().describe(NAMESPACE).await.ok()?;
        let hashes = clients.iter().map(async |client| client.maintenance().state_hash().await);
        let hashes = try_join_all(hashes).await.ok()?;
        let is_same_index = hashes.iter().all(|(index, _)| *index == hashes[0].0);
        (namespace.oldest_revision >= namespace.revision && is_same_index).then_some(hashes)
    });
    let hashes = hashes.await?;
    ensure!(
        hashes.iter().all(|hash| *hash == hashes[0]),
        "the replicas differ after step {step}: {hashes:?}"
    );
    Ok(())
}
