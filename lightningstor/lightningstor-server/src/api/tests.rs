//! Authorization tests against a running process, for unauthenticated callers, operators and project members.

mod recovery;
mod sessions;
mod signing_keys;

use std::{
    fs,
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use lightningstor_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        CloseProjectRequest, GetProjectRequest, LimitProjectRequest, access_keys_client::AccessKeysClient,
        buckets_client::BucketsClient, projects_client::ProjectsClient,
    },
};
use metadata_store::{EmbeddedStore, MetadataConfig};
use photon_runtime::{
    AuthConfig, Context, MemberRole, Principal, Process, Role, Service, StartError, Started, TokenSource,
    TokensUnread, add_sealing_key, auth::add_token, rpc_paths,
};
use tempfile::TempDir;
use tokio::time::timeout;
use tonic::{Code, client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};
use uuid::Uuid;

use super::*;
use crate::{
    Config, LightningStor, S3Config,
    metadata::{NAMESPACE, ServiceStore},
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A viewer and an editor of the first project, and an editor of another one.
static MEMBERS: LazyLock<[(photon_runtime::Token, Principal); 3]> = LazyLock::new(|| {
    let member = |name: &str, project: &str, role| {
        let name = name.to_owned();
        let project = project.to_owned();
        (photon_runtime::Token::generate(), Principal::Member { name, project, role })
    };
    [
        member("vic", "default", MemberRole::Viewer),
        member("eve", "default", MemberRole::Editor),
        member("max", "other", MemberRole::Editor),
    ]
});

/// PlasmaVMC's identity. In production it authenticates with a certificate.
static PLASMAVMC: LazyLock<(photon_runtime::Token, Principal)> = LazyLock::new(|| {
    let service = "plasmavmc".to_owned();
    let node = "1".to_owned();
    (photon_runtime::Token::generate(), Principal::Service { service, node })
});

/// LightningSTOR with these callers built in, so that no token database is needed.
#[derive(Debug)]
struct WithMembers;

impl TokenSource for WithMembers {
    fn owner(&self, sha256_hex: &str) -> Result<Option<Principal>, TokensUnread> {
        let entry = MEMBERS.iter().chain([&*PLASMAVMC]).find(|(token, _)| token.sha256_hex() == sha256_hex);
        Ok(entry.map(|(_, principal)| principal.clone()))
    }
}

impl Service for WithMembers {
    const NAME: &'static str = LightningStor::NAME;
    type Config = Config;

    async fn start(config: Config, context: Context) -> Result<Started, StartError> {
        Ok(LightningStor::start(config, context).await?.tokens(Arc::new(WithMembers)))
    }
}

/// A running process, and an operator's token.
struct Node {
    process: Process,
    channel: Channel,
    admin: photon_runtime::Token,
    _dir: TempDir,
}

impl Node {
    async fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let admin = photon_runtime::Token::generate();
        let path = |name: &str| dir.path().join(name);
        fs::write(path("tokens.toml"), add_token("", "ada", &admin, Role::Admin).unwrap()).unwrap();
        fs::write(path("sealing.toml"), add_sealing_key("", "tests").unwrap()).unwrap();
        let config = Config {
            auth: AuthConfig { tokens_file: Some(path("tokens.toml")), ..AuthConfig::default() },
            metadata: MetadataConfig { data_dir: Some(path("metadata")), ..MetadataConfig::default() },
            s3: S3Config { listen: "127.0.0.1:0".parse().unwrap(), ..S3Config::default() },
            data_dir: path("data"),
            sealing_keys_file: path("sealing.toml"),
            ..Config::default()
        };
        let process = Process::start::<WithMembers>(config).await.unwrap();
        let endpoint = format!("http://{}", process.grpc_address());
        let channel = Channel::from_shared(endpoint).unwrap().connect().await.unwrap();
        let mut readiness = process.health().watch();
        timeout(TIMEOUT, readiness.wait_for(|readiness| readiness.is_ready())).await.unwrap().unwrap();
        Self { process, channel, admin, _dir: dir }
    }

    async fn stop(self) {
        let Self { process, channel, .. } = self;
        // Shutdown waits for open connections.
        drop(channel);
        process.stop().await.unwrap();
    }

    /// Returns the status code of a call with an empty request.
    async fn code(&self, path: &str, token: Option<&photon_runtime::Token>) -> Code {
        let mut grpc = Grpc::new(self.channel.clone());
        grpc.ready().await.unwrap();
        let request = token.map_or_else(|| Request::new(()), |token| with_token(token, ()));
        let codec = tonic_prost::ProstCodec::<(), ()>::default();
        let result = grpc.unary(request, PathAndQuery::try_from(path).unwrap(), codec).await;
        result.err().map_or(Code::Ok, |status| status.code())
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

fn with_token<T>(token: &photon_runtime::Token, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let bearer = format!("Bearer {}", token.expose()).parse().unwrap();
    request.metadata_mut().insert("authorization", bearer);
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn rpcs_require_authentication_and_viewers_only_read() {
    let node = Node::start().await;
    let [(viewer, _), ..] = &*MEMBERS;
    let rpcs = rpc_paths(FILE_DESCRIPTOR_SET).unwrap();
    assert!(rpcs.len() >= 11, "{rpcs:?}");
    for rpc in rpcs {
        let path = rpc.path();
        assert_eq!(node.code(&path, None).await, Code::Unauthenticated, "{path}");
        let unknown_token = photon_runtime::Token::generate();
        assert_eq!(node.code(&path, Some(&unknown_token)).await, Code::Unauthenticated, "{path}");
        let expected = match rpc.method.as_str() {
            "ListAccessKeys" | "ListBuckets" | "GetProject" | "GetBudget" | "ListWebhooks" => Code::Ok,
            // Viewers may delete their own read-only keys, so the key is looked up first.
            "DeleteAccessKey" => Code::NotFound,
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
