//! The operator's verbs, run as the binary that people run.

use chainfire_proto::etcdserverpb::MemberListRequest;
use photon_runtime::OpenTls;
use tokio::process::Command;

use crate::{
    cloud::{Cloud, Running, wait_for},
    users::enable,
};

/// The exit code of a verb, and all that it prints.
async fn chainfire(cloud: &Cloud, node: &Running, words: &str) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chainfire"));
    command.args(words.split(' ')).env_clear().kill_on_drop(true);
    command.env("CHAINFIRE_ENDPOINTS", format!("https://{}", node.config.client.listen));
    command.env("CHAINFIRE_CA", cloud.path("ca.crt"));
    let ended = command.output().await.unwrap();
    let printed = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
    (ended.status.code().unwrap(), printed)
}

/// Waits until the cluster knows the name of its only node, which the node tells once it serves.
async fn introduced(node: &Running) {
    wait_for("the node is known by its name", async || {
        let members =
            node.cluster().member_list(MemberListRequest::default()).await.ok()?.into_inner().members;
        members.iter().all(|member| !member.name.is_empty()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_with_a_password_is_known_to_every_verb() {
    let cloud = Cloud::new();
    let node = cloud.single_with(|config| config.client.tls = OpenTls::Server).await;
    introduced(&node).await;
    let verbs = ["members", "member list", "status", "services"];
    for verb in verbs {
        let (code, printed) = chainfire(&cloud, &node, &format!("{verb} --user root:unasked")).await;
        assert_eq!(code, 0, "{verb}, while nobody is asked: {printed}");
    }
    enable(&node).await;
    for verb in verbs {
        let (code, printed) = chainfire(&cloud, &node, &format!("{verb} --user root:root's")).await;
        assert_eq!(code, 0, "{verb}: {printed}");
        let (code, printed) = chainfire(&cloud, &node, &format!("{verb} --user root:wrong")).await;
        assert!(code != 0 && printed.contains("invalid user ID or password"), "{verb}: {printed}");
    }
    let (code, printed) = chainfire(&cloud, &node, "members").await;
    assert!(code == 64 && printed.contains("give credentials: --user"), "{code}: {printed}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_has_no_certificate_is_told_that_one_is_missing() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    for verb in ["members", "status"] {
        let (code, printed) = chainfire(&cloud, &node, &format!("{verb} --timeout-s 2")).await;
        assert!(
            code == 5 && printed.contains("certificate, and none was given"),
            "{verb}: {code}: {printed}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_added_with_an_id_for_the_configuration_and_removed_by_it() {
    let cloud = Cloud::new();
    let node = cloud.single_with(|config| config.client.tls = OpenTls::Server).await;
    introduced(&node).await;
    let (code, printed) = chainfire(&cloud, &node, "member add https://127.0.0.1:1 --learner").await;
    assert_eq!(code, 0, "{printed}");
    let id = printed.lines().find(|line| line.starts_with("0x")).unwrap().to_owned();
    assert!(i64::from_str_radix(&id[2..], 16).is_ok_and(|id| id > 0), "TOML has no larger numbers: {id}");
    let (code, printed) = chainfire(&cloud, &node, &format!("member remove {id}")).await;
    assert_eq!(code, 0, "{printed}");
    let (code, printed) = chainfire(&cloud, &node, &format!("member remove {id}")).await;
    assert!(code == 64 && printed.contains("is not a member; members: 1"), "{printed}");
    node.stop().await;
}
