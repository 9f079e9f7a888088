//! Real processes whose files are damaged: no write is lost silently, and no version repeats.

mod any_file;
mod cluster;
mod copies;
mod mounts;
mod repairs;
mod stalls;

use std::{fs, path::PathBuf};

use flaredb_client::Error;
use flaredb_server::Config;
use futures::future::join_all;
use nix::errno::Errno;

use self::cluster::Cluster;
use crate::{
    cloud::wait_for,
    damaged_files::{files, overwrite},
    read_faults::{FILE_SYSTEM_ERRORS, RESOURCE_ERRORS, error_text},
};

/// An incompressible value, so that tests can find it in data files.
const MARKER: &str = "Zq7#kP2!vX9@mB4$";

fn flush_often(config: &mut Config) {
    config.storage.checkpoint_interval_ms = 300;
}

fn scrub_often(config: &mut Config) {
    config.storage.audit_interval_ms = 200;
}

#[tokio::test]
async fn single_node_refuses_a_damaged_log_until_the_loss_is_accepted() {
    let mut cluster = Cluster::start(1, |_| {}).await;
    cluster.write(5, "before").await;
    cluster.write(20, MARKER).await;
    cluster.kill(0).await;
    assert!(overwrite(&cluster.path(0, "raft"), MARKER, 512));

    for _start in 0..2 {
        cluster.spawn(0);
        let log = cluster.wait_for_failure(0).await;
        assert!(log.contains("Restore a backup") && log.contains("accept-data-loss"), "{log}");
    }

    fs::write(cluster.path(0, "accept-data-loss"), "").unwrap();
    cluster.spawn(0);
    cluster.write(1, "after").await;
    assert_eq!(cluster.missing_keys(0).await.len(), 20);
}

#[tokio::test]
async fn single_node_skips_versions_only_after_a_bad_final_batch() {
    let mut cluster = Cluster::start(1, |_| {}).await;
    let intact_key = cluster.write(3, "before").await;
    cluster.kill(0).await;
    cluster.spawn(0);
    let lost_key = cluster.write(1, MARKER).await;
    let lost_version = cluster.acknowledged[&lost_key];
    assert_eq!(lost_version, cluster.acknowledged[&intact_key] + 1);

    cluster.kill(0).await;
    assert!(overwrite(&cluster.path(0, "raft"), MARKER, 512));
    cluster.spawn(0);

    cluster.write(1, "after").await;
    assert_eq!(cluster.missing_keys(0).await, [lost_key]);
    let watch = cluster.client().watch("notes", "", lost_version + 1).await;
    assert!(matches!(watch, Err(Error::TooOld { .. })), "a watcher that saw the lost write must reload");
    let (_, report) = cluster.cli(&["doctor", "--output", "json"]).await;
    assert!(report.contains("raft/log/discarded-"), "{report}");
}

#[tokio::test]
async fn scrub_finds_a_damaged_log_before_anything_is_lost() {
    let mut cluster = Cluster::start(1, scrub_often).await;
    cluster.write(5, MARKER).await;
    assert!(overwrite(&cluster.path(0, "raft"), MARKER, 1));

    assert!(cluster.quarantine_reason(0).await.contains("the Raft log is corrupt"));
    assert!(!cluster.cli(&["doctor"]).await.0);
    cluster.wait_for_flush(0).await;

    cluster.kill(0).await;
    fs::write(cluster.path(0, "accept-data-loss"), "").unwrap();
    cluster.spawn(0);
    cluster.assert_complete().await;
}

#[tokio::test]
async fn single_node_refuses_a_damaged_table() {
    let mut cluster = Cluster::start(1, flush_often).await;
    cluster.write(1, MARKER).await;
    cluster.wait_for_flush(0).await;
    // RocksDB rewrites a table right after its flush, so the damage lasts only if the node is stopped.
    cluster.kill(0).await;
    assert!(overwrite(&cluster.path(0, "state"), MARKER, 1));

    cluster.spawn(0);

    let log = cluster.wait_for_failure(0).await;
    assert!(log.contains(".sst") && log.contains("Restore a backup"), "{log}");
    assert!(!cluster.path(0, "damaged").exists());
}

