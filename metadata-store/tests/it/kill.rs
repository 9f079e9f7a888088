//! Tests that acknowledged commits survive a `kill -9` of the writing process.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    path::Path,
    process::{Command, Stdio},
};

use bytes::Bytes;
use metadata_store::{EmbeddedStore, MetadataStore, Version};
use tempfile::TempDir;

use crate::harness::{NAMESPACE, TIMEOUT};

const DIR_ENV: &str = "METADATA_STORE_TEST_FOLDER";
const COMMITS_BEFORE_KILL: usize = 200;

/// The test runs itself as a child process, which an environment variable turns into the writer.
#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_commits_survive_kill_9() {
    match std::env::var_os(DIR_ENV) {
        Some(dir) => write_until_killed(dir.as_ref()).await,
        None => kill_writer_and_verify().await,
    }
}

/// Prints each acknowledged commit. Also exits if the parent closes the pipe.
async fn write_until_killed(dir: &Path) {
    let store = EmbeddedStore::open(dir, NAMESPACE, TIMEOUT).await.unwrap();
    for number in 0..u32::MAX {
        let key = format!("/suite/{number}");
        let version = store.create(&key, Bytes::from_static(b"{}")).await.unwrap();
        let mut out = std::io::stdout().lock();
        writeln!(out, "acknowledged {number} {version}").unwrap();
        out.flush().unwrap();
    }
}

async fn kill_writer_and_verify() {
    let dir = TempDir::new().unwrap();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "kill::acknowledged_commits_survive_kill_9", "--nocapture"])
        .env(DIR_ENV, dir.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut acknowledged = Vec::new();
    let mut kill = Some(());
    for line in lines {
        let line = line.unwrap();
        let Some((_, rest)) = line.split_once("acknowledged ") else { continue };
        // The last line may have been cut by the kill.
        let Some((number, version)) = rest.split_once(' ') else { continue };
        acknowledged.push((number.to_owned(), version.to_owned()));
        if acknowledged.len() == COMMITS_BEFORE_KILL && kill.take().is_some() {
            child.kill().unwrap();
        }
    }
    child.wait().unwrap();
    assert!(acknowledged.len() >= COMMITS_BEFORE_KILL, "only {} commits", acknowledged.len());
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
    for (number, version) in acknowledged {
        let found = store.get(&format!("/suite/{number}"), Version::ABSENT).await.unwrap();
        assert_eq!(found.map(|record| record.version.to_string()), Some(version), "commit {number}");
    }
}
