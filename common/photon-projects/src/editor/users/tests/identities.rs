//! Tests of invitations and links.

use super::*;
use crate::users::OidcClaims;

const EMAIL: &str = "ada@example.org";

/// Returns the user whose session has started.
async fn log_in(editor: &Editor, issuer: &str, is_email_verified: bool) -> Option<User> {
    let claims = OidcClaims {
        name: "ada".to_owned(),
        groups: vec!["ops".to_owned()],
        email: Some("Ada@Example.org".to_owned()),
        is_email_verified,
        ..OidcClaims::default()
    };
    let (_, session) = new_session(HOUR_MS);
    let user = editor.log_in_identity(&OidcIdentity::new(issuer, "7"), &claims, &session).await.unwrap();
    user.filter(|user| user.sessions.contains(&session))
}

#[tokio::test(flavor = "multi_thread")]
async fn invitation_admits_one_verified_identity() {
    let cloud = Cloud::start().await;
    let editor = &cloud.editor;
    let invited = editor.invite_user(EMAIL).await.unwrap();
    editor.grant_role(EMAIL, &UserRole::Operator).await.unwrap();

    assert_eq!(log_in(editor, "https://a", false).await, None);
    assert_eq!(log_in(editor, "https://a", true).await.unwrap().id, invited.id);
    assert_eq!(log_in(editor, "https://b", true).await, None);

    editor.link_email(EMAIL, EMAIL).await.unwrap();
    assert_eq!(log_in(editor, "https://a", true).await.unwrap().id, invited.id);
    assert_eq!(log_in(editor, "https://b", true).await.unwrap().id, invited.id);
    assert_eq!(log_in(editor, "https://a", true).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn disabled_user_cannot_return_through_another_issuer() {
    let cloud = Cloud::start().await;
    let editor = &cloud.editor;
    editor.grant_group_role("ops", &UserRole::Operator).await.unwrap();
    log_in(editor, "https://a", true).await.unwrap();

    editor.set_user_disabled("ada", true).await.unwrap();

    assert_eq!(log_in(editor, "https://b", true).await, None);
    assert_eq!(editor.users().await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn link_replaces_the_duplicate_and_the_password() {
    let cloud = Cloud::start().await;
    let editor = &cloud.editor;
    editor.grant_group_role("ops", &UserRole::Operator).await.unwrap();
    let ada = editor.create_user("ada").await.unwrap();
    let duplicate = log_in(editor, "https://a", true).await.unwrap();
    let refusal = editor.link_identity("ada", duplicate.oidc.as_ref().unwrap()).await.unwrap_err();
    assert!(refusal.to_string().contains(&duplicate.name), "{refusal}");

    let linked = editor.link_duplicate("ada", &duplicate.name).await.unwrap();

    assert_eq!(log_in(editor, "https://a", true).await.unwrap().id, ada.id);
    assert_eq!(editor.users().await.unwrap().len(), 1);
    assert!(!editor.start_password_session(&linked, &new_session(HOUR_MS).1).await.unwrap());
}
