//! Tests the operator commands by running the `chainfire` binary.

use chainfire_proto::etcdserverpb::MemberListRequest;
use photon_runtime::OpenTls;
use tokio::process::Command;

use crate::{
    cloud::{Cloud, Running, wait_for},
    users::enable,
};

/// Runs a command and returns its exit code and combined output.
async fn chainfire(cloud: &Cloud, node: &Running, args: &str) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chainfire"));
    command.args(args.split(' ')).env_clear().kill_on_drop(true);
    command.env("CHAINFIRE_ENDPOINTS", format!("https://{}", node.config.client.listen));
    command.env("CHAINFIRE_CA", cloud.path("ca.crt"));
    let result = command.output().await.unwrap();
    let output = String::from_utf8([result.stdout, result.stderr].concat()).unwrap();
    (result.status.code().unwrap(), output)
}

/// Waits until the node has published its name to the member list.
async fn wait_for_member_name(node: &Running) {
    wait_for("the node is known by its name", async || {
        let members =
            node.cluster().member_list(MemberListRequest::default()).await.ok()?.into_inner().members;
        members.iter().all(|member| !member.name.is_empty()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_option_works_for_every_command() {
    let cloud = Cloud::new();
    let node = cloud.single_with(|config| config.client.tls = OpenTls::Server).await;
    wait_for_member_name(&node).await;
    let commands = ["members", "member list", "status", "services"];
    for command in commands {
        let (code, output) = chainfire(&cloud, &node, &format!("{command} --user root:unasked")).await;
        assert_eq!(code, 0, "{command}, with auth disabled: {output}");
    }
    enable(&node).await;
    for command in commands {
        let (code, output) = chainfire(&cloud, &node, &format!("{command} --user root:root's")).await;
        assert_eq!(code, 0, "{command}: {output}");
        let (code, output) = chainfire(&cloud, &node, &format!("{command} --user root:wrong")).await;
        assert!(code != 0 && output.contains("invalid user ID or password"), "{command}: {output}");
    }
    let (code, output) = chainfire(&cloud, &node, "members").await;
    assert!(code == 64 && output.contains("give credentials: --user"), "{code}: {output}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_client_certificate_is_explained() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    for command in ["members", "status"] {
        let (code, output) = chainfire(&cloud, &node, &format!("{command} --timeout-s 2")).await;
        assert!(
            code == 5 && output.contains("certificate, and none was given"),
            "{command}: {code}: {output}"
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_add_prints_id_that_remove_accepts() {
    let cloud = Cloud::new();
    let node = cloud.single_with(|config| config.client.tls = OpenTls::Server).await;
    wait_for_member_name(&node).await;
    let (code, output) = chainfire(&cloud, &node, "member add https://127.0.0.1:1 --learner").await;
    assert_eq!(code, 0, "{output}");
    let id = output.lines().find(|line| line.starts_with("0x")).unwrap().to_owned();
    assert!(i64::from_str_radix(&id[2..], 16).is_ok_and(|id| id > 0), "the ID must fit a TOML integer: {id}");
    let (code, output) = chainfire(&cloud, &node, &format!("member remove {id}")).await;
    assert_eq!(code, 0, "{output}");
    let (code, output) = chainfire(&cloud, &node, &format!("member remove {id}")).await;
    assert!(code == 64 && output.contains("is not a member; members: 1"), "{output}");
    node.stop().await;
}
