//! The details of errors, in the form that each kind of client expects.

use flaredb_proto::{
    CLIENT_HEADER,
    v1::{
        CasRequest, CreateNamespaceRequest, ErrorDetail, GetManyRequest, NamespaceMode, QuotaExceeded,
        error_detail::Kind, kv_cas_client::KvCasClient, kv_reads_client::KvReadsClient,
    },
};
use futures::stream;
use prost::Message;
use serde_json::{Value, json};
use tokio::process::Command;
use tonic::{Request, Status};

use crate::{cloud::Cloud, cluster::start_cluster};

/// `google.rpc.Status` with one detail.
#[derive(Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, required, tag = "3")]
    detail: Any,
}

#[derive(Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(message, required, tag = "2")]
    value: ErrorDetail,
}

fn from_go<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("user-agent", "grpc-go/1.70.0".parse().unwrap());
    request
}

fn wrapped_detail(status: &Status) -> Kind {
    let wrapper = RpcStatus::decode(status.details()).unwrap();
    assert_eq!(wrapper.code, i32::from(status.code()));
    assert_eq!(wrapper.message, status.message());
    assert_eq!(wrapper.detail.type_url, "type.googleapis.com/photon.flaredb.v1.ErrorDetail");
    wrapper.detail.value.kind.unwrap()
}

fn bare_detail(status: &Status) -> Kind {
    ErrorDetail::decode(status.details()).unwrap().kind.unwrap()
}

async fn swap_as_json(cloud: &Cloud, endpoint: &str) -> Value {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--oauth2-bearer", cloud.admin_token()]);
    curl.arg("--cacert").arg(cloud.write("curl-ca.crt", &cloud.ca.cert_pem));
    curl.args(["--json", r#"{"namespace": "small", "key": "Yg=="}"#]);
    curl.arg(format!("{endpoint}/photon.flaredb.v1.KvCas/CompareAndSwap"));
    serde_json::from_slice(&curl.output().await.unwrap().stdout).unwrap()
}

/// The follower forwards the writes that exceed the quota.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs curl"]
async fn details_are_wrapped_for_all_but_our_clients() {
    let cloud = Cloud::new();
    let nodes = start_cluster(&cloud, 2).await;
    let client = cloud.client(&nodes);
    let name = || "small".to_owned();
    let mode = NamespaceMode::Strong.into();
    let create = CreateNamespaceRequest { name: name(), mode, keys_max: 1, ..Default::default() };
    client.namespaces().create(create).await.unwrap();
    client.create("small", "a", "1").await.unwrap();
    let swap = || CasRequest { namespace: name(), key: "b".into(), ..CasRequest::default() };
    let quota = Kind::QuotaExceeded(QuotaExceeded { quota: "keys".to_owned(), limit: 1 });

    for node in &nodes {
        let caller = node.caller(&cloud.operator()).await;
        let mut cas = KvCasClient::new(caller.clone());
        assert_eq!(wrapped_detail(&cas.compare_and_swap(from_go(swap())).await.unwrap_err()), quota);
        assert_eq!(bare_detail(&cas.compare_and_swap(swap()).await.unwrap_err()), quota);

        let mut with_header = from_go(CasRequest::default());
        with_header.metadata_mut().insert(CLIENT_HEADER, "1".parse().unwrap());
        let status = cas.compare_and_swap(with_header).await.unwrap_err();
        assert!(matches!(bare_detail(&status), Kind::InvalidField(_)));

        let batches = ["a", ""].map(|key| GetManyRequest { namespace: name(), keys: vec![key.into()] });
        let response = KvReadsClient::new(caller).get_each(from_go(stream::iter(batches))).await;
        let mut responses = response.unwrap().into_inner();
        responses.message().await.unwrap();
        let in_trailers = responses.message().await.unwrap_err();
        assert!(matches!(wrapped_detail(&in_trailers), Kind::InvalidField(_)));

        let error = swap_as_json(&cloud, &node.endpoint).await;
        assert_eq!(error["code"], "resource_exhausted");
        assert_eq!(error["details"][0]["debug"], json!({"quota_exceeded": {"quota": "keys", "limit": "1"}}));
    }
    for node in nodes {
        node.stop().await;
    }
}
