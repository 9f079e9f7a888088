//! Tests of replies and address translation.

use prismnet_fabric::{Content, Fabric, Flows, Ip, Reason, Verdict};

use crate::fixture::{address, change_network, frame, id, tcp, topology};

/// Returns the verdict on the reply to a packet from port 10, or `None` if the model produces no reply.
fn reply_verdict(fabric: &Fabric, ip: Ip) -> Option<Verdict> {
    let request = frame(10, Content::Ip(ip));
    let mut flows = Flows::default();
    fabric.explain(id(10), &request, &mut flows);
    let (responder, reply) = fabric.answer(id(10), &request)?;
    Some(fabric.judge(responder, &reply, &mut flows))
}

#[test]
fn replies_return_to_sender() {
    let fabric = topology();
    let to = |receiver| tcp("10.0.1.10", receiver, 80);
    let delivered = Some(Verdict::Delivered { to: id(10), network: 1 });
    assert_eq!(reply_verdict(&fabric, to("10.0.1.11")), delivered);
    assert_eq!(reply_verdict(&fabric, to("10.0.2.20")), delivered);
    // Port 21 is the next hop for this address, but may not send from it.
    assert_eq!(reply_verdict(&fabric, to("10.9.0.7")), Some(Verdict::Dropped(Reason::SpoofedAddress)));
    for non_port in ["10.0.1.1", "10.0.1.99", "198.51.100.7"] {
        assert_eq!(reply_verdict(&fabric, to(non_port)), None, "{non_port}");
    }
}

#[test]
fn addresses_are_translated_by_nat() {
    let mut fabric = topology();
    let translate =
        |fabric: &Fabric, port, from, to| fabric.translated_addresses(id(port), &tcp(from, to, 80));
    let pair = |from, to| Some((address(from), address(to)));
    assert_eq!(translate(&fabric, 10, "10.0.1.10", "10.0.2.20"), pair("10.0.1.10", "10.0.2.20"));
    assert_eq!(translate(&fabric, 11, "10.0.1.11", "203.0.113.10"), pair("203.0.113.1", "10.0.1.10"));
    assert_eq!(translate(&fabric, 11, "10.0.1.11", "10.0.1.99"), None);
    // Make the SNAT address a gateway address of the router.
    change_network(&mut fabric, 4, |external| {
        external.gateways.insert(address("203.0.113.1"));
    });
    assert!(fabric.answer(id(11), &frame(11, Content::Ip(tcp("10.0.1.11", "203.0.113.10", 80)))).is_none());
}
