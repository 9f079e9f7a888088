//! A follower that silently loses acknowledged entries must rejoin before it counts towards a quorum again.

use std::{fs, process::Command};

use crate::cluster::{Cluster, wait_for};

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn reverted_follower_rejoins_before_receiving_entries() {
    let mut cluster = Cluster::start(1..=3).await;
    cluster.propose("copied").await.unwrap();
    cluster.wait_for_convergence().await;
    let leader = cluster.leader().await;
    let reverted = leader % 3 + 1;
    let third = reverted % 3 + 1;

    let dir = cluster.kill_and_get_config(reverted).await.dir;
    let copy = dir.with_extension("copy");
    assert!(Command::new("cp").arg("-a").arg(&dir).arg(&copy).status().unwrap().success());
    cluster.restart(reverted).await;
    cluster.group(reverted).set_electable(false);
    cluster.kill(third).await;
    cluster.propose("forgotten").await.unwrap();

    cluster.kill(reverted).await;
    cluster.replace_disk(reverted);
    fs::rename(&copy, &dir).unwrap();
    cluster.restart(reverted).await;
    wait_for("the follower notices", async || cluster.group(reverted).is_recovering_tail().then_some(()))
        .await;
    let log_end = |id| cluster.group(id).status().last_log_index;
    assert!(log_end(reverted) < log_end(leader));

    cluster.kill(reverted).await;
    cluster.restart(reverted).await;
    assert!(cluster.group(reverted).is_recovering_tail(), "a restart forgot the loss");

    cluster.restart(third).await;
    assert_eq!(cluster.wait_for_convergence().await, ["copied", "forgotten"]);
    assert_eq!(cluster.leader().await, leader);
    cluster.kill(leader).await;
    cluster.propose("it counts again").await.unwrap();
    cluster.shutdown().await;
}
