//! Who is told what stops packets.

use prismnet_proto::v1::explanations_client::ExplanationsClient;

use super::*;

fn ask(from: &str, to: &str) -> v1::WhyRequest {
    let (from, to) = (from.to_owned(), to.to_owned());
    v1::WhyRequest { from, to, protocol: 6, port: 443, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn people_are_told_of_their_own_ports() {
    let node = Node::start().await;
    let [(viewer, _), (eve, _), (max, _)] = &*MEMBERS;
    let mut explanations = ExplanationsClient::new(node.channel.clone());
    node.network(eve, named("office"), "10.0.0.0/24").await.unwrap();
    let mut ports = Vec::new();
    for name in ["web-1", "web-2"] {
        let spec = PortSpec { name: Some(name.to_owned()), ..PortSpec::default() };
        ports.push(node.port(eve, "office", spec).await.unwrap());
    }
    let address = ports[1].fixed_ips[0].address.as_str();
    for (token, from, to) in [
        (viewer, "web-1", "web-2"),
        (viewer, "web-1", address),
        (eve, ports[0].id.as_str(), ports[1].id.as_str()),
        (&node.admin, ports[0].id.as_str(), address),
    ] {
        let told = explanations.why(by(token, ask(from, to))).await.unwrap().into_inner();
        assert_eq!(told.outcome(), v1::Outcome::Stopped);
        // No machine is there to plug it in.
        assert!(told.message.ends_with("port web-1 is not plugged in"), "{told:?}");
        assert_eq!(told.remedy, ["plug", "web-1", "--namespace", "NAMESPACE"]);
    }
    for port in &ports {
        let asked = explanations.why(by(max, ask(&port.id, "198.51.100.7"))).await;
        assert_eq!(refused(asked).0, Code::NotFound);
    }
    let request = v1::WhyRequest { protocol: 47, ..ask("web-1", "web-2") };
    let (code, why) = refused(explanations.why(by(eve, request)).await);
    assert!(code == Code::InvalidArgument && why.starts_with("protocol: "), "{why}");
    let flows = explanations.list_flows(by(viewer, v1::ListFlowsRequest::default())).await.unwrap();
    assert!(flows.get_ref().records.is_empty() && !flows.get_ref().has_more);
    let (from, to) = ("web-1".to_owned(), "web-2".to_owned());
    let request = v1::TraceRequest { from, to, protocol: 6, port: 443, ..Default::default() };
    let (code, why) = refused(explanations.trace(by(&node.admin, request)).await);
    assert!(code == Code::InvalidArgument && why.starts_with("from: "), "{why}");
    let itself = explanations.why(by(eve, ask("web-1", "web-1"))).await;
    assert_eq!(refused(itself).0, Code::InvalidArgument);
    node.stop().await;
}
