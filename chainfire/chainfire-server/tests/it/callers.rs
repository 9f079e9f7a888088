//! Request metadata: auth tokens and the `hasleader` flag.

use chainfire_proto::etcdserverpb::{AuthUserAddRequest, AuthUserGrantRoleRequest, RangeRequest};
use tonic::{Code, Request};

use crate::{
    cloud::{Cloud, wait_for},
    users::{auth, enable, token, with_token},
};

fn read(key: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), serializable: true, ..RangeRequest::default() }
}

fn with_metadata<T>(name: &'static str, value: &str, request: T) -> Request<T> {
    let mut request = Request::new(request);
    request.metadata_mut().insert(name, value.parse().unwrap());
    request
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn token_of_non_ascii_user_works_in_both_headers() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    enable(&node).await;
    let root = token(&node, "root", "root's").await.unwrap();
    let name = "jürgen".to_owned();
    let password = "jürgen's".to_owned();
    let add = AuthUserAddRequest { name: name.clone(), password, ..AuthUserAddRequest::default() };
    auth(&node).user_add(with_token(&root, add)).await.unwrap();
    let grant = AuthUserGrantRoleRequest { user: name, role: "a".to_owned() };
    auth(&node).user_grant_role(with_token(&root, grant)).await.unwrap();
    let token = token(&node, "jürgen", "jürgen's").await.unwrap();
    for name in ["token", "authorization"] {
        node.kv().range(with_metadata(name, &token, read("a"))).await.unwrap();
        let error = node.kv().range(with_metadata(name, &token, read("b"))).await.unwrap_err();
        assert_eq!(error.code(), Code::PermissionDenied);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn leaderless_node_rejects_only_requests_that_require_leader() {
    let cloud = Cloud::new();
    let mut nodes = cloud.three().await;
    let node = nodes.pop().unwrap();
    node.kv().range(with_metadata("hasleader", "true", read("a"))).await.unwrap();
    for other in nodes {
        other.stop().await;
    }
    let try_read = async || node.kv().range(with_metadata("hasleader", "true", read("a"))).await.err();
    let error = wait_for("the node detects that it has no leader", try_read).await;
    assert_eq!((error.code(), error.message()), (Code::Unavailable, "etcdserver: no leader"));
    node.kv().range(read("a")).await.unwrap();
    node.stop().await;
}