#[tokio::test]
async fn single_node_keeps_the_tables_that_a_damaged_manifest_omits() {
    let mut cluster = Cluster::start(1, |config| {
        flush_often(config);
        config.storage.log_entries_kept = 1;
    })
    .await;
    let is_manifest = |path: &PathBuf| path.to_string_lossy().contains("MANIFEST");
    let manifest = files(&cluster.path(0, "state")).into_iter().rfind(is_manifest).unwrap();
    let outdated = fs::read(&manifest).unwrap();
    cluster.write(3, MARKER).await;
    wait_for("the log is purged", async || {
        let region = cluster.client().cluster().status().await.ok()?.regions.pop()?;
        (region.purged_index + 1 >= region.last_log_index).then_some(())
    })
    .await;
    // The purge reaches the disk before this write does.
    cluster.write(1, "later").await;
    cluster.kill(0).await;
    fs::write(manifest, outdated).unwrap();

    for _start in 0..2 {
        cluster.spawn(0);
        assert!(cluster.wait_for_failure(0).await.contains("Restore a backup"));
    }

    assert!(overwrite(&cluster.path(0, "tables-before-start"), MARKER, 1), "the table is gone");
}

#[tokio::test]
async fn damaged_voter_keeps_the_quorum_until_it_can_be_rebuilt() {
    let mut cluster = Cluster::start(3, scrub_often).await;
    cluster.kill(2).await;
    cluster.write(3, MARKER).await;
    assert!(overwrite(&cluster.path(0, "raft"), MARKER, 1));

    assert!(cluster.quarantine_reason(0).await.contains("rebuilds it"));
    wait_for("the leader refuses", async || cluster.log(0).contains("intact logs, not 1").then_some(()))
        .await;
    cluster.write(3, "meanwhile").await;

    cluster.spawn(2);
    wait_for("the log is replaced", async || cluster.path(0, "damaged").exists().then_some(())).await;
    cluster.assert_complete().await;
    assert!(
        !files(&cluster.path(0, "damaged")).iter().any(|path| path.ends_with("CURRENT")),
        "it lost its state"
    );
}

#[tokio::test]
async fn leader_with_a_damaged_table_is_rebuilt_and_snapshots_still_work() {
    let mut cluster = Cluster::start(3, |config| {
        flush_often(config);
        config.storage.audit_interval_ms = 2_000;
    })
    .await;
    cluster.write(1, MARKER).await;
    wait_for("node 1 leads", async || cluster.client().cluster().transfer_leader(1).await.ok()).await;
    cluster.wait_for_flush(0).await;
    let state = cluster.path(0, "state");
    assert!(overwrite(&state, MARKER, 1));

    let snapshot = cluster.cloud.path("snapshot");
    let (is_saved, output) = cluster.cli(&["snapshot", "save", snapshot.to_str().unwrap()]).await;
    assert!(is_saved, "{output}");

    wait_for("the damage is found", async || {
        let is_found = cluster.log(0).contains("block checksum mismatch");
        if !is_found {
            // A compaction that had already read the table may have replaced it.
            overwrite(&state, MARKER, 1);
        }
        is_found.then_some(())
    })
    .await;
    wait_for("the state is replaced", async || cluster.path(0, "damaged").exists().then_some(())).await;
    cluster.assert_complete().await;
    let (_, report) = cluster.cli(&["doctor", "--output", "json"]).await;
    assert!(report.contains("a damaged replica was replaced") && !report.contains("delete"), "{report}");
}

#[tokio::test]
async fn single_node_resumes_after_passing_read_errors() {
    let mut cluster = Cluster::start(1, |config| {
        flush_often(config);
        scrub_often(config);
    })
    .await;
    cluster.write(1, MARKER).await;
    cluster.wait_for_flush(0).await;

    cluster.fail_reads(0, ".raftlog");
    assert!(cluster.quarantine_reason(0).await.contains("Input/output error"));
    cluster.end_read_errors(0);

    cluster.write(1, "after").await;
    cluster.assert_complete().await;
}

#[tokio::test]
async fn passing_errors_of_a_file_system_are_treated_like_eio() {
    let check = async |pattern: &str, errno: i32| {
        let mut cluster = Cluster::start(1, |config| {
            flush_often(config);
            scrub_often(config);
        })
        .await;
        cluster.write(1, MARKER).await;
        cluster.wait_for_flush(0).await;
        let reason = if pattern == ".sst" {
            // A running node has the table in its cache.
            cluster.kill(0).await;
            cluster.read_fault(0).fail(pattern, errno);
            cluster.spawn(0);
            let log = cluster.wait_for_failure(0).await;
            assert!(log.contains("the replica is damaged or unreadable"), "{errno}: {log}");
            cluster.end_read_errors(0);
            cluster.spawn(0);
            log
        } else {
            cluster.read_fault(0).fail(pattern, errno);
            let reason = cluster.quarantine_reason(0).await;
            cluster.end_read_errors(0);
            reason
        };

        assert!(reason.contains(&error_text(errno)), "{errno}: {reason}");

        cluster.write(1, "after").await;
        cluster.assert_complete().await;
        assert!(!cluster.path(0, "damaged").exists(), "{errno}");
    };

    let checks = FILE_SYSTEM_ERRORS.map(|errno| [check(".sst", errno), check(".raftlog", errno)]);
    join_all(checks.into_iter().flatten()).await;
}

