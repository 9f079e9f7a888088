//! Tests of affinity and anti-affinity groups.

use plasmavmc_proto::v1::{CreateGroupRequest, GroupRule};

use super::*;
use crate::metadata::records::GroupRecord;

async fn create_group(editor: &Editor, name: &str, rule: GroupRule) -> Uuid {
    let name = name.to_owned();
    let rule = rule.into();
    let request = CreateGroupRequest { name, rule, ..CreateGroupRequest::default() };
    edit(editor, "shop", &CreateGroup { request: &request }).await.unwrap().0
}

fn in_group(group: &str) -> CreateInstanceRequest {
    CreateInstanceRequest { group: group.to_owned(), ..from_image("debian") }
}

/// Two editors race for the last eligible node.
#[tokio::test(flavor = "multi_thread")]
async fn anti_affinity_holds_under_concurrent_launches() {
    let cloud = Cloud::new(&["host-1", "host-2"]).await;
    let editor_a = cloud.editor();
    let editor_b = cloud.editor();
    create_debian_image(&editor_a, "shop").await;
    let id = create_group(&editor_a, "apart", GroupRule::Apart).await;
    let (first, record) = launch_ok(&editor_a, "shop", &in_group("apart")).await;
    for round in 0..10 {
        let request_named = |name: &str| CreateInstanceRequest { name: name.to_owned(), ..in_group("apart") };
        let left = request_named("left");
        let right = request_named("right");
        let results = tokio::join!(launch(&editor_a, "shop", &left), launch(&editor_b, "shop", &right));
        let (created, error) = match results {
            (Ok(created), Err(error)) | (Err(error), Ok(created)) => (created, error),
            both => panic!("{both:?} in round {round}"),
        };
        assert_eq!(error.to_string(), "2 nodes have an instance of the group already");
        assert_ne!(created.record.machine, record.machine);
        let stored: Stored<GroupRecord> = editor_a.get(Kind::Group, "shop", id).await.unwrap();
        let members = [(first, record.machine.clone()), (created.instance, created.record.machine)];
        assert_eq!(stored.record.members, members.into());
        destroy(&editor_b, "shop", created.instance).await;
    }
    let error = edit_error(&editor_a, "shop", &DeleteGroup { id, is_forced: false }).await;
    assert_eq!(error, format!("the group is in use by instance {first}; delete that first"));
    destroy(&editor_a, "shop", first).await;
    edit(&editor_a, "shop", &DeleteGroup { id, is_forced: false }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn affinity_keeps_members_on_one_node() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    create_group(&editor, "near", GroupRule::Together).await;
    let (_, first) = launch_ok(&editor, "shop", &in_group("near")).await;
    for _ in 0..3 {
        assert_eq!(launch_ok(&editor, "shop", &in_group("near")).await.1.machine, first.machine);
    }
    let error = launch_error(&editor, "shop", &in_group("near")).await;
    assert!(error.starts_with("2 nodes are not where the group is; "), "{error}");
}
