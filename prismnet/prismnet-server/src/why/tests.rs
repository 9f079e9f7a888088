//! What people are told, by a small town: the networks `shop` and `db` of one project, and `office`, which leads outside.

use metadata_store::{Entity, Record, Version, encode};
use photon_records::DesiredState as _;
use prismnet_ebpf::{Decision, Disposition, TestRun};
use prismnet_fabric::Reason;

use super::*;
use crate::{
    metadata::{
        keys,
        records::{
            FloatingIpRecord, GroupRecord, HostRecord, MachineRecord, NetworkRecord, OutsideRecord,
            PhysicalRecord, PortRecord, RemoteRecord, RouteRecord, RouterRecord, RuleRecord, SubnetRecord,
            TargetRecord,
        },
    },
    plan::examples,
    reconciler::Way,
    status::MachineRecords,
};

const PROJECT: &str = "shop";
const OTHERS: &str = "others";

/// A network and its subnet, which have the same name.
type Place = (Uuid, Uuid);

/// Records as they are read for somebody of the project.
struct Fixture {
    sight: TenantView,
    group: Uuid,
    shop: Place,
    db: Place,
    office: Place,
    web: Uuid,
    other: Uuid,
    store: Uuid,
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// What a record has as its name.
fn named(name: &str) -> String {
    name.to_owned()
}

/// Ports are in the group `web`, by which they send everything, and get what is for port 80 of TCP.
fn town() -> Fixture {
    let nobody = Uuid::nil();
    let mut town = Fixture {
        sight: TenantView::new(named(PROJECT), false),
        group: Uuid::now_v7(),
        shop: (nobody, nobody),
        db: (nobody, nobody),
        office: (nobody, nobody),
        web: nobody,
        other: nobody,
        store: nobody,
    };
    town.put(keys::host("host-1"), &HostRecord { links: None, address: ip("192.0.2.1") });
    town.shop =
        town.network(PROJECT, "10.0.1.0/24", NetworkRecord { name: named("shop"), ..examples::network(1) });
    town.db =
        town.network(PROJECT, "10.0.2.0/24", NetworkRecord { name: named("db"), ..examples::network(2) });
    let physical = Some(PhysicalRecord { name: named("lan"), vlan: None });
    let office = NetworkRecord { name: named("office"), is_external: true, physical, ..examples::network(3) };
    town.office = town.network(OTHERS, "203.0.113.0/24", office);
    let group = GroupRecord {
        name: named("web"),
        description: String::new(),
        stamp: Default::default(),
        notes: Default::default(),
    };
    town.put(keys::object(Kind::Group, PROJECT, town.group), &group);
    town.allow(RuleRecord { is_egress: true, ..examples::rule(RemoteRecord::Anybody) });
    let (protocol, port) = (Some(6), Some(80));
    let http =
        RuleRecord { protocol, first_port: port, last_port: port, ..examples::rule(RemoteRecord::Anybody) };
    town.allow(http);
    town.web = town.port("web-1", town.shop, "10.0.1.5");
    town.other = town.port("web-2", town.shop, "10.0.1.6");
    town.store = town.port("db-1", town.db, "10.0.2.5");
    town
}

impl Fixture {
    fn put<E: Entity>(&mut self, key: String, record: &E) {
        let is_known = keys::project_of(&key) == PROJECT;
        self.sight.take(&Record { key, value: encode(record).unwrap(), version: Version(1) }, is_known);
    }

    fn network(&mut self, project: &str, cidr: &str, record: NetworkRecord) -> Place {
        let (network, subnet) = (Uuid::now_v7(), Uuid::now_v7());
        let addresses = SubnetRecord { name: record.name.clone(), ..examples::subnet(network, cidr) };
        self.put(keys::object(Kind::Network, project, network), &record);
        self.put(keys::object(Kind::Subnet, project, subnet), &addresses);
        (network, subnet)
    }

