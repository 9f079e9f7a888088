//! Consoles and programs, which are at another machine here.

use plasmavmc_proto::v1::consoles_client::ConsolesClient;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn calls_go_to_the_machine_of_the_instance_and_no_further() {
    let node = Node::start().await;
    let [(viewer, _), (eve, _), (max, _)] = &*MEMBERS;
    let id = node.launch(eve, "web").await.instance_id;
    let mut consoles = ConsolesClient::new(node.channel.clone());
    let read = v1::ReadConsoleRequest { instance: id.clone(), ..Default::default() };
    let open = v1::OpenConsoleRequest { instance: id.clone(), ..Default::default() };
    let words = vec!["/bin/true".to_owned()];
    let run = v1::RunProgramRequest { instance: id, words, ..Default::default() };

    // The machine's process is said to be this one, which drives no machine.
    let elsewhere = (Code::Unavailable, "this is not node host-1; try again".to_owned());
    assert_eq!(refused(consoles.read_console(by(viewer, read.clone())).await), elsewhere);
    let opened = consoles.open_console(by(eve, futures::stream::iter([open]))).await;
    assert_eq!(refused(opened), elsewhere);
    assert_eq!(refused(consoles.run_program(by(eve, run.clone())).await), elsewhere);

    assert_eq!(refused(consoles.run_program(by(viewer, run.clone())).await).0, Code::PermissionDenied);
    assert_eq!(refused(consoles.run_program(by(max, run.clone())).await).0, Code::NotFound);
    let nothing = v1::RunProgramRequest { words: Vec::new(), ..run };
    assert_eq!(refused(consoles.run_program(by(eve, nothing)).await).0, Code::InvalidArgument);

    let gone = vec![Write::Delete { key: keys::host(MACHINE) }];
    node.store.commit(Commit { writes: gone, ..Commit::default() }).await.unwrap();
    let away = async {
        while !refused(consoles.read_console(by(viewer, read.clone())).await).1.contains("is down") {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, away).await.unwrap();
    node.stop().await;
}
