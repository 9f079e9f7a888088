//! Instances that are to be away from each other, or near.

use plasmavmc_proto::v1::{CreateGroupRequest, GroupRule};

use super::*;
use crate::metadata::records::GroupRecord;

async fn group(editor: &Editor, name: &str, rule: GroupRule) -> Uuid {
    let (name, rule) = (name.to_owned(), rule.into());
    let request = CreateGroupRequest { name, rule, ..CreateGroupRequest::default() };
    edit(editor, "shop", &CreateGroup { request: &request }).await.unwrap().0
}

fn within(group: &str) -> CreateInstanceRequest {
    CreateInstanceRequest { group: group.to_owned(), ..of("debian") }
}

/// Both processes want the last place.
#[tokio::test(flavor = "multi_thread")]
async fn no_two_that_are_to_be_apart_meet() {
    let cloud = Cloud::new(&["host-1", "host-2"]).await;
    let [one, other] = [(); 2].map(|()| cloud.editor());
    debian(&one, "shop").await;
    let id = group(&one, "apart", GroupRule::Apart).await;
    let (first, record) = launched(&one, "shop", &within("apart")).await;
    for round in 0..10 {
        let named = |name: &str| CreateInstanceRequest { name: name.to_owned(), ..within("apart") };
        let (left, right) = (named("left"), named("right"));
        let made = tokio::join!(launch(&one, "shop", &left), launch(&other, "shop", &right));
        let (made, refused) = match made {
            (Ok(made), Err(refused)) | (Err(refused), Ok(made)) => (made, refused),
            both => panic!("{both:?} in round {round}"),
        };
        assert_eq!(refused.to_string(), "2 nodes have an instance of the group already");
        assert_ne!(made.record.machine, record.machine);
        let found: Stored<GroupRecord> = one.get(Kind::Group, "shop", id).await.unwrap();
        let members = [(first, record.machine.clone()), (made.instance, made.record.machine)];
        assert_eq!(found.record.members, members.into());
        destroy(&other, "shop", made.instance).await;
    }
    let refused = refusal(&one, "shop", &DeleteGroup { id }).await;
    assert_eq!(refused, format!("the group is in use by instance {first}; delete that first"));
    destroy(&one, "shop", first).await;
    edit(&one, "shop", &DeleteGroup { id }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn those_that_are_to_be_together_meet() {
    let cloud = Cloud::new(&["host-1", "host-2", "host-3"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    group(&editor, "near", GroupRule::Together).await;
    let (_, first) = launched(&editor, "shop", &within("near")).await;
    for _ in 0..3 {
        assert_eq!(launched(&editor, "shop", &within("near")).await.1.machine, first.machine);
    }
    let refused = unlaunched(&editor, "shop", &within("near")).await;
    assert!(refused.starts_with("2 nodes are not where the group is; "), "{refused}");
}