    fn allow(&mut self, rule: RuleRecord) {
        self.put(keys::page(PROJECT, self.group, Uuid::now_v7()), &examples::rules(rule));
    }

    fn port(&mut self, name: &str, place: Place, address: &str) -> Uuid {
        let groups = BTreeSet::from([self.group]);
        let port = examples::port(place, ip(address), "host-1");
        self.put_port(PROJECT, PortRecord { name: named(name), groups, ..port })
    }

    fn put_port(&mut self, project: &str, port: PortRecord) -> Uuid {
        let id = Uuid::now_v7();
        self.put(keys::object(Kind::Port, project, id), &port);
        id
    }

    /// A port that is a router's.
    fn own_port(&mut self, place: Place, address: IpAddr) -> Uuid {
        let port = PortRecord { binding: None, ..examples::port(place, address, "") };
        self.put_port(PROJECT, PortRecord { device_owner: named("network:router_interface"), ..port })
    }

    /// The router `edge`, with the gateways of these networks.
    fn router(&mut self, places: &[(Place, &str)], change: impl FnOnce(&mut RouterRecord)) -> Uuid {
        let mut ends = Vec::new();
        for ((network, subnet), gateway) in places {
            ends.push((*subnet, self.own_port((*network, *subnet), ip(gateway))));
        }
        let mut router = RouterRecord { name: named("edge"), ..examples::router(&ends, None) };
        change(&mut router);
        let id = Uuid::now_v7();
        self.put(keys::object(Kind::Router, PROJECT, id), &router);
        id
    }

    /// The router `edge` connects `shop` with `office`.
    fn way_out(&mut self) -> Uuid {
        let (network, address) = (self.office.0, ip("203.0.113.9"));
        let port = self.own_port(self.office, address);
        let outside = OutsideRecord { routed: [].into(), network, port, address, translates: true };
        self.router(&[(self.shop, "10.0.1.1")], |router| router.outside = Some(outside))
    }

