//! What changes to the fixture's records interrupt.

use std::net::SocketAddr;

use photon_records::declarations::v1::Dependency;

use super::*;
use crate::metadata::records::FixedAddress;

const NOTHING: [&str; 0] = [];

impl Fixture {
    /// Returns the lines of the interruptions, and the causes of the new outages of port 80 of `web-1`.
    fn after(&mut self, change: impl FnOnce(&mut Self)) -> (Vec<String>, Vec<String>) {
        let nodes = NodeStatuses::from([(owned("host-1"), NodeStatusRecord::default())]);
        let before = self.view.clone();
        change(self);
        let after = std::mem::replace(&mut self.view, before.clone()).complete(nodes.clone());
        let before = before.complete(nodes);
        let comparison =
            Comparison { before: &before, after: &after, label: &|_, found| found, has_time: &|| true };
        let dependency = Dependency::new(self.shop.1, SocketAddr::new(ip("10.0.1.5"), 80), false);
        let assessment = comparison.assess(std::slice::from_ref(&dependency));
        let lines = assessment.interruptions.iter().map(|found| format!("{}: {}", found.name, found.reason));
        let outages = assessment.outages.into_iter().filter(|outage| outage.reference == dependency.key);
        (lines.collect(), outages.map(|outage| outage.cause).collect())
    }

    fn update_web_1(&mut self, change: impl FnOnce(&mut PortRecord)) {
        let mut port = PortRecord::clone(self.view.desired.port(self.web_1).unwrap());
        change(&mut port);
        self.put(keys::object(Kind::Port, PROJECT, self.web_1), &port);
    }

    fn after_port_update(&mut self, change: impl FnOnce(&mut PortRecord)) -> (Vec<String>, Vec<String>) {
        self.after(|fixture| fixture.update_web_1(change))
    }
}

#[test]
fn port_update_lists_what_it_takes_away() {
    let mut fixture = fixture();

    assert_eq!(fixture.after_port_update(|port| port.bandwidth_mbps = Some(10)), (vec![], vec![]));
    assert_eq!(fixture.after_port_update(|port| port.is_guarded = false), (vec![], vec![]));
    assert_eq!(fixture.after_port_update(|port| port.is_enabled = false).0, ["web-1: is switched off"]);
    let (lines, _) = fixture.after_port_update(|port| port.addresses[0].address = ip("10.0.1.9"));
    assert_eq!(lines, ["web-1: loses address 10.0.1.5"]);
    let (lines, outages) = fixture.after_port_update(|port| port.groups.clear());
    assert_eq!(lines, ["web-1: loses traffic that security group web allows"]);
    assert_eq!(outages, ["the nodes no longer reach tcp:80 of port web-1"]);
}

#[test]
fn purpose_of_a_removal_is_not_listed() {
    let mut fixture = fixture();

    let (unplugged, outages) = fixture.after_port_update(|port| port.binding = None);
    assert_eq!((unplugged.len(), outages.len()), (0, 1));

    let (refused, outages) = fixture.after(|fixture| {
        fixture.view.desired.rules.values_mut().for_each(|pages| *pages = Default::default())
    });
    assert_eq!((refused.len(), outages.len()), (0, 1));
}

#[test]
fn forwarded_port_depends_on_nat() {
    let mut fixture = fixture();
    let set_nat = |fixture: &mut Fixture, has_nat| {
        let network = NetworkRecord {
            has_nat,
            ..NetworkRecord::clone(&fixture.view.desired.networks[&fixture.shop.0])
        };
        fixture.put(keys::object(Kind::Network, PROJECT, fixture.shop.0), &network);
    };
    set_nat(&mut fixture, true);
    let forward = ForwardRecord { protocol: 6, first_port: 8080, last_port: 8080, guest_port: 80 };
    fixture.update_web_1(|port| port.forwards = vec![forward]);

    let (lines, _) = fixture.after(|fixture| set_nat(fixture, false));

    assert!(lines.contains(&owned("web-1: forwarded port 8080 stops answering")), "{lines:?}");
    assert!(lines.contains(&owned("web-2: loses its route to the outside")), "{lines:?}");
    let (lines, _) = fixture.after(|fixture| _ = fixture.add_gateway_router());
    assert!(lines.contains(&owned("web-1: forwarded port 8080 stops answering")), "{lines:?}");
    assert_eq!(fixture.after_port_update(|port| port.forwards.clear()).0, NOTHING);
    let lower = FixedAddress { subnet: fixture.shop.1, address: ip("10.0.1.4") };
    let (lines, _) = fixture.after_port_update(|port| port.addresses.push(lower));
    assert_eq!(lines, ["web-1: its forwarded ports lead to 10.0.1.4, which the guest does not have yet"]);
}

#[test]
fn disabled_router_lists_the_ports_behind_it() {
    let mut fixture = fixture();
    let id = fixture.router(&[(fixture.shop, "10.0.1.1"), (fixture.db, "10.0.2.1")], |_| ());

    let (lines, _) = fixture.after(|fixture| {
        let router =
            RouterRecord { is_enabled: false, ..RouterRecord::clone(&fixture.view.desired.routers[&id]) };
        fixture.put(keys::object(Kind::Router, PROJECT, id), &router);
    });

    assert_eq!(lines.len(), 3, "{lines:?}");
    assert!(lines.contains(&owned("db-1: loses its route to 10.0.1.0/24")), "{lines:?}");
}

#[test]
fn disabled_external_network_lists_the_ports_that_use_it() {
    let mut fixture = fixture();
    fixture.add_gateway_router();

    let (lines, _) = fixture.after(|fixture| {
        let office = NetworkRecord::clone(&fixture.view.desired.networks[&fixture.office.0]);
        let key = keys::object(Kind::Network, OTHER_PROJECT, fixture.office.0);
        fixture.put(key, &NetworkRecord { is_enabled: false, ..office });
    });

    assert_eq!(lines, ["web-1: loses its route to the outside", "web-2: loses its route to the outside"]);
}
