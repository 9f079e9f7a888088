//! Tests of the editor and the services' cache, on an embedded store.

use std::time::Duration;

use metadata_store::EmbeddedStore;
use photon_runtime::{MemberRole, Principal, Role, Token, TokenSource as _};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::*;
use crate::{
    DEFAULT_ACCOUNT, Grant, NAMESPACE, Projects, SYSTEM_ACCOUNT, SYSTEM_PROJECT,
    records::{TokenNameRecord, TokenRecord},
};

const TIMEOUT: Duration = Duration::from_secs(60);

async fn editor() -> (TempDir, Editor) {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
    (dir, Editor::new(Arc::new(store)))
}

/// Waits until the cache maps `token` to `owner`.
async fn wait_for_owner(projects: &Projects, token: &Token, owner: Option<Principal>) {
    let poll = async {
        while projects.owner(&token.sha256_hex()) != Ok(owner.clone()) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(timeout(TIMEOUT, poll).await.is_ok(), "timed out waiting for owner {owner:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn default_project_exists_and_is_immutable() {
    let (_dir, editor) = editor().await;
    let projects = editor.projects().await.unwrap();
    let [first] = &projects[..] else { panic!("expected exactly one project") };
    let fields = [&first.id, &first.name, &first.account].map(String::as_str);
    assert_eq!(fields, [DEFAULT_PROJECT, DEFAULT_PROJECT, DEFAULT_ACCOUNT]);
    let error = editor.create_project(DEFAULT_PROJECT).await.unwrap_err();
    assert_eq!(error.to_string(), "project \"default\" already exists");
    let rename_error = editor.rename_project(DEFAULT_PROJECT, "other").await.err();
    let delete_error = editor.delete_project(DEFAULT_PROJECT).await.err();
    for error in [rename_error, delete_error] {
        assert!(matches!(error, Some(EditError::Invalid { field: "project", .. })), "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rename_keeps_id_and_account_and_frees_old_name() {
    let (_dir, editor) = editor().await;
    let shop = editor.create_project("shop").await.unwrap();
    assert!(matches!(editor.create_project("shop").await, Err(EditError::Taken { .. })));
    let renamed = editor.rename_project("shop", "store").await.unwrap();
    assert_eq!(renamed, Project { name: "store".to_owned(), ..shop.clone() });
    let second = editor.create_project("shop").await.unwrap();
    assert!(second.id != shop.id && second.account != shop.account);
    assert_eq!(editor.project("store").await.unwrap(), editor.project(&shop.id).await.unwrap());
    assert!(matches!(editor.rename_project("store", "shop").await, Err(EditError::Taken { .. })));
    let names: Vec<_> = editor.projects().await.unwrap().into_iter().map(|project| project.name).collect();
    assert_eq!(names, [DEFAULT_PROJECT, "store", "shop"]);
    // Each account number still maps to its original project.
    for project in [&shop, &second] {
        let owner = editor.read::<OwnerRecord>(&records::account(&project.account)).await.unwrap().unwrap().1;
        assert_eq!(owner.project, project.id);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_creates_succeed_once_per_name() {
    let (_dir, editor) = editor().await;
    let create = |name| editor.create_project(name);
    let results = tokio::join!(create("a"), create("a"), create("b"), create("b"));
    let successes = [results.0, results.1, results.2, results.3].map(|result| result.is_ok());
    assert_eq!(successes.into_iter().filter(|is_ok| *is_ok).count(), 2);
    let (_, counter) = editor.read::<CountRecord>(PROJECTS.count_key).await.unwrap().unwrap();
    assert_eq!(counter.count, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn create_fails_at_project_limit() {
    let (_dir, editor) = editor().await;
    let full = metadata_store::encode(&CountRecord { count: PROJECTS.limit }).unwrap();
    editor.0.create(PROJECTS.count_key, full).await.unwrap();
    let error = editor.create_project("one-more").await.unwrap_err();
    assert_eq!(error.to_string(), "the limit of 10000 projects is reached");
}

#[tokio::test(flavor = "multi_thread")]
async fn cache_tracks_token_creation_and_revocation() {
    let (_dir, editor) = editor().await;
    let projects = Projects::over(Arc::clone(&editor.0));
    let shop = editor.create_project("shop").await.unwrap();
    let name = || "ci".to_owned();
    let member = |role| Principal::Member { name: name(), project: shop.id.clone(), role };
    for (grant, owner) in [
        (Grant::Viewer { project: shop.id.clone() }, member(MemberRole::Viewer)),
        (Grant::Editor { project: shop.id.clone() }, member(MemberRole::Editor)),
        (Grant::Admin, Principal::Operator { name: name(), role: Role::Admin }),
    ] {
        let token = editor.create_token("ci", grant.clone()).await.unwrap();
        wait_for_owner(&projects, &token, Some(owner)).await;
        assert_eq!(projects.name(&shop.id), "shop");
        assert!(matches!(editor.create_token("ci", grant).await, Err(EditError::Taken { .. })));
        editor.revoke_token("ci").await.unwrap();
        wait_for_owner(&projects, &token, None).await;
    }
    assert!(matches!(editor.revoke_token("ci").await, Err(EditError::Missing { .. })));
    assert!(editor.tokens().await.unwrap().is_empty());
    let (_, counter) = editor.read::<CountRecord>(TOKENS.count_key).await.unwrap().unwrap();
    assert_eq!(counter.count, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_project_revokes_tokens_and_frees_name() {
    let (_dir, editor) = editor().await;
    let shop = editor.create_project("shop").await.unwrap();
    let lab = editor.create_project("lab").await.unwrap();
    let shop_editor = Grant::Editor { project: shop.id.clone() };
    for (name, grant) in [
        ("ci", shop_editor.clone()),
        ("vic", Grant::Viewer { project: shop.id.clone() }),
        ("max", Grant::Editor { project: lab.id }),
        ("eve", Grant::Editor { project: DEFAULT_PROJECT.to_owned() }),
        ("ada", Grant::Admin),
    ] {
        editor.create_token(name, grant).await.unwrap();
    }
    assert_eq!(editor.project_with_tokens("shop").await.unwrap(), (shop.clone(), 2));
    editor.delete_project("shop").await.unwrap();
    let mut remaining: Vec<_> = editor.tokens().await.unwrap().into_iter().map(|token| token.name).collect();
    remaining.sort_unstable();
    assert_eq!(remaining, ["ada", "eve", "max"]);
    for (kind, remaining) in [(&TOKENS, 3), (&PROJECTS, 1)] {
        let (_, counter) = editor.read::<CountRecord>(kind.count_key).await.unwrap().unwrap();
        assert_eq!(counter.count, remaining, "{}", kind.label);
    }
    assert!(matches!(editor.project(&shop.id).await, Err(EditError::Missing { .. })));
    assert!(matches!(editor.create_token("ci", shop_editor).await, Err(EditError::Missing { .. })));
    let new_shop = editor.create_project("shop").await.unwrap();
    assert!(new_shop.id != shop.id && new_shop.account != shop.account);
    assert_eq!(editor.project_with_tokens("shop").await.unwrap(), (new_shop, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_token_outlives_its_project() {
    let (_dir, editor) = editor().await;
    for round in 0..20 {
        let shop = editor.create_project("shop").await.unwrap();
        let create = |name| editor.create_token(name, Grant::Editor { project: shop.id.clone() });
        let (deleted, ..) = tokio::join!(editor.delete_project("shop"), create("a"), create("b"));
        deleted.unwrap();
        assert_eq!(editor.tokens().await.unwrap(), [], "round {round}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn project_deletion_spans_several_commits() {
    let (_dir, editor) = editor().await;
    let shop = editor.create_project("shop").await.unwrap();
    let grant = Grant::Viewer { project: shop.id.clone() };
    for batch in 0..6 {
        let mut change = Change::default();
        for number in 0..100 {
            let name = format!("{batch}-{number}");
            let token = TokenRecord { name: name.clone(), grant: grant.clone(), created_unix_ms: 0 };
            change.create(records::token(&name), &token).unwrap();
            change
                .create(records::token_name(&name), &TokenNameRecord { sha256: name, user_id: None })
                .unwrap();
        }
        editor.0.commit(change.into()).await.unwrap();
    }
    editor.delete_project("shop").await.unwrap();
    for prefix in [records::PROJECTS, records::TOKENS, "/photon/token-names/", "/photon/project-names/"] {
        assert_eq!(editor.scan_all(prefix).await.unwrap(), [], "{prefix}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_project_is_found_immediately_by_name_and_id() {
    let (_dir, editor) = editor().await;
    let projects = Projects::over(Arc::clone(&editor.0));
    let shop = editor.create_project("shop").await.unwrap();
    for id_or_name in ["shop", &shop.id] {
        assert_eq!(projects.find(id_or_name).await.unwrap().as_ref(), Some(&shop));
    }
    assert_eq!(projects.find(DEFAULT_PROJECT).await.unwrap(), Some(Project::default()));
    for unknown in ["", "a/b", "store", &"0".repeat(32), &"x".repeat(5_000)] {
        assert_eq!(projects.find(unknown).await.unwrap(), None, "{unknown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn system_project_is_known_but_unreachable() {
    let (_dir, editor) = editor().await;
    let projects = Projects::over(Arc::clone(&editor.0));
    let system = projects.known(SYSTEM_PROJECT).unwrap();
    assert_eq!(system.account, SYSTEM_ACCOUNT);
    for name in [&system.id, &system.name] {
        assert_eq!(projects.find(name).await.unwrap(), None);
        assert!(editor.create_project(name).await.is_err());
    }
    assert!(editor.create_token("ci", Grant::Editor { project: system.id }).await.is_err());
    assert_ne!(editor.create_project("system").await.unwrap().id, SYSTEM_PROJECT);
}

#[tokio::test(flavor = "multi_thread")]
async fn grants_reach_cache_and_are_deleted_with_project() {
    let (_dir, editor) = editor().await;
    let shop = editor.create_project("shop").await.unwrap();
    let projects = Projects::over(Arc::clone(&editor.0));
    let empty = timeout(TIMEOUT, projects.domains_changed(None)).await.unwrap();
    assert!(editor.grant_domain("shop.example", "missing").await.is_err());

    editor.grant_domain("Shop.Example.", "shop").await.unwrap();
    let grants = projects.current_domains().await.unwrap();
    assert_eq!(grants.owner("www.shop.example").unwrap().project, shop.id);
    assert_eq!(timeout(TIMEOUT, projects.domains_changed(Some(&empty))).await.unwrap(), grants);

    editor.grant_domain("example", DEFAULT_PROJECT).await.unwrap();
    editor.delete_project("shop").await.unwrap();
    assert_eq!(editor.domains().await.unwrap().owner("shop.example").unwrap().project, DEFAULT_PROJECT);
    assert!(editor.revoke_domain("shop.example").await.is_err());
    editor.revoke_domain("EXAMPLE").await.unwrap();
    assert_eq!(editor.domains().await.unwrap(), empty);
}
