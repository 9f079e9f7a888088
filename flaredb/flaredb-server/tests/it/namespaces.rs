//! Namespace lifecycle, modes and limits.

use flaredb_client::Error;
use flaredb_proto::{
    limits::VALUE_BYTES_MAX,
    v1::{
        CasRequest, CreateNamespaceRequest, GetRequest, NamespaceMode, RawGetRequest, RawPutRequest,
        UpdateNamespaceRequest, kv_cas_client::KvCasClient, kv_raw_client::KvRawClient,
        namespace_quotas_client::NamespaceQuotasClient,
    },
};
use tonic::Code;

use crate::cloud::{Cloud, create_namespace, free_address, namespace_names, wait_for};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn namespace_create_list_describe_delete() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    let namespaces = client.namespaces();
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    let duplicate = CreateNamespaceRequest {
        name: "notes".to_owned(),
        mode: NamespaceMode::Eventual.into(),
        ..CreateNamespaceRequest::default()
    };
    assert!(matches!(namespaces.create(duplicate).await, Err(Error::AlreadyExists { .. })));
    client.cas_put("notes", "key", "value", 0).await.unwrap();
    let description = namespaces.describe("notes").await.unwrap();
    assert_eq!((description.mode(), description.keys, description.bytes), (NamespaceMode::Strong, 1, 8));
    let default = namespaces.describe("default").await.unwrap();
    assert_eq!(namespaces.list().await.unwrap(), [description, default]);
    namespaces.delete("notes").await.unwrap();
    assert_eq!(namespace_names(&client).await, ["default"]);
    for result in [
        namespaces.describe("notes").await.map(drop),
        namespaces.delete("notes").await,
        client.get("notes", "key").await.map(drop),
        client.cas_put("notes", "key", "value", 0).await.map(drop),
    ] {
        assert!(matches!(result, Err(Error::NotFound { .. })), "{result:?}");
    }
    create_namespace(&client, "notes", NamespaceMode::Strong).await;
    assert_eq!(client.get("notes", "key").await.unwrap().record, None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_mode_operations_fail_and_name_the_mode() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    create_namespace(&client, "strong", NamespaceMode::Strong).await;
    create_namespace(&client, "eventual", NamespaceMode::Eventual).await;
    let caller = node.caller(&cloud.operator()).await;
    let mut cas = KvCasClient::new(caller.clone());
    let mut raw = KvRawClient::new(caller);
    let namespace = "strong".to_owned();
    let key = "k".into();
    let put = RawPutRequest { namespace, key, ..RawPutRequest::default() };
    let get = RawGetRequest { namespace: "strong".to_owned(), key: "k".into(), ..RawGetRequest::default() };
    for result in [raw.raw_put(put).await.map(drop), raw.raw_get(get).await.map(drop)] {
        let status = result.unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(status.message(), "namespace \"strong\" is strong: this operation is refused there");
    }
    let namespace = "eventual".to_owned();
    let key = "k".into();
    let put = CasRequest { namespace, key, ..CasRequest::default() };
    let get = GetRequest { namespace: "eventual".to_owned(), key: "k".into() };
    for result in [cas.compare_and_swap(put).await.map(drop), cas.get(get).await.map(drop)] {
        let status = result.unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(status.message(), "namespace \"eventual\" is eventual: this operation is refused there");
    }
    let wrong_mode = client.raw_put("strong", "k", "v").await;
    assert!(
        matches!(wrong_mode, Err(Error::WrongMode { namespace, mode }) if namespace == "strong" && mode == "strong")
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn size_prefix_and_quota_violations_change_nothing() {
    let cloud = Cloud::new();
    let node = cloud.start_single_node().await;
    let client = cloud.client([&node]);
    let create_request = CreateNamespaceRequest {
        name: "own".to_owned(),
        mode: NamespaceMode::Strong.into(),
        key_prefix: "/own/".into(),
        keys_max: 1,
        ..CreateNamespaceRequest::default()
    };
    client.namespaces().create(create_request).await.unwrap();
    // Use the generated client to skip client-side validation, so that the server's is tested.
    let mut cas = KvCasClient::new(node.caller(&cloud.operator()).await);
    let put = |key: &'static str, bytes| CasRequest {
        namespace: "own".to_owned(),
        key: key.into(),
        value: vec![7; bytes].into(),
        ..CasRequest::default()
    };
    for (request, field) in [(put("/own/a", VALUE_BYTES_MAX + 1), "value"), (put("/own2/a", 1), "key")] {
        let status = cas.compare_and_swap(request).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(status.message().starts_with(field), "{}", status.message());
    }
    assert_eq!(cas.compare_and_swap(put("/own/a", 17 << 20)).await.unwrap_err().code(), Code::OutOfRange);
    let description = client.namespaces().describe("own").await.unwrap();
    assert_eq!((description.keys, description.revision), (0, 0));
    client.cas_put("own", "/own/a", vec![7; VALUE_BYTES_MAX], 0).await.unwrap();
    let over_quota = client.cas_put("own", "/own/b", "", 0).await;
    assert!(matches!(over_quota, Err(Error::NoSpace { limit: 1, .. })), "{over_quota:?}");
    assert_eq!(client.namespaces().describe("own").await.unwrap().revision, 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn update_waits_for_all_members_and_changes_quotas() {
    let cloud = Cloud::new();
    let members = [(); 3].map(|()| free_address());
    let mut nodes = Vec::new();
    for (id, address) in (1..=2).zip(members) {
        nodes.push(cloud.start(cloud.config(id, address, &members)).await.unwrap());
    }
    let client = cloud.client(&nodes);
    wait_for("two nodes serve", async || client.namespaces().list().await.ok()).await;
    create_namespace(&client, "flashdns", NamespaceMode::Strong).await;
    let update =
        |keys_max, bytes_max| UpdateNamespaceRequest { name: "flashdns".to_owned(), keys_max, bytes_max };
    for (credentials, message) in [(cloud.operator(), "are upgraded"), (cloud.service("flashdns"), "may not")]
    {
        let mut quotas = NamespaceQuotasClient::new(nodes[0].caller(&credentials).await);
        let status = quotas.update_namespace(update(Some(1), None)).await.unwrap_err();
        assert!(status.message().contains(message), "{status}");
    }

    nodes.push(cloud.start(cloud.config(3, members[2], &members)).await.unwrap());
    client.namespaces().update(update(Some(1), Some(100))).await.unwrap();

    client.create("flashdns", "a", "v").await.unwrap();
    assert!(matches!(client.create("flashdns", "b", "v").await, Err(Error::NoSpace { limit: 1, .. })));
    assert_eq!(client.namespaces().update(update(Some(0), None)).await.unwrap().bytes_max, 100);
    client.create("flashdns", "b", "v").await.unwrap();
    for node in nodes {
        node.stop().await;
    }
}
