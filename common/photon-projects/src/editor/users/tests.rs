//! Tests of users, sessions and expiring tokens, as a service's cache resolves them.

mod identities;
mod ownership;

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use metadata_store::{EmbeddedStore, MetadataStore};
use photon_runtime::{Authenticator, MemberRole, Token};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::*;
use crate::{Grant, NAMESPACE, Projects, TokenRecord, users::OidcIdentity};

const TIMEOUT: Duration = Duration::from_secs(60);
const HOUR_MS: u64 = 3_600_000;
const REFUSED: &str = "refused";

struct Cloud {
    editor: Editor,
    authenticator: Authenticator,
    _dir: TempDir,
}

impl Cloud {
    async fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let store: Arc<dyn MetadataStore> =
            Arc::new(EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap());
        let projects = Arc::new(Projects::over(Arc::clone(&store)));
        Self {
            editor: Editor::new(store),
            authenticator: Authenticator::default().with(Some(projects)),
            _dir: dir,
        }
    }

    async fn log_in(&self, user: &User) -> Token {
        let (token, session) = new_session(HOUR_MS);
        assert!(self.editor.start_password_session(user, &session).await.unwrap());
        token
    }

    /// Waits until the cache resolves `token` in `scope` to the principal that is displayed as `expected`.
    async fn expect(&self, token: &Token, scope: &str, expected: &str) {
        let token = token.with_scope(scope).unwrap_or_else(|| token.clone());
        let resolve = || match self.authenticator.identify(token.expose()) {
            Ok(principal) => principal.to_string(),
            Err(status) if status.code() == tonic::Code::Unauthenticated => REFUSED.to_owned(),
            Err(status) => status.to_string(),
        };
        let poll = async {
            while resolve() != expected {
                sleep(Duration::from_millis(5)).await;
            }
        };
        assert!(timeout(TIMEOUT, poll).await.is_ok(), "expected {expected}, found {}", resolve());
    }
}

fn new_session(lifetime_ms: u64) -> (Token, Session) {
    let token = Token::generate();
    let session = Session::new(token.sha256_hex(), Ipv4Addr::LOCALHOST.into(), "test", lifetime_ms);
    (token, session)
}

fn member(project: &str, role: MemberRole) -> UserRole {
    UserRole::Member(project.to_owned(), role)
}

