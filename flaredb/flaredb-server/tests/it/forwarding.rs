//! Followers forward the writes of generated clients, and redirect `flaredb-client`.

use std::{cell::Cell, time::Duration};

use flaredb_proto::v1::{
    CasDeleteRequest, CasRequest, CommitRequest, CreateNamespaceRequest, DeleteNamespaceRequest, ErrorDetail,
    NamespaceMode, RawDeleteRequest, RawGetRequest, RawPutRequest, Write, error_detail::Kind,
    kv_cas_client::KvCasClient, kv_raw_client::KvRawClient, namespaces_client::NamespacesClient, write::Op,
};
use futures::{future::join_all, stream};
use prost::Message as _;
use tonic::{Code, Request, Status};

use crate::{
    cloud::{Caller, Cloud, create_namespace, free_address, wait_for},
    cluster::{leader_index, start_cluster},
};

fn put(namespace: &str, key: &'static str) -> Request<CommitRequest> {
    let writes = vec![Write { key: key.into(), op: Some(Op::Put("v".into())) }];
    let mut request =
        Request::new(CommitRequest { namespace: namespace.to_owned(), writes, ..CommitRequest::default() });
    request.set_timeout(Duration::from_secs(10));
    request
}

fn redirect_endpoint(status: &Status) -> String {
    match ErrorDetail::decode(status.details()).unwrap().kind {
        Some(Kind::NotLeader(hint)) => hint.leader_endpoint,
        _ => panic!("not a redirect: {status}"),
    }
}

async fn write_strong(caller: Caller) {
    let mut cas = KvCasClient::new(caller);
    let request = CasRequest { key: "k".into(), value: "first".into(), ..CasRequest::default() };
    assert!(cas.compare_and_swap(request.clone()).await.unwrap().into_inner().success);
    let conflict = cas.compare_and_swap(request).await.unwrap().into_inner();
    assert_eq!(conflict.current_value, "first");
    let expected_version = cas.commit(put("", "k")).await.unwrap().into_inner().revision;
    assert_eq!(expected_version, conflict.current_version + 1);
    let request = CasDeleteRequest { key: "k".into(), expected_version, ..CasDeleteRequest::default() };
    assert!(cas.compare_and_delete(request).await.unwrap().into_inner().success);
}

async fn write_eventual(caller: Caller, reader: Caller) {
    let mut raw = KvRawClient::new(caller);
    let mut reader = KvRawClient::new(reader);
    let get = |session_token| RawGetRequest { key: "k".into(), session_token, ..RawGetRequest::default() };
    let request = RawPutRequest { key: "k".into(), ..RawPutRequest::default() };
    let token = raw.raw_put(request).await.unwrap().into_inner().session_token;
    assert!(reader.raw_get(get(token)).await.unwrap().into_inner().found);
    let request = RawDeleteRequest { key: "k".into(), ..RawDeleteRequest::default() };
    let token = raw.raw_delete(request).await.unwrap().into_inner().session_token;
    assert!(!reader.raw_get(get(token)).await.unwrap().into_inner().found);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_accepts_unary_writes() {
    let cloud = Cloud::new();
    let nodes = start_cluster(&cloud, 3).await;
    let name = || "default".to_owned();
    for (index, node) in nodes.iter().enumerate() {
        let mut viewer = KvCasClient::new(node.caller(&cloud.viewer()).await);
        assert_eq!(viewer.commit(put("", "k")).await.unwrap_err().code(), Code::PermissionDenied);

        let caller = node.caller(&cloud.operator()).await;
        let mut namespaces = NamespacesClient::new(caller.clone());
        write_strong(caller.clone()).await;
        namespaces.delete_namespace(DeleteNamespaceRequest { name: name() }).await.unwrap();

        let mode = NamespaceMode::Eventual.into();
        let request = CreateNamespaceRequest { name: name(), mode, ..CreateNamespaceRequest::default() };
        namespaces.create_namespace(request).await.unwrap();
        let reader = nodes[(index + 1) % nodes.len()].caller(&cloud.operator()).await;
        write_eventual(caller, reader).await;
        namespaces.delete_namespace(DeleteNamespaceRequest { name: name() }).await.unwrap();
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_unary_write_fails_while_the_leader_hands_over() {
    let cloud = Cloud::new();
    let nodes = start_cluster(&cloud, 3).await;
    let client = cloud.client(&nodes);
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    let is_done = Cell::new(false);
    let writers = nodes.iter().map(async |node| {
        let mut cas = KvCasClient::new(node.caller(&cloud.operator()).await);
        while !is_done.get() {
            cas.commit(put("notes", "k")).await.unwrap();
        }
    });
    let handovers = async {
        for id in [1, 2, 3, 1, 2, 3] {
            wait_for("the node leads", async || client.cluster().transfer_leader(id).await.ok()).await;
        }
        is_done.set(true);
    };

    tokio::join!(join_all(writers), handovers);

    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_writes_respect_namespace_size_limit() {
    let cloud = Cloud::new();
    let members = [free_address(), free_address()];
    let mut nodes = Vec::new();
    for (id, address) in (1..).zip(members) {
        let mut config = cloud.config(id, address, &members);
        config.storage.namespace_bytes_max = 1 << 20;
        nodes.push(cloud.start(config).await.unwrap());
    }
    for node in &nodes {
        wait_for("the node is ready", async || node.process.health().readiness().is_ready().then_some(()))
            .await;
    }
    cloud.client(&nodes).create("", "large", vec![7; 1 << 20]).await.unwrap();

    for node in &nodes {
        let mut cas = KvCasClient::new(node.caller(&cloud.operator()).await);
        assert_eq!(cas.commit(put("", "k")).await.unwrap_err().code(), Code::ResourceExhausted);
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn current_and_older_clients_are_redirected() {
    let cloud = Cloud::new();
    let nodes = start_cluster(&cloud, 3).await;
    let index = leader_index(&cloud, &nodes).await;
    let leader = nodes[index].endpoint.clone();
    let follower = &nodes[(index + 1) % nodes.len()];

    let client = cloud.client([follower]);
    create_namespace(&client, "fiberlb", NamespaceMode::Strong).await;
    assert_eq!(client.cluster().status().await.unwrap().endpoint, leader);

    // An older service sends no header.
    let mut service = KvCasClient::new(follower.caller(&cloud.service("fiberlb")).await);
    assert_eq!(redirect_endpoint(&service.commit(put("fiberlb", "k")).await.unwrap_err()), leader);

    // An older client with a token ignores the redirect of its stream, and falls back to a call.
    let mut older = KvCasClient::new(follower.caller(&cloud.operator()).await);
    assert_eq!(redirect_endpoint(&older.commit_each(stream::empty()).await.unwrap_err()), leader);
    assert_eq!(redirect_endpoint(&older.commit(put("fiberlb", "k")).await.unwrap_err()), leader);
    assert_eq!(older.commit(put("fiberlb", "k")).await.unwrap().into_inner().revision, 1);
    for node in nodes {
        node.stop().await;
    }
}
