//! Predictions for a floating IP whose port is on `n1`. Of three nodes, `n3` is not on the physical network.

use metadata_store::Version;
use photon_checks::{
    Kind, Node,
    Outcome::{self, FailingOver, Lost, Unavailable, Unknown},
};

use super::*;
use crate::{
    metadata::records::{
        Annotations, ExternalGatewayRecord, ForwardRecord, LinksRecord, PairRecord, PhysicalRecord, Stamp,
        TargetRecord,
    },
    plan::fixtures,
};

const EXTERNAL: Uuid = Uuid::from_u128(1);
const INTERNAL: Uuid = Uuid::from_u128(2);
const PORT: Uuid = Uuid::from_u128(3);
const FLOATING_IP: &str = "203.0.113.10";
const GATEWAY: &str = "203.0.113.9";
const FIXED_IP: &str = "10.0.0.5";
const NODES: [(&str, &str); 3] = [("n1", "192.0.2.1"), ("n2", "192.0.2.2"), ("n3", "192.0.2.3")];

fn stored<E>(id: Uuid, record: E) -> Stored<E> {
    Stored { project: "shop".to_owned(), id, version: Version(1), record }
}

fn port(address: &str, node: &str) -> PortRecord {
    fixtures::port((INTERNAL, INTERNAL), address.parse().unwrap(), node)
}

fn instance_port() -> PortRecord {
    PortRecord { device_owner: "compute:plasmavmc".to_owned(), ..port(FIXED_IP, "n1") }
}

fn records(target: PortRecord) -> Records {
    let mut records = Records::default();
    for (name, address) in NODES {
        let physical_mtus = (name != "n3").then(|| ("office".to_owned(), 1_500)).into_iter().collect();
        let links = Some(LinksRecord { physical_mtus, ..LinksRecord::default() });
        records.hosts.insert(name.to_owned(), HostRecord { address: address.parse().unwrap(), links });
    }
    let physical = Some(PhysicalRecord { name: "office".to_owned(), vlan: None });
    records.networks.insert(EXTERNAL, NetworkRecord { physical, ..fixtures::network(1) });
    records.networks.insert(INTERNAL, fixtures::network(2));
    records.ports.insert(PORT, stored(PORT, target));
    let gateway = ExternalGatewayRecord {
        network: EXTERNAL,
        port: Uuid::nil(),
        address: GATEWAY.parse().unwrap(),
        translates: true,
        routed: [].into(),
    };
    records.routers.push(stored(Uuid::nil(), fixtures::router(&[], Some(gateway))));
    let floating_ip = FloatingIpRecord {
        network: EXTERNAL,
        holder: Uuid::nil(),
        address: FLOATING_IP.parse().unwrap(),
        target: Some(TargetRecord { port: PORT, address: FIXED_IP.parse().unwrap(), router: Uuid::nil() }),
        dns_name: String::new(),
        dns_project: None,
        description: String::new(),
        stamp: Stamp::default(),
        notes: Annotations::default(),
    };
    records.floating_ips.push(stored(Uuid::nil(), floating_ip));
    records
}

fn loss(lost: &[&str]) -> NodeLoss {
    NodeLoss::new(NODES.map(|(name, address)| Node::new(name, address)).into(), lost)
}

fn loss_of_instance(outcome: Outcome, target: Option<&str>) -> NodeLoss {
    let mut instance = Impact::new(Kind::Instances, outcome, "web", "").with_ids("shop", "id");
    instance.references.push(PORT.to_string());
    instance.references.extend(target.map(|node| format!("target/{node}")));
    let mut loss = loss(&["n1"]);
    loss.earlier.push(instance);
    loss
}

fn impact_on(name: &str, records: &Records, loss: &NodeLoss) -> Option<Impact> {
    let impacts = impacts::predict(records, loss, loss.has_quorum("flaredb"));
    impacts.into_iter().find(|impact| impact.name == name)
}

fn outcome_of(name: &str, records: &Records, loss: &NodeLoss) -> Option<Outcome> {
    impact_on(name, records, loss).map(|impact| impact.outcome())
}

