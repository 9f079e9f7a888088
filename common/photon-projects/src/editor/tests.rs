//! Projects and tokens, in a store on this disk, and the copy that services have of them.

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
    let folder = TempDir::new().unwrap();
    let store = EmbeddedStore::open(folder.path(), NAMESPACE, TIMEOUT).await.unwrap();
    (folder, Editor::new(Arc::new(store)))
}

/// Waits until a copy knows this of a token.
async fn until_known(projects: &Projects, token: &Token, owner: Option<Principal>) {
    let known = async {
        while projects.owner(&token.sha256_hex()) != Ok(owner.clone()) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(timeout(TIMEOUT, known).await.is_ok(), "in vain: {owner:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn there_is_one_project_from_the_start_and_it_stays_as_it_is() {
    let (_folder, editor) = editor().await;
    let projects = editor.projects().await.unwrap();
    let [first] = &projects[..] else { panic!("there are others") };
    let words = [&first.id, &first.name, &first.account].map(String::as_str);
    assert_eq!(words, [DEFAULT_PROJECT, DEFAULT_PROJECT, DEFAULT_ACCOUNT]);
    let taken = editor.create_project(DEFAULT_PROJECT).await.unwrap_err();
    assert_eq!(taken.to_string(), "project \"default\" already exists");
    let kept = editor.rename_project(DEFAULT_PROJECT, "other").await.err();
    for kept in [kept, editor.delete_project(DEFAULT_PROJECT).await.err()] {
        assert!(matches!(kept, Some(EditError::Invalid { field: "project", .. })), "{kept:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn renamed_project_keeps_id_and_account_and_leaves_its_name_to_others() {
    let (_folder, editor) = editor().await;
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
    // The number stays with whoever got it.
    for project in [&shop, &second] {
        let owner = editor.read::<OwnerRecord>(&records::account(&project.account)).await.unwrap().unwrap().1;
        assert_eq!(owner.project, project.id);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_many_who_want_a_name_one_gets_it_and_all_are_counted() {
    let (_folder, editor) = editor().await;
    let create = |name| editor.create_project(name);
    let made = tokio::join!(create("a"), create("a"), create("b"), create("b"));
    let are_made = [made.0, made.1, made.2, made.3].map(|made| made.is_ok());
    assert_eq!(are_made.into_iter().filter(|is_made| *is_made).count(), 2);
    let (_, counted) = editor.read::<CountRecord>(PROJECTS.count).await.unwrap().unwrap();
    assert_eq!(counted.count, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_full_takes_no_more() {
    let (_folder, editor) = editor().await;
    let full = metadata_store::encode(&CountRecord { count: PROJECTS.most }).unwrap();
    editor.0.create(PROJECTS.count, full).await.unwrap();
    let refused = editor.create_project("one-more").await.unwrap_err();
    assert_eq!(refused.to_string(), "the limit of 10000 projects is reached");
}

#[tokio::test(flavor = "multi_thread")]
async fn token_counts_in_the_copy_from_when_it_is_made_until_it_is_revoked() {
    let (_folder, editor) = editor().await;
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
        until_known(&projects, &token, Some(owner)).await;
        assert_eq!(projects.name(&shop.id), "shop");
        assert!(matches!(editor.create_token("ci", grant).await, Err(EditError::Taken { .. })));
        editor.revoke_token("ci").await.unwrap();
        until_known(&projects, &token, None).await;
    }
    assert!(matches!(editor.revoke_token("ci").await, Err(EditError::Missing { .. })));
    assert!(editor.tokens().await.unwrap().is_empty());
    let (_, counted) = editor.read::<CountRecord>(TOKENS.count).await.unwrap().unwrap();
    assert_eq!(counted.count, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_project_takes_its_tokens_along_and_leaves_its_name_to_others() {
    let (_folder, editor) = editor().await;
    let shop = editor.create_project("shop").await.unwrap();
    let lab = editor.create_project("lab").await.unwrap();
    let own = Grant::Editor { project: shop.id.clone() };
    for (name, grant) in [
        ("ci", own.clone()),
        ("vic", Grant::Viewer { project: shop.id.clone() }),
        ("max", Grant::Editor { project: lab.id }),
        ("eve", Grant::Editor { project: DEFAULT_PROJECT.to_owned() }),
        ("ada", Grant::Admin),
    ] {
        editor.create_token(name, grant).await.unwrap();
    }
    assert_eq!(editor.project_with_tokens("shop").await.unwrap(), (shop.clone(), 2));
    editor.delete_project("shop").await.unwrap();
    let mut left: Vec<_> = editor.tokens().await.unwrap().into_iter().map(|token| token.name).collect();
    left.sort_unstable();
    assert_eq!(left, ["ada", "eve", "max"]);
    for (kind, left) in [(&TOKENS, 3), (&PROJECTS, 1)] {
        let (_, counted) = editor.read::<CountRecord>(kind.count).await.unwrap().unwrap();
        assert_eq!(counted.count, left, "{}", kind.what);
    }
    assert!(matches!(editor.project(&shop.id).await, Err(EditError::Missing { .. })));
    assert!(matches!(editor.create_token("ci", own).await, Err(EditError::Missing { .. })));
    let next = editor.create_project("shop").await.unwrap();
    assert!(next.id != shop.id && next.account != shop.account);
    assert_eq!(editor.project_with_tokens("shop").await.unwrap(), (next, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_token_outlives_its_project() {
    let (_folder, editor) = editor().await;
    for round in 0..20 {
        let shop = editor.create_project("shop").await.unwrap();
        let create = |name| editor.create_token(name, Grant::Editor { project: shop.id.clone() });
        let (deleted, ..) = tokio::join!(editor.delete_project("shop"), create("a"), create("b"));
        deleted.unwrap();
        assert_eq!(editor.tokens().await.unwrap(), [], "round {round}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn project_goes_also_with_more_tokens_than_one_commit_takes() {
    let (_folder, editor) = editor().await;
    let shop = editor.create_project("shop").await.unwrap();
    let grant = Grant::Viewer { project: shop.id.clone() };
    for hundred in 0..6 {
        let mut change = Change::default();
        for number in 0..100 {
            let name = format!("{hundred}-{number}");
            let token = TokenRecord { name: name.clone(), grant: grant.clone(), created_unix_ms: 0 };
            change.create(records::token(&name), &token).unwrap();
            change.create(records::token_name(&name), &TokenNameRecord { sha256: name }).unwrap();
        }
        editor.0.commit(change.into()).await.unwrap();
    }
    editor.delete_project("shop").await.unwrap();
    for prefix in [records::PROJECTS, records::TOKENS, "/photon/token-names/", "/photon/project-names/"] {
        assert_eq!(editor.all(prefix).await.unwrap(), [], "{prefix}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn project_is_found_by_name_and_id_as_soon_as_it_is_made() {
    let (_folder, editor) = editor().await;
    let projects = Projects::over(Arc::clone(&editor.0));
    let shop = editor.create_project("shop").await.unwrap();
    for named in ["shop", &shop.id] {
        assert_eq!(projects.find(named).await.unwrap().as_ref(), Some(&shop));
    }
    assert_eq!(projects.find(DEFAULT_PROJECT).await.unwrap(), Some(Project::default()));
    for nobody in ["", "a/b", "store", &"0".repeat(32), &"x".repeat(5_000)] {
        assert_eq!(projects.find(nobody).await.unwrap(), None, "{nobody}");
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
async fn grants_reach_services_and_end_with_their_project() {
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
