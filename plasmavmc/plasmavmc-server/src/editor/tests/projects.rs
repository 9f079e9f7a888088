//! What projects may have, and how they end.

use std::collections::HashMap;

use plasmavmc_proto::v1::{CreateGroupRequest, GroupRule};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn project_has_no_more_than_it_may() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    debian(&editor, "shop").await;
    for (quota, most) in
        [("instances", 0), ("cpus", 0), ("memory_mib", 1_000), ("volumes", 0), ("volume_gib", 1)]
    {
        let limits = |limit| HashMap::from([(quota.to_owned(), limit)]);
        edit(&editor, "shop", &LimitProject { limits: &limits(most) }).await.unwrap();
        let refused = unlaunched(&editor, "shop", &of("debian")).await;
        assert!(refused.starts_with(&format!("the project may have {most} ")), "{refused}");
        edit(&editor, "shop", &LimitProject { limits: &limits(10_000) }).await.unwrap();
    }
    launched(&editor, "shop", &of("debian")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn project_is_closed_when_it_has_nothing() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    let id = debian(&editor, "shop").await;
    let request =
        CreateGroupRequest { name: "web".to_owned(), rule: GroupRule::Apart.into(), ..Default::default() };
    let create = CreateGroup { request: &request };
    edit(&editor, "shop", &create).await.unwrap();
    let close = |is_trial| CloseProject { is_trial };
    assert_eq!(
        refusal(&editor, "shop", &close(true)).await,
        "the project has 1 image, which must be deleted first"
    );
    edit(&editor, "shop", &DeleteImage { id, expected: Version::ABSENT }).await.unwrap();
    for is_trial in [true, false, false] {
        assert!(edit(&editor, "shop", &close(is_trial)).await.unwrap());
    }
    assert!(refusal(&editor, "shop", &create).await.starts_with("the project is being deleted"));
    let left: Vec<String> = cloud.records().await.into_iter().map(|(key, _)| key).collect();
    assert_eq!(left, [keys::host("host-1"), keys::project("shop")]);
    let limits = HashMap::from([("disks".to_owned(), 1)]);
    assert!(refusal(&editor, "shop", &LimitProject { limits: &limits }).await.starts_with("limits: "));
}
