//! Tests of tokens that belong to a user.

use photon_runtime::UserRef;

use super::*;
use crate::{DEFAULT_PROJECT, JoinError, JoinTokenSpec, JoiningNode, TokenCreator};

fn role(role: MemberRole) -> UserRole {
    UserRole::Member(DEFAULT_PROJECT.to_owned(), role)
}

async fn create(editor: &Editor, user: &User, name: &str, project: &str) -> Result<Token, EditError> {
    let creator = TokenCreator::Member(UserRef::new(&user.id, &user.name));
    editor.create_token_as(creator, name, Grant::Editor { project: project.to_owned() }, None).await
}

#[tokio::test(flavor = "multi_thread")]
async fn token_follows_its_owner_until_the_handover() {
    const ACCEPTED: &str = "editor ci of project default";
    let cloud = Cloud::start().await;
    let editor = &cloud.editor;
    let ada = editor.create_user("ada").await.unwrap();
    editor.grant_role("ada", &role(MemberRole::Editor)).await.unwrap();
    let token = create(editor, &ada, "ci", DEFAULT_PROJECT).await.unwrap();
    cloud.expect(&token, "", ACCEPTED).await;

    for (is_disabled, expected) in [(true, REFUSED), (false, ACCEPTED)] {
        editor.set_user_disabled("ada", is_disabled).await.unwrap();
        cloud.expect(&token, "", expected).await;
    }
    for (new_role, expected) in [(MemberRole::Viewer, REFUSED), (MemberRole::Editor, ACCEPTED)] {
        editor.grant_role("ada", &role(new_role)).await.unwrap();
        cloud.expect(&token, "", expected).await;
    }

    editor.delete_user("ada").await.unwrap();
    editor.create_user("ada").await.unwrap();
    let namesake = editor.grant_role("ada", &role(MemberRole::Editor)).await.unwrap();
    cloud.expect(&cloud.log_in(&namesake).await, "", "editor ada of project default").await;
    cloud.expect(&token, "", REFUSED).await;

    let owner = editor.token("ci", None).await.unwrap().owner.unwrap();
    editor.hand_over(&owner.credential_id).await.unwrap();
    cloud.expect(&token, "", ACCEPTED).await;
    // Earlier releases can still list the token.
    editor.read::<TokenRecord>(&records::token(&token.sha256_hex())).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn members_token_names_are_unique_per_project() {
    let cloud = Cloud::start().await;
    let editor = &cloud.editor;
    let ada = editor.create_user("ada").await.unwrap();
    let shop = editor.create_project("shop").await.unwrap().id;
    editor.create_token("root", Grant::Admin).await.unwrap();
    create(editor, &ada, "ci", DEFAULT_PROJECT).await.unwrap();
    create(editor, &ada, "ci", &shop).await.unwrap();

    for name in ["ci", "root", "Ada", "admin"] {
        assert!(matches!(create(editor, &ada, name, &shop).await, Err(EditError::Taken { .. })), "{name}");
    }
    assert!(matches!(editor.revoke_token("ci").await, Err(EditError::Invalid { .. })));
    assert!(matches!(editor.token("root", Some(&shop)).await, Err(EditError::Missing { .. })));

    editor.delete_project("shop").await.unwrap();
    editor.revoke_token("ci").await.unwrap();
    assert_eq!(editor.scan_all(crate::layout::TOKEN_NAMES).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_member_cannot_use_up_the_tokens() {
    let cloud = Cloud::start().await;
    let editor = &cloud.editor;
    let ada = editor.create_user("ada").await.unwrap();
    let bob = editor.create_user("bob").await.unwrap();
    for number in 0..100 {
        create(editor, &ada, &format!("ci-{number}"), DEFAULT_PROJECT).await.unwrap();
    }

    assert!(matches!(create(editor, &ada, "ci", DEFAULT_PROJECT).await, Err(EditError::Full { .. })));
    create(editor, &bob, "ci", DEFAULT_PROJECT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn join_token_needs_an_enabled_operator() {
    let cloud = Cloud::start().await;
    let editor = &cloud.editor;
    let olga = editor.create_user("olga").await.unwrap();
    editor.grant_role("olga", &UserRole::Operator).await.unwrap();
    let spec = JoinTokenSpec { uses: 1, lifetime: Duration::from_secs(3_600), voter: true };
    editor.create_join_token_as(Some(UserRef::new(olga.id, olga.name)), "a", spec).await.unwrap();
    let node = JoiningNode { name: "n2".to_owned(), address: [10, 0, 0, 2].into(), keys: Default::default() };

    editor.set_user_disabled("olga", true).await.unwrap();
    assert!(matches!(editor.join("a", &node).await, Err(JoinError::Unknown)));

    editor.set_user_disabled("olga", false).await.unwrap();
    editor.join("a", &node).await.unwrap();
}
