//! Saving a snapshot of one cluster and restoring it into another.

use std::{fs, iter};

use flaredb_client::{
    Error, SnapshotChunk, Swap,
    snapshot_file::{Reader, SavedNamespace, Writer, copy_namespaces},
};
use flaredb_proto::v1::NamespaceMode;
use futures::{TryStreamExt as _, stream};

use crate::cloud::{Cloud, create_namespace, namespace_names};

async fn sample_snapshot() -> Vec<SnapshotChunk> {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    create_namespace(&client, "sessions", NamespaceMode::Eventual).await;
    client.cas_put("notes", "k", "old", 0).await.unwrap();
    client.cas_put("notes", "k", vec![7; 1 << 20], 1).await.unwrap();
    client.cas_put("notes", "l", vec![8; 1 << 20], 0).await.unwrap();
    client.raw_put("sessions", "s", "v").await.unwrap();
    let chunks = client.maintenance().save_snapshot().await.unwrap().try_collect().await.unwrap();
    node.stop().await;
    chunks
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saved_file_is_scanned_like_the_database() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    for name in ["before", "notes", "after"] {
        create_namespace(&client, name, NamespaceMode::Strong).await;
        for key in ["a", "b\0", "b\0b", "d"] {
            client.create(name, key, name).await.unwrap();
        }
    }
    // The versions of each of these records span several chunks.
    for (key, is_deleted) in [("b", false), ("c", true)] {
        let mut version = 0;
        for byte in 0..3 {
            let swap = client.cas_put("notes", key, vec![byte; 600 << 10], version).await.unwrap();
            let Swap::Done(written) = swap else { panic!("{key} has a conflict") };
            version = written;
        }
        if is_deleted {
            client.cas_delete("notes", key, version).await.unwrap();
        }
    }
    let mut writer = Writer::new(Vec::new()).unwrap();
    let mut chunks = client.maintenance().save_snapshot().await.unwrap();
    while let Some(chunk) = chunks.try_next().await.unwrap() {
        writer.append(&chunk).unwrap();
    }
    let (bytes, _) = writer.finish().unwrap();
    let path = cloud.path("snapshot");
    fs::write(&path, &bytes).unwrap();

    let saved = SavedNamespace::open(&path, "notes").unwrap();

    for (prefix, count) in [("", 5), ("a", 1), ("b", 3), ("b\0", 2), ("c", 0), ("d", 1), ("e", 0)] {
        let mut pages = saved.scan(prefix.as_bytes());
        let records: Vec<_> = iter::from_fn(|| pages.next_page().unwrap()).flatten().collect();
        let expected: Vec<_> = client.scan_prefix("notes", prefix.as_bytes()).try_collect().await.unwrap();
        assert!(records == expected && records.len() == count, "{prefix:?}");
    }
    fs::write(&path, &bytes[..bytes.len() / 2]).unwrap();
    assert!(SavedNamespace::open(&path, "notes").is_err());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reduced_snapshot_restores_only_its_namespaces() {
    let mut writer = Writer::new(Vec::new()).unwrap();
    for chunk in sample_snapshot().await {
        writer.append(&chunk).unwrap();
    }
    let (whole, _) = writer.finish().unwrap();
    let mut reduced = Vec::new();

    copy_namespaces(&whole[..], &mut reduced, |name| name == "sessions").unwrap();

    assert!(reduced.len() < 4_096, "{} bytes", reduced.len());
    let mut reader = Reader::new(&reduced[..]).unwrap();
    let chunks: Vec<_> = iter::from_fn(|| reader.next_chunk().unwrap()).collect();
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    let restored = client.maintenance().restore_snapshot(stream::iter(chunks)).await.unwrap();
    assert_eq!(restored.namespaces, 1);
    assert!(client.raw_get("sessions", "s").await.unwrap().record.is_some());
    assert!(copy_namespaces(&whole[..whole.len() - 1], Vec::new(), |_| false).is_err());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_keeps_records_and_never_reuses_revisions() {
    let chunks = sample_snapshot().await;
    assert!(chunks.len() > 2);
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    let response = client.maintenance().restore_snapshot(stream::iter(chunks.clone())).await.unwrap();
    assert_eq!((response.namespaces, response.records), (2, 3));
    let read = client.get("notes", "k").await.unwrap();
    assert!(read.record.unwrap().version == 2 && read.revision > 1 << 40, "{}", read.revision);
    assert_eq!(client.raw_get("sessions", "s").await.unwrap().record.unwrap().value, "v");
    for old_revision in [1, 4, 1_500] {
        let result = client.watch("notes", "", old_revision).await;
        assert!(matches!(result, Err(Error::TooOld { .. })), "a watch from {old_revision} was accepted");
    }
    let swap = client.cas_put("notes", "k", "new", 2).await.unwrap();
    assert_eq!(swap, Swap::Done(read.revision + 1));
    let mut watch = client.watch("notes", "", read.revision + 1).await.unwrap();
    assert_eq!(watch.try_next().await.unwrap().unwrap().revision, read.revision + 1);
    let second_restore = client.maintenance().restore_snapshot(stream::iter(chunks)).await;
    assert!(matches!(second_restore, Err(Error::NotNow { .. })), "{second_restore:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_restore_leaves_no_data_and_can_be_retried() {
    let chunks = sample_snapshot().await;
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    let mut damaged = chunks.clone();
    damaged.last_mut().unwrap().crc32 ^= 1;
    let truncated = chunks[..chunks.len() - 1].to_vec();
    for invalid_chunks in [damaged, truncated, chunks[1..].to_vec()] {
        let result = client.maintenance().restore_snapshot(stream::iter(invalid_chunks)).await;
        assert!(result.is_err());
        assert_eq!(namespace_names(&client).await, ["default"]);
    }
    client.maintenance().restore_snapshot(stream::iter(chunks)).await.unwrap();
    assert_eq!(namespace_names(&client).await, ["notes", "sessions", "default"]);
    node.stop().await;
}
