//! Authentication and authorization across nodes.

use std::time::{Duration, Instant};

use chainfire_proto::{
    authpb::{Permission, permission::Type},
    etcdserverpb::{
        AuthDisableRequest, AuthRoleAddRequest, AuthRoleGetRequest, AuthStatusRequest,
        AuthUserChangePasswordRequest, AuthUserGetRequest, AuthUserListRequest, PutRequest, RangeRequest,
        auth_client::AuthClient, kv_client::KvClient,
    },
};
use photon_runtime::OpenTls;
use tonic::Code;

use crate::{
    cloud::{Cloud, Running, wait_for},
    users::{auth, enable, token, with_token},
};

fn put(key: &'static str) -> PutRequest {
    PutRequest { key: key.into(), ..PutRequest::default() }
}

fn get(key: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), ..RangeRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_works_on_every_node_within_users_permissions() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    enable(&nodes[1]).await;
    let alice = token(&nodes[2], "alice", "alice's").await.unwrap();
    let forged = alice.replace(".alice", ".root");
    for node in &nodes {
        node.kv().put(with_token(&alice, put("a"))).await.unwrap();
        node.kv().range(with_token(&alice, get("a"))).await.unwrap();
        let errors = [
            node.kv().put(with_token(&alice, put("b"))).await.unwrap_err(),
            node.kv().range(with_token(&alice, get("b"))).await.unwrap_err(),
            auth(node).user_list(with_token(&alice, AuthUserListRequest {})).await.unwrap_err(),
            node.kv().put(put("a")).await.unwrap_err(),
            node.kv().put(with_token(&forged, put("a"))).await.unwrap_err(),
            token(node, "alice", "guessed").await.unwrap_err(),
        ];
        let codes = errors.map(|status| (status.code(), status.message().to_owned()));
        let expected = [
            (Code::PermissionDenied, "etcdserver: permission denied"),
            (Code::PermissionDenied, "etcdserver: permission denied"),
            (Code::PermissionDenied, "etcdserver: permission denied"),
            (Code::PermissionDenied, "etcdserver: permission denied"),
            (Code::Unauthenticated, "etcdserver: invalid auth token"),
            (Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password"),
        ];
        assert_eq!(codes, expected.map(|(code, message)| (code, message.to_owned())));
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_reads_own_roles_and_root_reads_all() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    let initial = auth(&node).auth_status(AuthStatusRequest {}).await.unwrap().into_inner();
    assert_eq!((initial.enabled, initial.auth_revision), (false, 1));
    auth(&node).role_add(AuthRoleAddRequest { name: "root".to_owned() }).await.unwrap();
    enable(&node).await;
    let alice = token(&node, "alice", "alice's").await.unwrap();
    let root = token(&node, "root", "root's").await.unwrap();
    let get_user = |name: &str| AuthUserGetRequest { name: name.to_owned() };
    assert_eq!(
        auth(&node).user_get(with_token(&alice, get_user("alice"))).await.unwrap().into_inner().roles,
        ["a"]
    );
    let error = auth(&node).user_get(with_token(&alice, get_user("root"))).await.unwrap_err();
    assert_eq!(error.code(), Code::PermissionDenied);
    let role = |name: &str| AuthRoleGetRequest { role: name.to_owned() };
    assert_eq!(auth(&node).role_get(with_token(&alice, role("a"))).await.unwrap().into_inner().perm.len(), 1);
    let full_access =
        Permission { perm_type: Type::Readwrite.into(), range_end: "\0".into(), ..Permission::default() };
    let perm = auth(&node).role_get(with_token(&root, role("root"))).await.unwrap().into_inner().perm;
    assert_eq!(perm, [full_access]);
    let users =
        auth(&node).user_list(with_token(&root, AuthUserListRequest {})).await.unwrap().into_inner().users;
    assert_eq!(users, ["alice", "root"]);
    let status = auth(&node).auth_status(with_token(&root, AuthStatusRequest {})).await.unwrap().into_inner();
    assert!(status.enabled && status.auth_revision > 1);
    auth(&node).auth_disable(with_token(&root, AuthDisableRequest {})).await.unwrap();
    node.kv().put(put("anything")).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn password_change_invalidates_only_that_users_tokens() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    enable(&node).await;
    let alice = token(&node, "alice", "alice's").await.unwrap();
    let root = token(&node, "root", "root's").await.unwrap();
    let name = "alice".to_owned();
    let password = "new".to_owned();
    let change = AuthUserChangePasswordRequest { name, password, ..AuthUserChangePasswordRequest::default() };
    auth(&node).user_change_password(with_token(&root, change)).await.unwrap();
    let error = node.kv().put(with_token(&alice, put("a"))).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: invalid auth token");
    let alice = token(&node, "alice", "new").await.unwrap();
    node.kv().put(with_token(&alice, put("a"))).await.unwrap();
    node.kv().put(with_token(&root, put("b"))).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_token_expires_and_can_be_reissued() {
    let cloud = Cloud::new();
    let node = cloud.single_with(|config| config.client.token_ttl_s = 1).await;
    enable(&node).await;
    let first = token(&node, "alice", "alice's").await.unwrap();
    let issued_at = Instant::now();
    wait_for("the token expires", async || (issued_at.elapsed() > Duration::from_secs(1)).then_some(()))
        .await;
    let error = node.kv().put(with_token(&first, put("a"))).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::Unauthenticated, "etcdserver: invalid auth token"));
    let use_new_token = async || {
        let next = token(&node, "alice", "alice's").await.unwrap();
        // On a slow host the new token may expire before it is used.
        node.kv().put(with_token(&next, put("a"))).await.ok()
    };
    wait_for("a new token is accepted", use_new_token).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_certificate_identifies_user_without_token() {
    let cloud = Cloud::new();
    let nodes = cloud.three().await;
    let by_certificate =
        |node: &Running, name: &str| KvClient::new(cloud.channel(&node.config, &cloud.person(name)));
    by_certificate(&nodes[0], "nobody").put(put("b")).await.unwrap();
    enable(&nodes[0]).await;
    let root = token(&nodes[0], "root", "root's").await.unwrap();
    for node in &nodes {
        wait_for("the node has applied the users", async || {
            node.kv().put(with_token(&root, put("b"))).await.ok()
        })
        .await;
        let mut alice = by_certificate(node, "alice");
        alice.put(put("a")).await.unwrap();
        alice.range(get("a")).await.unwrap();
        // A token takes precedence over the certificate.
        alice.put(with_token(&root, put("b"))).await.unwrap();
        let errors = [
            alice.put(put("b")).await.unwrap_err(),
            alice.range(get("b")).await.unwrap_err(),
            by_certificate(node, "nobody").range(get("a")).await.unwrap_err(),
            by_certificate(node, "nobody").put(put("a")).await.unwrap_err(),
            by_certificate(node, "").range(get("a")).await.unwrap_err(),
            alice.put(with_token("forged", put("a"))).await.unwrap_err(),
        ];
        let codes = errors.map(|status| (status.code(), status.message().to_owned()));
        let expected = [
            (Code::PermissionDenied, "etcdserver: permission denied"),
            (Code::PermissionDenied, "etcdserver: permission denied"),
            (Code::PermissionDenied, "etcdserver: permission denied"),
            (Code::PermissionDenied, "etcdserver: permission denied"),
            (Code::InvalidArgument, "etcdserver: user name is empty"),
            (Code::Unauthenticated, "etcdserver: invalid auth token"),
        ];
        assert_eq!(codes, expected.map(|(code, message)| (code, message.to_owned())));
    }
    let mut unknown_user = AuthClient::new(cloud.channel(&nodes[0].config, &cloud.person("nobody")));
    let error = unknown_user.user_list(AuthUserListRequest {}).await.unwrap_err();
    assert_eq!(
        (error.code(), error.message()),
        (Code::FailedPrecondition, "etcdserver: user name not found")
    );
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_certificate_is_ignored_without_mutual_tls() {
    let cloud = Cloud::new();
    let node = cloud.single_with(|config| config.client.tls = OpenTls::Server).await;
    enable(&node).await;
    let mut alice = KvClient::new(cloud.channel(&node.config, &cloud.person("alice")));
    assert_eq!(alice.put(put("a")).await.unwrap_err().message(), "etcdserver: user name is empty");
    node.stop().await;
}
