//! Operators' writes to the shared namespace in the audit log.

use std::fs;

use flaredb_proto::v1::{
    CommitRequest, NamespaceMode, Write, commit_outcome, kv_cas_client::KvCasClient, write::Op,
};
use photon_runtime::{
    ClientTls,
    audit::{Entry, SPOOL_DIR},
};

use crate::cloud::{Cloud, RunningNode, create_namespace, wait_for};

/// Creates a project's name through `CommitEach`. Returns whether the batch was accepted.
async fn stream_project(node: &RunningNode, credentials: &ClientTls, name: &str) -> bool {
    let write = Write { key: format!("/photon/project-names/{name}").into(), op: Some(Op::Put("{}".into())) };
    let batch = CommitRequest { namespace: "photon".to_owned(), writes: vec![write], ..Default::default() };
    let mut client = KvCasClient::new(node.caller(credentials).await);
    let mut outcomes = client.commit_each(futures::stream::iter([batch])).await.unwrap().into_inner();
    matches!(outcomes.message().await.unwrap().unwrap().outcome, Some(commit_outcome::Outcome::Answer(_)))
}

pub(crate) fn entries(cloud: &Cloud) -> Vec<Entry> {
    let files = fs::read_dir(cloud.path("node1").join(SPOOL_DIR)).into_iter().flatten();
    let text: String = files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streamed_writes_and_denials_are_recorded() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    create_namespace(&cloud.client([&node]), "photon", NamespaceMode::Strong).await;

    assert!(stream_project(&node, &cloud.operator(), "shop").await);
    assert!(!stream_project(&node, &cloud.viewer(), "blog").await);

    for (resource, code) in [("project=shop", "ok"), ("project=blog", "permission_denied")] {
        let is_expected = |entry: &Entry| {
            entry.action == "CreateProject" && entry.resource == resource && entry.code == code
        };
        wait_for(resource, async || entries(&cloud).into_iter().find(is_expected)).await;
    }
    node.stop().await;
}
