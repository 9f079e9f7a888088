//! Tests of console and exec calls for an instance on another node.

use plasmavmc_proto::v1::consoles_client::ConsolesClient;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_forwarded_to_instance_node_only_once() {
    let server = TestServer::start().await;
    let [(viewer, _), (eve, _), (max, _)] = &*MEMBERS;
    let id = server.launch(eve, "web").await.instance_id;
    let mut consoles = ConsolesClient::new(server.channel.clone());
    let read = v1::ReadConsoleRequest { instance: id.clone(), ..Default::default() };
    let open = v1::OpenConsoleRequest { instance: id.clone(), ..Default::default() };
    let args = vec!["/bin/true".to_owned()];
    let run = v1::RunProgramRequest { instance: id, words: args, ..Default::default() };

    // The node's record points at this process, which runs no node.
    let wrong_node = (Code::Unavailable, "this is not node host-1; try again".to_owned());
    assert_eq!(unwrap_status(consoles.read_console(with_token(viewer, read.clone())).await), wrong_node);
    let result = consoles.open_console(with_token(eve, futures::stream::iter([open]))).await;
    assert_eq!(unwrap_status(result), wrong_node);
    assert_eq!(unwrap_status(consoles.run_program(with_token(eve, run.clone())).await), wrong_node);

    assert_eq!(
        unwrap_status(consoles.run_program(with_token(viewer, run.clone())).await).0,
        Code::PermissionDenied
    );
    assert_eq!(unwrap_status(consoles.run_program(with_token(max, run.clone())).await).0, Code::NotFound);
    let without_args = v1::RunProgramRequest { words: Vec::new(), ..run };
    assert_eq!(
        unwrap_status(consoles.run_program(with_token(eve, without_args)).await).0,
        Code::InvalidArgument
    );

    let deletion = vec![Write::Delete { key: keys::host(NODE_NAME) }];
    server.store.commit(Commit { writes: deletion, ..Commit::default() }).await.unwrap();
    let node_down = async {
        while !unwrap_status(consoles.read_console(with_token(viewer, read.clone())).await)
            .1
            .contains("is down")
        {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, node_down).await.unwrap();
    server.stop().await;
}
