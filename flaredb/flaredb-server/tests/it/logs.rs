//! The format of a node's JSON log, which log search tools depend on.

use std::process::Stdio;

use photon_testkit::TIMEOUT;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
    time::timeout,
};

use crate::cloud::{Cloud, free_address};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_is_a_number_in_the_log() {
    let cloud = Cloud::new();
    let address = free_address();
    let config = serde_json::to_string(&cloud.config(1, address, &[address])).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_flaredb"));
    command.arg("serve").arg("--config").arg(cloud.write("node.json", &config)).env_clear();
    let mut node = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut log = BufReader::new(node.stderr.take().unwrap()).lines();
    let election = async {
        loop {
            let line = log.next_line().await.unwrap().unwrap();
            let event: Value = serde_json::from_str(&line).unwrap_or_default();
            // The field is omitted while there is no leader.
            if event["message"] == "leadership changed" && !event["leader"].is_null() {
                break event;
            }
        }
    };
    let event = timeout(TIMEOUT, election).await.unwrap();
    assert_eq!(event["leader"], 1, "{event}");
}
