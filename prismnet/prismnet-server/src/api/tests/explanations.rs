//! Tests of access to reachability analysis, traces and flow logs.

use prismnet_proto::v1::explanations_client::ExplanationsClient;

use super::*;

fn why_request(from: &str, to: &str) -> v1::WhyRequest {
    let from = from.to_owned();
    let to = to.to_owned();
    v1::WhyRequest { from, to, protocol: 6, port: 443, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn why_covers_only_callers_own_ports() {
    let node = Node::start().await;
    let [(viewer, _), (eve, _), (max, _)] = &*MEMBERS;
    let mut explanations = ExplanationsClient::new(node.channel.clone());
    node.network(eve, network_named("office"), "10.0.0.0/24").await.unwrap();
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
        let response = explanations.why(with_token(token, why_request(from, to))).await.unwrap().into_inner();
        assert_eq!(response.outcome(), v1::Outcome::Stopped);
        // The test has no node to attach the port to.
        assert!(response.message.ends_with("port web-1 is not attached"), "{response:?}");
        assert_eq!(response.remedy, ["plug", "web-1", "--namespace", "NAMESPACE"]);
    }
    for port in &ports {
        let result = explanations.why(with_token(max, why_request(&port.id, "198.51.100.7"))).await;
        assert_eq!(expect_error(result).0, Code::NotFound);
    }
    let request = v1::WhyRequest { protocol: 47, ..why_request("web-1", "web-2") };
    let (code, message) = expect_error(explanations.why(with_token(eve, request)).await);
    assert!(code == Code::InvalidArgument && message.starts_with("protocol: "), "{message}");
    let flows = explanations.list_flows(with_token(viewer, v1::ListFlowsRequest::default())).await.unwrap();
    assert!(flows.get_ref().records.is_empty() && !flows.get_ref().has_more);
    let from = "web-1".to_owned();
    let to = "web-2".to_owned();
    let request = v1::TraceRequest { from, to, protocol: 6, port: 443, ..Default::default() };
    let (code, message) = expect_error(explanations.trace(with_token(&node.admin, request)).await);
    assert!(code == Code::InvalidArgument && message.starts_with("from: "), "{message}");
    let self_query = explanations.why(with_token(eve, why_request("web-1", "web-1"))).await;
    assert_eq!(expect_error(self_query).0, Code::InvalidArgument);
    node.stop().await;
}
