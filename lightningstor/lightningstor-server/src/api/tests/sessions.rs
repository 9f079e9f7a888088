//! Credentials outside a project's access keys: sessions, and the system project's key.

use lightningstor_client::{Account, S3, Trusted};
use lightningstor_proto::v1::{
    CreateSessionRequest, EnsureSystemStorageRequest, Session, SystemKeyRequest, SystemStorageState,
    sessions_client::SessionsClient, system_keys_client::SystemKeysClient,
    system_storage_client::SystemStorageClient,
};
use tokio::time::sleep;

use super::*;
use crate::background::system::KEY_COMMENT;

fn account(session: Session) -> Account {
    let Session { endpoint, region, access_key, secret_key, session_token, .. } = session;
    Account { endpoint, region, access_key, secret_key, session_token: Some(session_token) }
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_need_no_quota_keep_the_role_and_expire() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), (other, _)] = &*MEMBERS;
    let no_keys = LimitProjectRequest { access_keys_max: Some(0), ..LimitProjectRequest::default() };
    node.projects().limit_project(with_token(&node.admin, no_keys)).await.unwrap();
    let create = async |token, project: &str, is_read_only, lifetime_s| {
        let request =
            with_token(token, CreateSessionRequest { project: project.to_owned(), is_read_only, lifetime_s });
        let response = SessionsClient::new(node.channel.clone()).create_session(request).await;
        response.map(Response::into_inner).map_err(|status| status.code())
    };
    let short = create(editor, "", false, 1).await.unwrap();
    assert_eq!(create(editor, "", false, 901).await, Err(Code::InvalidArgument));
    assert_eq!(create(other, "default", true, 0).await, Err(Code::NotFound));
    assert_eq!(create(editor, SYSTEM_PROJECT, true, 0).await, Err(Code::NotFound));
    assert_eq!(create(&node.admin, SYSTEM_PROJECT, false, 0).await, Err(Code::NotFound));

    let writer = create(editor, "", false, 0).await.unwrap();
    let reader = create(viewer, "", true, 0).await.unwrap();
    let s3 = S3::new(account(writer.clone()), &Trusted::System).unwrap();
    s3.create_bucket("photos").await.unwrap();
    s3.set_credentials(account(reader.clone()));
    assert_eq!(s3.buckets().await.unwrap().len(), 1);

    sleep(Duration::from_millis(short.expires_unix_ms.saturating_sub(clock::unix_ms()))).await;
    for (session, code) in [
        (reader.clone(), "AccessDenied"),
        (Session { access_key: reader.access_key, ..writer.clone() }, "InvalidToken"),
        (Session { secret_key: reader.secret_key, ..writer }, "SignatureDoesNotMatch"),
        (short, "ExpiredToken"),
    ] {
        s3.set_credentials(account(session));
        assert_eq!(s3.delete_bucket("photos").await.unwrap_err().code(), code);
    }
    drop(s3);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_image_key_moves_to_the_system_project() {
    let node = Node::start().await;
    for (comment, has_secret, expected) in [
        ("web server", true, SystemStorageState::Unmanaged),
        (KEY_COMMENT, false, SystemStorageState::Unmanaged),
        (KEY_COMMENT, true, SystemStorageState::Ready),
    ] {
        let request = CreateAccessKeyRequest { comment: comment.to_owned(), ..Default::default() };
        let created =
            node.keys().create_access_key(with_token(&node.admin, request)).await.unwrap().into_inner();
        let request = EnsureSystemStorageRequest {
            bucket: "plasmavmc".to_owned(),
            access_key: created.key.unwrap().id,
            secret_key: if has_secret { created.secret_key } else { new_secret() },
        };
        let mut client = SystemStorageClient::new(node.channel.clone());
        let response = client.ensure_system_storage(with_token(&PLASMAVMC.0, request)).await.unwrap();
        assert_eq!(response.get_ref().state(), expected);
    }
    assert_eq!(node.list_key_ids(&node.admin).await.len(), 2);
    let project = node.projects().get_project(with_token(&node.admin, GetProjectRequest::default())).await;
    assert_eq!(project.unwrap().into_inner().project.unwrap().access_keys, 2);
    let buckets = BucketsClient::new(node.channel.clone())
        .list_buckets(with_token(&node.admin, Default::default()))
        .await;
    assert!(buckets.unwrap().into_inner().buckets.is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retired_system_key_is_not_recreated() {
    let node = Node::start().await;
    let ensure = async |access_key: &str| {
        let request = EnsureSystemStorageRequest {
            bucket: "plasmavmc".to_owned(),
            access_key: access_key.to_owned(),
            secret_key: new_secret(),
        };
        let mut client = SystemStorageClient::new(node.channel.clone());
        client.ensure_system_storage(with_token(&PLASMAVMC.0, request)).await.unwrap().get_ref().state()
    };
    let request = |id: &str| with_token(&node.admin, SystemKeyRequest { id: id.to_owned() });
    let mut client = SystemKeysClient::new(node.channel.clone());
    let old_id = new_key_id("PK");
    let tenant_id = node.create(&node.admin, "").await.unwrap().id;
    for status in [
        client.create_next_system_key(request(&old_id)).await.unwrap_err(),
        client.create_next_system_key(request(&tenant_id)).await.unwrap_err(),
        client.retire_system_key(request(&tenant_id)).await.unwrap_err(),
    ] {
        assert_eq!(status.code(), Code::FailedPrecondition);
    }
    assert_eq!(ensure(&old_id).await, SystemStorageState::Ready);

    let created = client.create_next_system_key(request(&old_id)).await.unwrap().into_inner();
    client.retire_system_key(request(&old_id)).await.unwrap();
    client.retire_system_key(request(&old_id)).await.unwrap();

    assert_eq!(ensure(&old_id).await, SystemStorageState::Waiting);
    let delete = with_token(&node.admin, DeleteAccessKeyRequest { id: old_id });
    assert_eq!(node.keys().delete_access_key(delete).await.unwrap_err().code(), Code::NotFound);
    let CreateAccessKeyResponse { key, secret_key, endpoint, region } = created;
    let account = Account { endpoint, region, access_key: key.unwrap().id, secret_key, session_token: None };
    assert_eq!(S3::new(account, &Trusted::System).unwrap().buckets().await.unwrap().len(), 1);
    node.stop().await;
}
