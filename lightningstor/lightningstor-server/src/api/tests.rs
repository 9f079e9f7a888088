//! Authorization tests against a running process, for unauthenticated callers, operators and project members.

mod declarations;
mod recovery;
mod sessions;
mod signing_keys;

use std::{ops::Deref, sync::Arc, time::Duration};

use bytes::Bytes;
use lightningstor_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        CloseProjectRequest, GetProjectRequest, LimitProjectRequest, access_keys_client::AccessKeysClient,
        buckets_client::BucketsClient, projects_client::ProjectsClient,
    },
};
use metadata_store::{EmbeddedStore, MetadataConfig};
use photon_runtime::{Process, rpc_paths};
use photon_testkit::{
    api::{ApiServer, ServerFiles, WithMembers, with_token},
    members::{MEMBERS, PLASMAVMC},
};
use tempfile::TempDir;
use tonic::{Code, transport::Channel};
use uuid::Uuid;

use super::*;
use crate::{
    Config, LightningStor, S3Config,
    metadata::{NAMESPACE, ServiceStore},
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A running server.
struct Node(ApiServer);

impl Deref for Node {
    type Target = ApiServer;

    fn deref(&self) -> &ApiServer {
        &self.0
    }
}

impl Node {
    async fn start() -> Self {
        let files = ServerFiles::create();
        let config = Config {
            auth: files.write_tokens(),
            metadata: MetadataConfig { data_dir: Some(files.path("metadata")), ..MetadataConfig::default() },
            s3: S3Config { listen: "127.0.0.1:0".parse().unwrap(), ..S3Config::default() },
            data_dir: files.path("data"),
            sealing_keys_file: files.write_sealing_keys(),
            ..Config::default()
        };
        let process = Process::start::<WithMembers<LightningStor>>(config).await.unwrap();
        Self(ApiServer::connect(process, files).await)
    }

    async fn stop(self) {
        self.0.stop().await;
    }

    /// Returns the status code of a call with an empty request.
    async fn code(&self, path: &str, token: Option<&photon_runtime::Token>) -> Code {
        self.status_code(path, token, "").await
    }

    fn keys(&self) -> AccessKeysClient<Channel> {
        AccessKeysClient::new(self.channel.clone())
    }

    fn projects(&self) -> ProjectsClient<Channel> {
        ProjectsClient::new(self.channel.clone())
    }

    async fn create(&self, token: &photon_runtime::Token, project: &str) -> Result<AccessKey, Status> {
        let request = CreateAccessKeyRequest { project: project.to_owned(), ..Default::default() };
        Ok(self.keys().create_access_key(with_token(token, request)).await?.into_inner().key.unwrap())
    }

    /// Creates a read-only key.
    async fn create_reader(&self, token: &photon_runtime::Token) -> Result<AccessKey, Status> {
        let request = CreateAccessKeyRequest { is_read_only: true, ..Default::default() };
        Ok(self.keys().create_access_key(with_token(token, request)).await?.into_inner().key.unwrap())
    }

    /// The access keys that a caller sees.
    async fn list_key_ids(&self, token: &photon_runtime::Token) -> Vec<String> {
        let response =
            self.keys().list_access_keys(with_token(token, ListAccessKeysRequest::default())).await;
        response.unwrap().into_inner().keys.into_iter().map(|key| key.id).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rpcs_require_authentication_and_viewers_only_read() {
    let node = Node::start().await;
    let [(viewer, _), ..] = &*MEMBERS;
    let rpcs = rpc_paths(FILE_DESCRIPTOR_SET).unwrap();
    assert!(rpcs.len() >= 11, "{rpcs:?}");
    for rpc in rpcs {
        let path = rpc.path();
        node.assert_requires_token(&path).await;
        let expected = match rpc.method.as_str() {
            "ListAccessKeys" | "ListBuckets" | "GetProject" | "GetBudget" | "ListWebhooks" => Code::Ok,
            // Viewers may change and delete their own read-only keys, so the key is looked up first.
            "UpdateAccessKey" | "DeleteAccessKey" => Code::NotFound,
            _ => Code::PermissionDenied,
        };
        assert_eq!(node.code(&path, Some(viewer)).await, expected, "{path}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_operators_choose_replication_targets() {
    let node = Node::start().await;
    let [_, (editor, _), _] = &*MEMBERS;
    for method in [
        "Buckets/SetBucketReplication",
        "Buckets/DeleteBucketReplication",
        "Replications/PauseReplication",
        "Replications/ResumeReplication",
    ] {
        let path = format!("/photon.lightningstor.v1.{method}");
        assert_eq!(node.code(&path, Some(editor)).await, Code::PermissionDenied);
        assert_eq!(node.code(&path, Some(&node.admin)).await, Code::NotFound);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_visible_only_to_members_and_operators() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), (other, _)] = &*MEMBERS;
    let key = node.create(editor, "").await.unwrap();
    assert_eq!((key.project.as_str(), key.project_name.as_str()), ("default", "default"));
    assert_eq!(key.arn, format!("arn:aws:iam::100000000001:user/{}", key.id));
    for token in [viewer, editor, &node.admin] {
        assert_eq!(node.list_key_ids(token).await, [key.id.as_str()]);
    }
    assert!(node.list_key_ids(other).await.is_empty());
    let delete = |token| with_token(token, DeleteAccessKeyRequest { id: key.id.clone() });
    let errors = [
        node.create(other, "default").await.err(),
        node.keys().delete_access_key(delete(other)).await.err(),
        node.create(&node.admin, "no-such-project").await.err(),
    ];
    assert_eq!(errors.map(|error| error.map(|status| status.code())), [Some(Code::NotFound); 3]);
    let status = node.keys().delete_access_key(delete(viewer)).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
    node.keys().delete_access_key(delete(editor)).await.unwrap();
    assert!(node.list_key_ids(&node.admin).await.is_empty());
    let buckets =
        BucketsClient::new(node.channel.clone()).list_buckets(with_token(other, Default::default())).await;
    assert!(buckets.unwrap().into_inner().buckets.is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_manage_only_their_own_read_only_keys() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), (other, _)] = &*MEMBERS;
    let viewer_key = node.create_reader(viewer).await.unwrap();
    let editor_key = node.create_reader(editor).await.unwrap();
    assert_eq!(viewer_key.project, "default");
    let writer = node.create(editor, "").await.unwrap();
    assert!(viewer_key.is_read_only && editor_key.is_read_only && !writer.is_read_only);
    for (token, key, expected) in [
        (other, &viewer_key, Err(Code::NotFound)),
        (viewer, &editor_key, Err(Code::PermissionDenied)),
        (viewer, &viewer_key, Ok(())),
        (editor, &editor_key, Ok(())),
        (editor, &writer, Ok(())),
    ] {
        let request = with_token(token, DeleteAccessKeyRequest { id: key.id.clone() });
        let result = node.keys().delete_access_key(request).await;
        assert_eq!(result.map(drop).map_err(|status| status.code()), expected);
    }
    assert!(node.list_key_ids(&node.admin).await.is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn access_key_quota_is_enforced() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), _] = &*MEMBERS;
    let limit = |token, max| {
        let limits = LimitProjectRequest { access_keys_max: Some(max), ..LimitProjectRequest::default() };
        with_token(token, limits)
    };
    let status = node.projects().limit_project(limit(editor, 5)).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
    node.projects().limit_project(limit(&node.admin, 1)).await.unwrap();
    node.create(editor, "").await.unwrap();
    let status = node.create(editor, "").await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(
        status.message().starts_with("quota exceeded: the project may have 1 access key, and has 1;"),
        "{status}"
    );
    let response =
        node.projects().get_project(with_token(viewer, GetProjectRequest::default())).await.unwrap();
    let project = response.into_inner().project.unwrap();
    assert_eq!((project.name.as_str(), project.buckets, project.buckets_max), ("default", 0, 1_000));
    assert_eq!((project.access_keys, project.access_keys_max), (1, 1));
    node.projects().limit_project(limit(&node.admin, 11)).await.unwrap();
    for _ in 0..2 {
        node.create_reader(editor).await.unwrap();
    }
    let viewer_keys = [node.create_reader(viewer).await.unwrap(), node.create_reader(viewer).await.unwrap()];
    let status = node.create_reader(viewer).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(
        status.message().starts_with("viewers may have 2 of the project's access keys, and have 2;"),
        "{status}"
    );
    node.create_reader(editor).await.unwrap();
    for AccessKey { id, .. } in viewer_keys {
        node.keys().delete_access_key(with_token(viewer, DeleteAccessKeyRequest { id })).await.unwrap();
    }
    node.create_reader(viewer).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn close_project_requires_canonical_id() {
    let node = Node::start().await;
    let id = Uuid::now_v7();
    for (id, code) in [
        ("default".to_owned(), Code::InvalidArgument),
        ("shop".to_owned(), Code::InvalidArgument),
        (id.to_string(), Code::InvalidArgument),
        (id.simple().to_string(), Code::Ok),
    ] {
        for is_trial in [true, false] {
            let close = with_token(&node.admin, CloseProjectRequest { id: id.clone(), is_trial });
            let result = node.projects().close_project(close).await;
            assert_eq!(result.err().map_or(Code::Ok, |status| status.code()), code, "{id}");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pagination_skips_hidden_records() {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
    let store = ServiceStore::over(Arc::new(store));
    for number in 0..9 {
        let key = keys::access_key(&number.to_string());
        store.create(&key, Bytes::from_static(b"{}")).await.unwrap();
    }
    let mut pages = Vec::new();
    let mut token = None;
    loop {
        let is_visible = |record: &Record| Ok(record.key.ends_with(['1', '4', '6']));
        let (records, next) =
            visibility::page(&store, keys::ACCESS_KEYS, (1, token), is_visible).await.unwrap();
        pages.push(records.into_iter().map(|record| record.key).collect::<Vec<_>>());
        if next.is_empty() {
            break;
        }
        token = Some(next.parse().unwrap());
    }
    assert_eq!(pages, ["1", "4", "6"].map(|id| vec![keys::access_key(id)]));
}
