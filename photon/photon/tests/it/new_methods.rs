//! Released services gain unary methods: earlier programs still compile, and our own servers implement them.

use std::{env, path::Path, process::Command};

use futures::stream;
use prismnet_proto::v1::{self, hosts_client::HostsClient, hosts_server::HostsServer};
use tonic::Code;

use crate::released_server::ReleasedHosts;

/// Returns the RPCs that a program serves with the default body from `photon-grpc-build`. A default body is generic,
/// so its message is in the executable only if a server lacks the method.
fn unimplemented_rpcs(executable: &Path) -> Vec<String> {
    let mut grep = Command::new("grep");
    grep.args(["-aoE", r#"has no handler for "/[A-Za-z0-9_./]+""#]).arg(executable).env("LC_ALL", "C");
    let output = grep.output().unwrap();
    // The status is 1 if nothing matches.
    assert!(matches!(output.status.code(), Some(0 | 1)), "{output:?}");
    let messages = String::from_utf8(output.stdout).unwrap();
    messages.lines().filter_map(|message| message.split('"').nth(1)).map(str::to_owned).collect()
}

#[tokio::test]
async fn released_server_with_a_stream_works_after_its_service_gained_a_method() {
    let mut client = HostsClient::new(HostsServer::new(ReleasedHosts::default()));

    let status = client.check_members(v1::ResolveMembersRequest::default()).await.unwrap_err();
    assert_eq!(status.code(), Code::Unimplemented);

    client.resolve_members(v1::ResolveMembersRequest::default()).await.unwrap();
    let mut tunnel = client.open_tunnel(stream::empty()).await.unwrap().into_inner();
    assert!(tunnel.message().await.unwrap().is_some());
}

/// The binary contains every server.
#[test]
fn own_servers_implement_every_method() {
    let missing = unimplemented_rpcs(Path::new(env!("CARGO_BIN_EXE_photon")));

    assert!(missing.is_empty(), "our servers have no handlers for {missing:?}");
}

/// The planted omission is that of [`ReleasedHosts`], which this executable contains.
#[test]
fn omitted_method_is_found() {
    let missing = unimplemented_rpcs(&env::current_exe().unwrap());

    assert!(missing.iter().any(|rpc| rpc == "/photon.prismnet.v1.Hosts/CheckMembers"), "{missing:?}");
}
