//! Tests of attaching and detaching network interfaces.

use plasmavmc_proto::v1::interfaces_client::InterfacesClient;

use super::*;
use crate::spec::INTERFACES_MAX;

async fn attach(server: &TestServer) -> Result<Instance, Status> {
    let request = v1::AttachInterfaceRequest { instance: "web".to_owned(), ..Default::default() };
    let mut client = InterfacesClient::new(server.channel.clone());
    Ok(client.attach_interface(with_token(&server.admin, request)).await?.into_inner().instance.unwrap())
}

async fn detach(server: &TestServer, interface: &str) -> Result<Instance, Status> {
    let request = v1::DetachInterfaceRequest {
        project: String::new(),
        instance: "web".to_owned(),
        interface: interface.to_owned(),
    };
    let mut client = InterfacesClient::new(server.channel.clone());
    Ok(client.detach_interface(with_token(&server.admin, request)).await?.into_inner().instance.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_interface_changes_leave_ports_unchanged() {
    let server = TestServer::start().await;
    server.launch(&server.admin, "web").await;
    let first_port = attach(&server).await.unwrap().interfaces.remove(0).port_id;
    for _ in 1..INTERFACES_MAX {
        attach(&server).await.unwrap();
    }
    assert!(unwrap_status(attach(&server).await).1.contains("8 network interfaces"));
    assert!(unwrap_status(detach(&server, "office").await).1.contains("several interfaces match"));
    assert!(unwrap_status(detach(&server, "nowhere").await).1.contains("address of the instance"));
    assert_eq!(server.prismnet.port_count(), INTERFACES_MAX);
    assert_eq!(detach(&server, &first_port).await.unwrap().interfaces.len(), INTERFACES_MAX - 1);
    server.stop().await;
}