#[tokio::test(flavor = "multi_thread")]
async fn scope_selects_the_role_until_the_project_is_deleted() {
    let cloud = Cloud::start().await;
    let editor = &cloud.editor;
    let shop = editor.create_project("shop").await.unwrap().id;
    editor.create_project("other").await.unwrap();
    let ada = editor.create_user("Ada@example.org").await.unwrap();
    editor.grant_role(&ada.id, &member(&shop, MemberRole::Editor)).await.unwrap();
    editor.grant_role("ADA@example.org", &member("default", MemberRole::Viewer)).await.unwrap();
    editor.grant_group_role("developers", &member(&shop, MemberRole::Viewer)).await.unwrap();
    let token = cloud.log_in(&ada).await;

    let as_editor = format!("editor ada@example.org of project {shop}");
    cloud.expect(&token, "shop", &as_editor).await;
    cloud.expect(&token, &shop, &as_editor).await;
    cloud.expect(&token, "default", "viewer ada@example.org of project default").await;
    for scope in ["other", "absent", crate::SYSTEM_PROJECT, ""] {
        cloud.expect(&token, scope, "user ada@example.org").await;
    }
    assert_eq!(cloud.authenticator.user(token.with_scope("shop").unwrap().expose()).unwrap().id, ada.id);

    editor.delete_project("shop").await.unwrap();
    cloud.expect(&token, &shop, "user ada@example.org").await;
    assert_eq!(editor.user(&ada.id).await.unwrap().roles.projects.len(), 1);
    assert_eq!(editor.groups().await.unwrap(), []);
    editor.grant_role(&ada.id, &UserRole::Operator).await.unwrap();
    cloud.expect(&token, "other", "admin ada@example.org").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disabling_and_password_change_defeat_a_login_in_progress() {
    let cloud = Cloud::start().await;
    let editor = &cloud.editor;
    let ada = editor.create_user("ada").await.unwrap();
    let token = cloud.log_in(&ada).await;
    cloud.expect(&token, "", "user ada").await;

    editor.set_user_disabled("ada", true).await.unwrap();
    assert!(!editor.start_password_session(&ada, &new_session(HOUR_MS).1).await.unwrap());
    editor.set_user_disabled("ada", false).await.unwrap();
    let kept = cloud.log_in(&ada).await;
    let other = cloud.log_in(&ada).await;
    cloud.expect(&other, "", "user ada").await;
    cloud.expect(&token, "", REFUSED).await;

    editor.note_password_change(&ada.id, Some(&kept.sha256_hex())).await.unwrap();
    assert!(!editor.start_password_session(&ada, &new_session(HOUR_MS).1).await.unwrap());
    cloud.expect(&other, "", REFUSED).await;
    cloud.expect(&kept, "", "user ada").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_are_limited_and_leave_no_records() {
    let cloud = Cloud::start().await;
    let ada = cloud.editor.create_user("ada").await.unwrap();
    let oldest = cloud.log_in(&ada).await;
    for _ in 0..users::SESSIONS_PER_USER_MAX {
        cloud.expect(&cloud.log_in(&ada).await, "", "user ada").await;
    }
    cloud.expect(&oldest, "", REFUSED).await;

    cloud.editor.delete_user("ada").await.unwrap();
    let records = cloud.editor.scan_all(users::PREFIX).await.unwrap();
    assert_eq!(records.iter().map(|record| record.key.as_str()).collect::<Vec<_>>(), [users::COUNT]);
    assert_ne!(cloud.editor.create_user("ada").await.unwrap().id, ada.id);
}

#[tokio::test(flavor = "multi_thread")]
async fn users_and_tokens_cannot_take_each_others_names_or_admin() {
    let editor = &Cloud::start().await.editor;
    editor.create_user("ada").await.unwrap();
    editor.create_token("ci", Grant::Admin).await.unwrap();
    for name in ["Ada", "ci", "admin", "ADMIN"] {
        assert!(matches!(editor.create_user(name).await, Err(EditError::Taken { .. })), "{name}");
        assert!(
            matches!(editor.create_token(name, Grant::Admin).await, Err(EditError::Taken { .. })),
            "{name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn oidc_user_is_identified_by_issuer_and_subject_only() {
    let cloud = Cloud::start().await;
    let editor = &cloud.editor;
    let local = editor.create_user("ada").await.unwrap();
    editor.grant_group_role("ops", &UserRole::Operator).await.unwrap();
    let log_in = async |issuer: &str, name: &str, groups: &[&str]| {
        let (token, session) = new_session(HOUR_MS);
        let groups: Vec<_> = groups.iter().map(|group| (*group).to_owned()).collect();
        let identity = OidcIdentity::new(issuer, "7");
        (token, editor.start_oidc_session(&identity, name, false, &groups, &session).await.unwrap())
    };

    assert_eq!(log_in("https://a", "ada", &["guests"]).await.1, None);
    let (token, first) = log_in("https://a", "ada", &["ops", "guests"]).await;
    let first = first.unwrap();
    assert!(first.id != local.id && first.name.starts_with("ada-"), "{first:?}");
    cloud.expect(&token, "", &format!("admin {}", first.name)).await;
    assert_eq!(log_in("https://a", "renamed", &["ops"]).await.1.unwrap().id, first.id);
    let other = log_in("https://b", "admin", &["ops"]).await.1.unwrap();
    assert!(other.id != first.id && other.name.starts_with("admin-"), "{other:?}");

    // A login without the group is refused, and takes the role from the earlier sessions.
    assert_eq!(log_in("https://a", "ada", &[]).await.1.unwrap().sessions.len(), 2);
    cloud.expect(&token, "", &format!("user {}", first.name)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_credentials_are_refused_also_by_the_released_record_type() {
    let cloud = Cloud::start().await;
    let editor = &cloud.editor;
    let ada = editor.create_user("ada").await.unwrap();
    let (expired_session, session) = new_session(0);
    editor.start_password_session(&ada, &session).await.unwrap();
    let expired = editor.create_expiring_token("old", Grant::Admin, Duration::ZERO).await.unwrap();
    let valid = editor.create_expiring_token("new", Grant::Admin, Duration::from_secs(3_600)).await.unwrap();

    cloud.expect(&valid, "", "admin new").await;
    cloud.expect(&valid, "default", REFUSED).await;
    cloud.expect(&expired, "", REFUSED).await;
    cloud.expect(&expired_session, "", REFUSED).await;
    editor.read::<TokenRecord>(&records::token(&valid.sha256_hex())).await.unwrap_err();

    assert_eq!(editor.tokens().await.unwrap().len(), 2);
    editor.revoke_token("new").await.unwrap();
    cloud.expect(&valid, "", REFUSED).await;
}
