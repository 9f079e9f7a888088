//! What comes back to whoever has sent something.

use prismnet_fabric::{Content, Fabric, Flows, Ip, Reason, Verdict};

use crate::fixture::{address, change, frame, id, tcp, town};

/// What becomes of the answer to a packet that port 10 sends; `None`: no port gives one that the networks have to take back.
fn answered(town: &Fabric, ip: Ip) -> Option<Verdict> {
    let (question, mut flows) = (frame(10, Content::Ip(ip)), Flows::default());
    town.explain(id(10), &question, &mut flows);
    let (by, answer) = town.answer(id(10), &question)?;
    Some(town.judge(by, &answer, &mut flows))
}

#[test]
fn answers_go_back_to_who_has_asked() {
    let town = town();
    let to = |receiver| tcp("10.0.1.10", receiver, 80);
    let back = Some(Verdict::Delivered { to: id(10), network: 1 });
    assert_eq!(answered(&town, to("10.0.1.11")), back);
    assert_eq!(answered(&town, to("10.0.2.20")), back);
    // Port 21 forwards what is for this address, and may not send from it.
    assert_eq!(answered(&town, to("10.9.0.7")), Some(Verdict::Dropped(Reason::SpoofedAddress)));
    for nobody in ["10.0.1.1", "10.0.1.99", "198.51.100.7"] {
        assert_eq!(answered(&town, to(nobody)), None, "{nobody}");
    }
}

#[test]
fn both_ends_are_known_by_the_addresses_that_they_have_there() {
    let mut town = town();
    let ends = |town: &Fabric, port, from, to| town.ends(id(port), &tcp(from, to, 80));
    let known = |from, to| Some((address(from), address(to)));
    assert_eq!(ends(&town, 10, "10.0.1.10", "10.0.2.20"), known("10.0.1.10", "10.0.2.20"));
    assert_eq!(ends(&town, 11, "10.0.1.11", "203.0.113.10"), known("203.0.113.1", "10.0.1.10"));
    assert_eq!(ends(&town, 11, "10.0.1.11", "10.0.1.99"), None);
    // The router has this address, and lends it to whoever has none there.
    change(&mut town, 4, |external| {
        external.gateways.insert(address("203.0.113.1"));
    });
    assert!(town.answer(id(11), &frame(11, Content::Ip(tcp("10.0.1.11", "203.0.113.10", 80)))).is_none());
}
