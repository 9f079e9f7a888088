//! Tests of quotas and project closure.

use std::collections::HashMap;

use plasmavmc_proto::v1::{CreateGroupRequest, GroupRule};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn launch_respects_each_quota() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    create_debian_image(&editor, "shop").await;
    for (quota, low_limit) in
        [("instances", 0), ("cpus", 0), ("memory_mib", 1_000), ("volumes", 0), ("volume_gib", 1)]
    {
        let limits = |limit| HashMap::from([(quota.to_owned(), limit)]);
        edit(&editor, "shop", &LimitProject { limits: &limits(low_limit) }).await.unwrap();
        let error = launch_error(&editor, "shop", &from_image("debian")).await;
        assert!(error.starts_with(&format!("the project may have {low_limit} ")), "{error}");
        edit(&editor, "shop", &LimitProject { limits: &limits(10_000) }).await.unwrap();
    }
    launch_ok(&editor, "shop", &from_image("debian")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn project_closes_only_when_empty() {
    let cloud = Cloud::new(&["host-1"]).await;
    let editor = cloud.editor();
    let id = create_debian_image(&editor, "shop").await;
    let request =
        CreateGroupRequest { name: "web".to_owned(), rule: GroupRule::Apart.into(), ..Default::default() };
    let create = CreateGroup { request: &request };
    edit(&editor, "shop", &create).await.unwrap();
    let close = |is_dry_run| CloseProject { is_dry_run };
    assert_eq!(
        edit_error(&editor, "shop", &close(true)).await,
        "the project has 1 image, which must be deleted first"
    );
    edit(&editor, "shop", &DeleteImage { id, expected: Version::ABSENT }).await.unwrap();
    for is_dry_run in [true, false, false] {
        assert!(edit(&editor, "shop", &close(is_dry_run)).await.unwrap());
    }
    assert!(edit_error(&editor, "shop", &create).await.starts_with("the project is being deleted"));
    let remaining = cloud.keys_after_cleanup().await;
    assert_eq!(remaining, [keys::host("host-1"), keys::project("shop")]);
    let limits = HashMap::from([("disks".to_owned(), 1)]);
    assert!(edit_error(&editor, "shop", &LimitProject { limits: &limits }).await.starts_with("limits: "));
}
