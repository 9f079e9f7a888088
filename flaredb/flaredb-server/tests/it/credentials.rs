//! Authentication and authorization of every RPC.

use flaredb_proto::v1::{
    CasRequest, CreateNamespaceRequest, DeleteNamespaceRequest, GetManyRequest, GetRequest,
    ListNamespacesRequest, NamespaceMode, RemoveMemberRequest, SaveSnapshotRequest, StatusRequest,
    cluster_client::ClusterClient, kv_cas_client::KvCasClient, kv_reads_client::KvReadsClient,
    maintenance_client::MaintenanceClient, namespaces_client::NamespacesClient,
};
use photon_runtime::{RpcPath, rpc_paths};
use tonic::{Code, Request, Status, client::Grpc, codegen::http::uri::PathAndQuery};
use tonic_prost::ProstCodec;

use crate::cloud::{Caller, Cloud, create_namespace};

pub(crate) fn every_rpc() -> Vec<RpcPath> {
    let sets = [
        flaredb_proto::FILE_DESCRIPTOR_SET,
        flaredb_raft::FILE_DESCRIPTOR_SET,
        flaredb_node::FILE_DESCRIPTOR_SET,
    ];
    let rpcs: Vec<RpcPath> = sets.iter().flat_map(|set| rpc_paths(set).unwrap()).collect();
    assert!(rpcs.len() > 20, "the descriptors list {} RPCs", rpcs.len());
    rpcs
}

/// Calls an RPC with an empty message.
async fn call(caller: &Caller, rpc: &RpcPath) -> Status {
    call_with(caller, rpc, ()).await
}

pub(crate) async fn call_with<T: prost::Message + 'static>(
    caller: &Caller,
    rpc: &RpcPath,
    message: T,
) -> Status {
    let mut grpc = Grpc::new(caller.clone());
    grpc.ready().await.unwrap();
    let path = PathAndQuery::try_from(rpc.path()).unwrap();
    let codec = ProstCodec::<T, ()>::default();
    match grpc.server_streaming(Request::new(message), path, codec).await {
        Ok(response) => response.into_inner().message().await.err().unwrap_or_else(|| Status::ok("answered")),
        Err(status) => status,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_rpc_requires_credentials() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let caller = node.caller(&cloud.anonymous()).await;
    for rpc in every_rpc() {
        assert_eq!(call(&caller, &rpc).await.code(), Code::Unauthenticated, "{}", rpc.path());
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_and_audit_rpcs_are_restricted_to_peers() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let is_peer_rpc =
        |rpc: &RpcPath| ["photon.raft.", "photon.node."].iter().any(|prefix| rpc.service.starts_with(prefix));
    let peers_only: Vec<RpcPath> = every_rpc().into_iter().filter(is_peer_rpc).collect();
    assert_eq!(peers_only.len(), 13);
    for credentials in [cloud.operator(), cloud.service("flashdns")] {
        let caller = node.caller(&credentials).await;
        for rpc in &peers_only {
            assert_eq!(call(&caller, rpc).await.code(), Code::PermissionDenied, "{}", rpc.path());
        }
    }
    node.stop().await;
}

fn put(namespace: &str) -> CasRequest {
    CasRequest {
        namespace: namespace.to_owned(),
        key: "k".into(),
        value: "v".into(),
        ..CasRequest::default()
    }
}

fn get(namespace: &str) -> GetRequest {
    GetRequest { namespace: namespace.to_owned(), key: "k".into() }
}

/// Reads from two namespaces over one stream, and returns the result of the second read.
async fn read_from_stream(caller: &Caller, namespaces: [&str; 2]) -> Result<(), Status> {
    let requests =
        namespaces.map(|name| GetManyRequest { namespace: name.to_owned(), keys: vec!["k".into()] });
    let responses = KvReadsClient::new(caller.clone()).get_each(futures::stream::iter(requests)).await;
    let mut responses = responses.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().reads[0].found);
    responses.message().await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn service_can_access_only_its_own_namespace() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    create_namespace(&cloud.client([&node]), "flashdns", NamespaceMode::Strong).await;
    let fiberlb = node.caller(&cloud.service("fiberlb")).await;
    let mut namespaces = NamespacesClient::new(fiberlb.clone());
    let mode = NamespaceMode::Strong.into();
    let request =
        CreateNamespaceRequest { name: "fiberlb".to_owned(), mode, ..CreateNamespaceRequest::default() };
    namespaces.create_namespace(request.clone()).await.unwrap();
    let mut cas = KvCasClient::new(fiberlb.clone());
    assert!(cas.compare_and_swap(put("fiberlb")).await.unwrap().into_inner().success);
    assert!(cas.get(get("fiberlb")).await.unwrap().into_inner().found);
    for result in [
        cas.compare_and_swap(put("flashdns")).await.map(drop),
        cas.get(get("flashdns")).await.map(drop),
        cas.get_many(GetManyRequest { namespace: "flashdns".to_owned(), keys: vec!["k".into()] })
            .await
            .map(drop),
        read_from_stream(&fiberlb, ["fiberlb", "flashdns"]).await,
        cas.get(get("fiberlb2")).await.map(drop),
        namespaces
            .create_namespace(CreateNamespaceRequest { name: "fiberlb2".to_owned(), ..request })
            .await
            .map(drop),
        namespaces.delete_namespace(DeleteNamespaceRequest { name: "flashdns".to_owned() }).await.map(drop),
        MaintenanceClient::new(fiberlb.clone()).save_snapshot(SaveSnapshotRequest {}).await.map(drop),
        ClusterClient::new(fiberlb.clone()).remove_member(RemoveMemberRequest { node_id: 1 }).await.map(drop),
    ] {
        assert_eq!(result.unwrap_err().code(), Code::PermissionDenied);
    }
    let response = namespaces.list_namespaces(ListNamespacesRequest {}).await.unwrap().into_inner();
    let names: Vec<&str> = response.namespaces.iter().map(|namespace| namespace.name.as_str()).collect();
    assert_eq!(names, ["fiberlb"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn viewer_is_read_only() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    create_namespace(&cloud.client([&node]), "notes", NamespaceMode::Strong).await;
    let viewer = node.caller(&cloud.viewer()).await;
    let mut cas = KvCasClient::new(viewer.clone());
    assert!(!cas.get(get("notes")).await.unwrap().into_inner().found);
    ClusterClient::new(viewer).status(StatusRequest {}).await.unwrap();
    assert_eq!(cas.compare_and_swap(put("notes")).await.unwrap_err().code(), Code::PermissionDenied);
    node.stop().await;
}