#[tokio::test]
async fn lack_of_resources_at_start_is_no_damage() {
    let mut cluster = Cluster::start(1, flush_often).await;
    cluster.write(20, &"x".repeat(8_192)).await;
    cluster.wait_for_flush(0).await;
    cluster.kill(0).await;

    for errno in RESOURCE_ERRORS {
        for pattern in [".sst", ".raftlog"] {
            cluster.read_fault(0).fail(pattern, errno);
            cluster.spawn(0);
            let log = cluster.wait_for_failure(0).await;
            assert!(log.contains(&error_text(errno)) && !log.contains("damaged"), "{pattern}: {log}");
            assert!(!cluster.path(0, "damage.txt").exists(), "{pattern}: {log}");
        }
    }
    // These fail the log's replay, after its verification. A read of an open file needs no descriptor.
    for errno in [Errno::ENOMEM, Errno::EACCES, Errno::EPERM] {
        cluster.read_fault(0).fail("+.raftlog", errno as i32);
        cluster.spawn(0);
        let log = cluster.wait_for_failure(0).await;
        assert!(log.contains("cannot read the Raft log") && !log.contains("damaged"), "{log}");
    }

    cluster.end_read_errors(0);
    cluster.spawn(0);
    cluster.assert_complete().await;
}

#[tokio::test]
async fn lack_of_resources_does_not_confirm_a_read_error() {
    let mut cluster = Cluster::start(3, flush_often).await;
    cluster.write(1, MARKER).await;
    cluster.wait_for_flush(0).await;
    cluster.kill(0).await;
    cluster.fail_reads(0, ".sst");
    cluster.spawn(0);
    cluster.quarantine_reason(0).await;

    for errno in RESOURCE_ERRORS {
        cluster.read_fault(0).fail(".sst", errno);
        wait_for("the node keeps its files", async || {
            let reason = cluster.quarantine_reason(0).await;
            let (_, cause) = reason.split_once("keeps its files, because it cannot verify them")?;
            cause.contains(&error_text(errno)).then_some(())
        })
        .await;
    }

    cluster.end_read_errors(0);
    cluster.assert_complete().await;
    assert!(!cluster.path(0, "damaged").exists());
}

#[tokio::test]
async fn voter_without_its_raft_directory_rejoins() {
    let mut cluster = Cluster::start(3, flush_often).await;
    cluster.write(3, "before").await;
    cluster.wait_for_flush(0).await;
    cluster.kill(0).await;
    fs::remove_dir_all(cluster.path(0, "raft")).unwrap();
    cluster.write(3, "meanwhile").await;

    cluster.spawn(0);

    cluster.assert_complete().await;
    assert!(!cluster.log(0).contains("accept-data-loss"));
    cluster.kill(1).await;
    cluster.write(1, "with its vote").await;
}

#[tokio::test]
async fn single_node_without_its_raft_directory_refuses_to_start() {
    let mut cluster = Cluster::start(1, flush_often).await;
    cluster.wait_for_flush(0).await;
    cluster.kill(0).await;
    fs::remove_dir_all(cluster.path(0, "raft")).unwrap();

    cluster.spawn(0);

    assert!(cluster.wait_for_failure(0).await.contains("knows of no other voter"));
}

#[tokio::test]
async fn table_that_stays_unreadable_is_replaced() {
    let mut cluster = Cluster::start(3, flush_often).await;
    cluster.write(1, MARKER).await;
    cluster.wait_for_flush(0).await;
    cluster.kill(0).await;

    cluster.fail_reads(0, "/state/");
    cluster.spawn(0);

    assert!(cluster.quarantine_reason(0).await.contains("Input/output error"));
    cluster.write(1, "meanwhile").await;
    wait_for("the state is replaced", async || cluster.path(0, "damaged").exists().then_some(())).await;
    cluster.end_read_errors(0);
    cluster.assert_complete().await;
}

/// The log passes its verification, which reads whole files, and then fails in the middle of its replay.
#[tokio::test]
async fn read_error_during_the_replay_cuts_nothing_off() {
    let mut cluster = Cluster::start(1, |_| {}).await;
    cluster.write(20, &"x".repeat(8_192)).await;
    cluster.kill(0).await;

    cluster.fail_reads(0, "+.raftlog");
    cluster.spawn(0);
    assert!(cluster.wait_for_failure(0).await.contains("cannot read the verified Raft log"));
    cluster.end_read_errors(0);

    cluster.spawn(0);
    cluster.assert_complete().await;
}