    fn ask(&self, from: End, to: End, port: u16) -> Diagnosis {
        let machines = MachineRecords::from([(named("host-1"), MachineRecord::default())]);
        let sight = self.sight.clone().complete(machines);
        sight.why(&Question { from, to, traffic: Traffic::Tcp(port) }).unwrap()
    }
}

/// That packets are stopped, why, and what changes it.
fn assert_stopped(told: &Diagnosis, why: &str, remedy: &str) {
    assert_eq!((told.outcome, told.remedy.join(" ").as_str()), (Outcome::Stopped, remedy), "{told:?}");
    let (_, found) = told.message.split_once(": ").unwrap();
    assert_eq!(found, why);
    let last = told.steps.last().unwrap();
    assert!(!last.passes && last.message == why, "{told:?}");
}

#[test]
fn rules_decide_and_are_named() {
    let town = town();
    let reached = town.ask(End::Port(town.web), End::Port(town.other), 80);
    assert_eq!(
        (reached.outcome, reached.message.as_str()),
        (Outcome::Reached, "web-1 reaches web-2 with tcp:80")
    );
    assert_eq!(reached.addresses, Some((ip("10.0.1.5"), ip("10.0.1.6"))));
    let rules: Vec<_> = reached.steps.iter().filter_map(|step| step.rule).collect();
    assert!(rules.len() == 2 && reached.steps.iter().all(|step| step.passes), "{reached:?}");

    let refused = town.ask(End::Port(town.web), End::Port(town.other), 22);
    let why = "no rule of security group web lets in tcp:22 from 10.0.1.5";
    assert_stopped(&refused, why, "group allow web tcp:22 --from 10.0.1.5");
    assert_eq!(refused.reason, "refused_in");
    // Who is named by an address is the same port.
    let same = town.ask(End::Address(ip("10.0.1.5")), End::Address(ip("10.0.1.6")), 22);
    assert_eq!(same.remedy, refused.remedy);
}

#[test]
fn packet_that_was_tried_is_told_of_by_each_machine() {
    let mut town = town();
    town.put(keys::host("host-2"), &HostRecord { links: None, address: ip("192.0.2.2") });
    let (groups, port) = (BTreeSet::from([town.group]), examples::port(town.shop, ip("10.0.1.7"), "host-2"));
    let far = town.put_port(PROJECT, PortRecord { name: named("far"), groups, ..port });
    let sight = town.sight.clone().complete(MachineRecords::new());
    let traffic = Traffic::Tcp(80);
    let question = Question { from: End::Port(town.web), to: End::Port(far), traffic };
    let packet = sight.described(&question).unwrap();
    assert_eq!((packet.machine.as_str(), packet.port, packet.frame.len()), ("host-1", town.web, 54));

    let ends = (ip("10.0.1.5"), ip("10.0.1.7"));
    let trial = |decisions: &[Decision], fate| {
        let step =
            |decision: &Decision| prismnet_ebpf::Step { decision: *decision, network: 1, rule: None, ends };
        TestRun { steps: decisions.iter().map(step).collect(), fate, frame: Vec::new() }
    };
    let out = trial(&[Decision::Sender, Decision::Receiver], Disposition::Carried);
    let told = sight.tried(("host-1", Way::Sent(town.web)), &out, traffic);
    assert_eq!(told.next, Some(Next { machine: named("host-2"), from: ip("192.0.2.1"), vni: 1 }));
    assert_eq!(told.steps.last().unwrap().message, "host-1 sends it to host-2");
    let refused = trial(&[Decision::Receiver], Disposition::Dropped(Reason::RefusedIn));
    let told = sight.tried(("host-2", Way::Received(ip("192.0.2.1"), 1)), &refused, Traffic::Tcp(22));
    let last = told.steps.last().unwrap();
    assert_eq!((told.reason, last.passes), ("refused_in", false));
    assert_eq!(last.message, "no rule of security group web lets in tcp:22 from 10.0.1.5");
}

#[test]
fn missing_connection_is_named_with_the_command_that_makes_it() {
    let mut town = town();
    let ask = |town: &Fixture| town.ask(End::Port(town.web), End::Port(town.store), 80);
    let why = "no router connects network shop with network db";
    assert_stopped(&ask(&town), why, "router create NAME --subnet shop --subnet db");
    let by_address = town.ask(End::Port(town.web), End::Address(ip("10.0.2.5")), 80);
    assert_stopped(&by_address, why, "router create NAME --subnet shop --subnet db");
    let router = town.router(&[(town.shop, "10.0.1.1")], |_| {});
    assert_stopped(&ask(&town), why, "router connect edge db");
    town.sight.wanted.remove(&keys::object(Kind::Router, PROJECT, router));
    let both = [(town.shop, "10.0.1.1"), (town.db, "10.0.2.1")];
    let router = town.router(&both, |router| router.is_enabled = false);
    let why = "router edge, which connects networks shop and db, is disabled";
    assert_stopped(&ask(&town), why, "router update edge --state on");
    town.sight.wanted.remove(&keys::object(Kind::Router, PROJECT, router));
    town.router(&both, |_| {});
    assert_eq!(ask(&town).outcome, Outcome::Reached);
}

#[test]
fn port_that_does_not_work_is_why() {
    let mut town = town();
    let place = town.shop;
    let plugged = |name: &str, machine: &str| PortRecord {
        name: named(name),
        ..examples::port(place, ip("10.0.1.7"), machine)
    };
    let idle = town.put_port(PROJECT, PortRecord { binding: None, ..plugged("idle", "host-1") });
    let disabled = town.put_port(PROJECT, PortRecord { is_enabled: false, ..plugged("off", "host-1") });
    let lost = town.put_port(PROJECT, plugged("lost", "host-9"));
    for (port, why, remedy) in [
        (idle, "port idle is not plugged in", "plug idle --namespace NAMESPACE"),
        (disabled, "port off is disabled", "port update off --state on"),
        (lost, "port lost is plugged in on host-9, and that node is down", "port show lost"),
    ] {
        assert_stopped(&town.ask(End::Port(town.web), End::Port(port), 80), why, remedy);
        assert_stopped(&town.ask(End::Port(port), End::Port(town.web), 80), why, remedy);
    }
    let nobody = town.ask(End::Port(town.web), End::Address(ip("10.0.1.99")), 80);
    assert_stopped(&nobody, "no port in network shop has the address 10.0.1.99", "port list shop");
}

#[test]
fn nobody_finds_out_who_of_another_project_is_there() {
    let mut town = town();
    let shared = NetworkRecord { name: named("tools"), is_shared: true, ..examples::network(4) };
    let tools = town.network(OTHERS, "10.4.0.0/24", shared);
    let own = town.port("guest", tools, "10.4.0.5");
    let ask = |town: &Fixture| town.ask(End::Port(own), End::Address(ip("10.4.0.6")), 80);
    let nobody = ask(&town);
    assert_eq!(nobody.outcome, Outcome::Beyond, "{nobody:?}");
    let stranger = town.put_port(OTHERS, examples::port(tools, ip("10.4.0.6"), "host-1"));
    assert_eq!(ask(&town), nobody);
    town.put_port(OTHERS, PortRecord { binding: None, ..examples::port(tools, ip("10.4.0.6"), "host-1") });
    assert_eq!(ask(&town), nobody);
    assert!(town.sight.wanted.port(stranger).is_none());
}

#[test]
fn outside_is_reached_by_a_router_and_reaches_floating_ips() {
    let mut town = town();
    let world = End::Address(ip("198.51.100.7"));
    let out = |town: &Fixture| town.ask(End::Port(town.web), world, 443);
    let why = "no router leads from network shop to 198.51.100.7";
    assert_stopped(&out(&town), why, "router create NAME --subnet shop --external office");
    let router = town.way_out();
    let gone = out(&town);
    assert!(gone.outcome == Outcome::Beyond && gone.message.contains("from 203.0.113.9"), "{gone:?}");

    let into = |town: &Fixture, to, port| town.ask(world, to, port);
    let web = End::Port(town.web);
    assert_stopped(&into(&town, web, 80), "port web-1 has no floating IP", "floating-ip create --port web-1");
    let address = ip("203.0.113.10");
    let target = Some(TargetRecord { port: town.web, address: ip("10.0.1.5"), router });
    let floating = FloatingIpRecord {
        dns_name: String::new(),
        network: town.office.0,
        holder: town.own_port(town.office, address),
        address,
        target,
        description: String::new(),
        stamp: Default::default(),
        notes: Default::default(),
    };
    town.put(keys::object(Kind::FloatingIp, PROJECT, Uuid::now_v7()), &floating);
    for to in [web, End::Address(address)] {
        assert_eq!(into(&town, to, 80).outcome, Outcome::Reached);
        let why = "no rule of security group web lets in tcp:22 from 198.51.100.7";
        assert_stopped(&into(&town, to, 22), why, "group allow web tcp:22 --from 198.51.100.7");
    }
}

#[test]
fn answers_that_do_not_come_back_are_told_of() {
    let mut town = town();
    let both = [(town.shop, "10.0.1.1"), (town.db, "10.0.2.1")];
    let route = RouteRecord { destination: "172.16.0.0/16".parse().unwrap(), next_hop: ip("10.0.2.5") };
    town.router(&both, |router| router.routes = vec![route]);
    let told = town.ask(End::Port(town.web), End::Address(ip("172.16.0.9")), 80);
    assert_eq!(told.outcome, Outcome::OneWay, "{told:?}");
    assert!(told.message.ends_with("answers do not come back: port db-1 may not send from 172.16.0.9"));
    assert_eq!(told.remedy.join(" "), "port update db-1 --allow-address 172.16.0.9");
}