#[test]
fn floating_ip_follows_its_instance() {
    let records = records(instance_port());
    let mut unanswered = loss(&["n1"]);
    unanswered.earlier.push(Impact::new(Kind::Instances, Unknown, "", ""));
    for (loss, expected) in [
        (loss_of_instance(FailingOver, Some("n2")), Some(FailingOver)),
        (loss_of_instance(FailingOver, Some("n3")), Some(Unavailable)),
        (loss_of_instance(Lost, None), Some(Unavailable)),
        (unanswered, Some(Unknown)),
        // The instance is stopped.
        (loss(&["n1"]), None),
    ] {
        assert_eq!(outcome_of(FLOATING_IP, &records, &loss), expected, "{loss:?}");
        assert_eq!(outcome_of(FIXED_IP, &records, &loss), None);
    }
}

#[test]
fn router_and_balancer_need_one_connected_node() {
    let alias = "169.254.128.1".parse().ok();
    let records = records(PortRecord { alias, binding: None, ..port(FIXED_IP, "") });
    for address in [GATEWAY, FLOATING_IP] {
        assert_eq!(outcome_of(address, &records, &loss(&["n3"])), None);
        assert_eq!(outcome_of(address, &records, &loss(&["n1"])), Some(FailingOver));
        assert_eq!(outcome_of(address, &records, &loss(&["n1", "n2"])), Some(Unavailable));
    }
}

#[test]
fn plugged_port_stops_with_its_node() {
    let records = records(port(FIXED_IP, "n1"));

    let impact = impact_on(FIXED_IP, &records, &loss(&["n1"])).unwrap();

    assert_eq!((impact.outcome(), impact.is_expected), (Unavailable, true));
    assert_eq!(impact.references, [PORT.to_string(), format!("{INTERNAL}/{FIXED_IP}")]);
    assert_eq!(outcome_of(FIXED_IP, &records, &loss(&["n2"])), None);
}

#[test]
fn forwarded_port_loses_its_address_in_a_failover() {
    let forwards = vec![ForwardRecord { protocol: 6, first_port: 2222, last_port: 2222, guest_port: 22 }];
    let records = records(PortRecord { forwards, ..instance_port() });

    let impact = impact_on("192.0.2.1:2222", &records, &loss_of_instance(FailingOver, Some("n2"))).unwrap();

    assert_eq!((impact.outcome(), impact.is_expected), (Unavailable, true));
}

#[test]
fn shared_address_moves_only_with_a_quorum() {
    let mut records = records(PortRecord { binding: None, ..port(FIXED_IP, "") });
    for (sequence, address, node) in [(2, "10.0.0.6", "n1"), (1, "10.0.0.7", "n2")] {
        let id = Uuid::now_v7();
        let pairs = vec![PairRecord { prefix: "10.0.0.5/32".parse().unwrap(), mac: None }];
        let claims = [(FIXED_IP.parse().unwrap(), sequence)].into();
        records.ports.insert(id, stored(id, PortRecord { pairs, claims, ..port(address, node) }));
    }
    let mut without_quorum = loss(&["n1"]);
    without_quorum.stores_without_quorum.push("flaredb".to_owned());

    assert_eq!(outcome_of(FLOATING_IP, &records, &loss(&["n2"])), None);
    assert_eq!(outcome_of(FLOATING_IP, &records, &loss(&["n1"])), Some(FailingOver));
    assert_eq!(outcome_of(FLOATING_IP, &records, &loss(&["n1", "n2"])), Some(Unavailable));
    assert_eq!(outcome_of(FLOATING_IP, &records, &without_quorum), Some(Unavailable));
}

#[test]
fn port_on_a_removed_node_breaks_its_floating_ip() {
    for (port, is_broken) in [(port(FIXED_IP, "n1"), true), (instance_port(), false)] {
        let mut records = records(port);
        assert_eq!(records.broken_reference(&records.floating_ips[0]), None);

        records.hosts.remove("n1");

        assert_eq!(records.broken_reference(&records.floating_ips[0]).is_some(), is_broken);
    }
}
