//! Tests of reachability diagnoses, using one project's networks `shop` and `db` and the external network
//! `office`.

use metadata_store::{Entity, Record, Version, encode};
use photon_records::DesiredState as _;
use prismnet_ebpf::{Decision, Disposition, TestRun};
use prismnet_fabric::Reason;

mod interruptions;

use super::*;
use crate::{
    metadata::{
        keys,
        records::{
            ExternalGatewayRecord, FloatingIpRecord, ForwardRecord, GroupRecord, HostRecord, NetworkRecord,
            NodeStatusRecord, PhysicalRecord, PortRecord, RemoteRecord, RouteRecord, RouterRecord,
            RuleRecord, SubnetRecord, TargetRecord,
        },
    },
    plan::fixtures,
    reconciler::PacketOrigin,
    status::NodeStatuses,
};

const PROJECT: &str = "shop";
const OTHER_PROJECT: &str = "others";

/// The IDs of a network and its subnet, which have the same name.
type NetworkIds = (Uuid, Uuid);

/// The records as a member of the project sees them.
struct Fixture {
    view: TenantView,
    group: Uuid,
    shop: NetworkIds,
    db: NetworkIds,
    office: NetworkIds,
    web_1: Uuid,
    web_2: Uuid,
    db_1: Uuid,
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn owned(name: &str) -> String {
    name.to_owned()
}

/// Builds the fixture. All ports are in the group `web`, which allows all egress and ingress on TCP port 80.
fn fixture() -> Fixture {
    let nil = Uuid::nil();
    let mut fixture = Fixture {
        view: TenantView::new(owned(PROJECT), false),
        group: Uuid::now_v7(),
        shop: (nil, nil),
        db: (nil, nil),
        office: (nil, nil),
        web_1: nil,
        web_2: nil,
        db_1: nil,
    };
    fixture.put(keys::host("host-1"), &HostRecord { links: None, address: ip("192.0.2.1") });
    fixture.shop = fixture.network(
        PROJECT,
        "10.0.1.0/24",
        NetworkRecord { name: owned("shop"), ..fixtures::network(1) },
    );
    fixture.db =
        fixture.network(PROJECT, "10.0.2.0/24", NetworkRecord { name: owned("db"), ..fixtures::network(2) });
    let physical = Some(PhysicalRecord { name: owned("lan"), vlan: None });
    let office = NetworkRecord { name: owned("office"), is_external: true, physical, ..fixtures::network(3) };
    fixture.office = fixture.network(OTHER_PROJECT, "203.0.113.0/24", office);
    let group = GroupRecord {
        name: owned("web"),
        description: String::new(),
        stamp: Default::default(),
        notes: Default::default(),
    };
    fixture.put(keys::object(Kind::Group, PROJECT, fixture.group), &group);
    fixture.allow(RuleRecord { is_egress: true, ..fixtures::rule(RemoteRecord::Anybody) });
    let protocol = Some(6);
    let port = Some(80);
    let http =
        RuleRecord { protocol, first_port: port, last_port: port, ..fixtures::rule(RemoteRecord::Anybody) };
    fixture.allow(http);
    fixture.web_1 = fixture.port("web-1", fixture.shop, "10.0.1.5");
    fixture.web_2 = fixture.port("web-2", fixture.shop, "10.0.1.6");
    fixture.db_1 = fixture.port("db-1", fixture.db, "10.0.2.5");
    fixture
}

impl Fixture {
    fn put<E: Entity>(&mut self, key: String, record: &E) {
        let is_visible = keys::project_of(&key) == PROJECT;
        self.view
            .add_record(&Record { key, value: encode(record).unwrap(), version: Version(1) }, is_visible);
    }

    fn network(&mut self, project: &str, cidr: &str, record: NetworkRecord) -> NetworkIds {
        let network = Uuid::now_v7();
        let subnet = Uuid::now_v7();
        let subnet_record = SubnetRecord { name: record.name.clone(), ..fixtures::subnet(network, cidr) };
        self.put(keys::object(Kind::Network, project, network), &record);
        self.put(keys::object(Kind::Subnet, project, subnet), &subnet_record);
        (network, subnet)
    }

    fn allow(&mut self, rule: RuleRecord) {
        self.put(keys::rule_page(PROJECT, self.group, Uuid::now_v7()), &fixtures::rule_page(rule));
    }

    fn port(&mut self, name: &str, network_ids: NetworkIds, address: &str) -> Uuid {
        let groups = BTreeSet::from([self.group]);
        let port = fixtures::port(network_ids, ip(address), "host-1");
        self.put_port(PROJECT, PortRecord { name: owned(name), groups, ..port })
    }

    fn put_port(&mut self, project: &str, port: PortRecord) -> Uuid {
        let id = Uuid::now_v7();
        self.put(keys::object(Kind::Port, project, id), &port);
        id
    }

    /// Adds a router interface port.
    fn router_port(&mut self, network_ids: NetworkIds, address: IpAddr) -> Uuid {
        let port = PortRecord { binding: None, ..fixtures::port(network_ids, address, "") };
        self.put_port(PROJECT, PortRecord { device_owner: owned("network:router_interface"), ..port })
    }

    /// Adds the router `edge`, with an interface at each given gateway address.
    fn router(&mut self, networks: &[(NetworkIds, &str)], change: impl FnOnce(&mut RouterRecord)) -> Uuid {
        let mut interfaces = Vec::new();
        for ((network, subnet), gateway) in networks {
            interfaces.push((*subnet, self.router_port((*network, *subnet), ip(gateway))));
        }
        let mut router = RouterRecord { name: owned("edge"), ..fixtures::router(&interfaces, None) };
        change(&mut router);
        let id = Uuid::now_v7();
        self.put(keys::object(Kind::Router, PROJECT, id), &router);
        id
    }

    /// Adds the router `edge`, connecting `shop` to `office`.
    fn add_gateway_router(&mut self) -> Uuid {
        let network = self.office.0;
        let address = ip("203.0.113.9");
        let port = self.router_port(self.office, address);
        let outside = ExternalGatewayRecord { routed: [].into(), network, port, address, translates: true };
        self.router(&[(self.shop, "10.0.1.1")], |router| router.outside = Some(outside))
    }

    fn diagnose(&self, from: QueryEndpoint, to: QueryEndpoint, port: u16) -> Diagnosis {
        let nodes = NodeStatuses::from([(owned("host-1"), NodeStatusRecord::default())]);
        let view = self.view.clone().complete(nodes);
        view.diagnose(&ReachabilityQuery { from, to, traffic: Traffic::Tcp(port) }).unwrap()
    }
}

/// Asserts that traffic is blocked, with the given reason and remedy.
fn assert_stopped(diagnosis: &Diagnosis, reason: &str, remedy: &str) {
    assert_eq!(
        (diagnosis.outcome, diagnosis.remedy().join(" ").as_str()),
        (Outcome::Stopped, remedy),
        "{diagnosis:?}"
    );
    let (_, actual) = diagnosis.message.split_once(": ").unwrap();
    assert_eq!(actual, reason);
    let last = diagnosis.steps.last().unwrap();
    assert!(!last.passes && last.message == reason, "{diagnosis:?}");
}

#[test]
fn diagnosis_names_deciding_rules() {
    let fixture = fixture();
    let reached =
        fixture.diagnose(QueryEndpoint::Port(fixture.web_1), QueryEndpoint::Port(fixture.web_2), 80);
    assert_eq!(
        (reached.outcome, reached.message.as_str()),
        (Outcome::Reached, "web-1 reaches web-2 with tcp:80")
    );
    assert_eq!(reached.addresses, Some((ip("10.0.1.5"), ip("10.0.1.6"))));
    let rules: Vec<_> = reached.steps.iter().filter_map(|step| step.rule).collect();
    assert!(rules.len() == 2 && reached.steps.iter().all(|step| step.passes), "{reached:?}");

    let denied = fixture.diagnose(QueryEndpoint::Port(fixture.web_1), QueryEndpoint::Port(fixture.web_2), 22);
    let reason = "no rule of security group web allows tcp:22 from 10.0.1.5";
    assert_stopped(&denied, reason, "group allow web tcp:22 --from 10.0.1.5");
    assert_eq!(denied.reason, "refused_in");
    // Naming the ports by address gives the same result.
    let by_address =
        fixture.diagnose(QueryEndpoint::Address(ip("10.0.1.5")), QueryEndpoint::Address(ip("10.0.1.6")), 22);
    assert_eq!(by_address.remedy(), denied.remedy());
}

#[test]
fn trace_reports_one_stage_per_node() {
    let mut fixture = fixture();
    fixture.put(keys::host("host-2"), &HostRecord { links: None, address: ip("192.0.2.2") });
    let groups = BTreeSet::from([fixture.group]);
    let port = fixtures::port(fixture.shop, ip("10.0.1.7"), "host-2");
    let remote_port = fixture.put_port(PROJECT, PortRecord { name: owned("far"), groups, ..port });
    let view = fixture.view.clone().complete(NodeStatuses::new());
    let traffic = Traffic::Tcp(80);
    let query = ReachabilityQuery {
        from: QueryEndpoint::Port(fixture.web_1),
        to: QueryEndpoint::Port(remote_port),
        traffic,
    };
    let packet = view.trace_packet(&query).unwrap();
    assert_eq!((packet.node.as_str(), packet.port, packet.frame.len()), ("host-1", fixture.web_1, 54));

    let ends = (ip("10.0.1.5"), ip("10.0.1.7"));
    let test_run = |decisions: &[Decision], disposition| {
        let step =
            |decision: &Decision| prismnet_ebpf::Step { decision: *decision, network: 1, rule: None, ends };
        TestRun { steps: decisions.iter().map(step).collect(), fate: disposition, frame: Vec::new() }
    };
    let forwarded = test_run(&[Decision::Sender, Decision::Receiver], Disposition::Carried);
    let stage = view.describe_test_run(("host-1", PacketOrigin::Sent(fixture.web_1)), &forwarded, traffic);
    assert_eq!(stage.next, Some(TunnelHop { node: owned("host-2"), from: ip("192.0.2.1"), vni: 1 }));
    assert_eq!(stage.steps.last().unwrap().message, "host-1 tunnels the packet to host-2");
    let denied = test_run(&[Decision::Receiver], Disposition::Dropped(Reason::RefusedIn));
    let stage = view.describe_test_run(
        ("host-2", PacketOrigin::Received(ip("192.0.2.1"), 1)),
        &denied,
        Traffic::Tcp(22),
    );
    let last = stage.steps.last().unwrap();
    assert_eq!((stage.reason, last.passes), ("refused_in", false));
    assert_eq!(last.message, "no rule of security group web allows tcp:22 from 10.0.1.5");
}

#[test]
fn missing_router_is_reported_with_remedy() {
    let mut fixture = fixture();
    let diagnose = |fixture: &Fixture| {
        fixture.diagnose(QueryEndpoint::Port(fixture.web_1), QueryEndpoint::Port(fixture.db_1), 80)
    };
    let reason = "no router connects network shop with network db";
    assert_stopped(&diagnose(&fixture), reason, "router create NAME --subnet shop --subnet db");
    let by_address =
        fixture.diagnose(QueryEndpoint::Port(fixture.web_1), QueryEndpoint::Address(ip("10.0.2.5")), 80);
    assert_stopped(&by_address, reason, "router create NAME --subnet shop --subnet db");
    let router = fixture.router(&[(fixture.shop, "10.0.1.1")], |_| {});
    assert_stopped(&diagnose(&fixture), reason, "router connect edge db");
    fixture.view.desired.remove(&keys::object(Kind::Router, PROJECT, router));
    let both_networks = [(fixture.shop, "10.0.1.1"), (fixture.db, "10.0.2.1")];
    let router = fixture.router(&both_networks, |router| router.is_enabled = false);
    let reason = "router edge, which connects networks shop and db, is disabled";
    assert_stopped(&diagnose(&fixture), reason, "router update edge --state on");
    fixture.view.desired.remove(&keys::object(Kind::Router, PROJECT, router));
    fixture.router(&both_networks, |_| {});
    assert_eq!(diagnose(&fixture).outcome, Outcome::Reached);
}

#[test]
fn inactive_port_is_reported_as_blocker() {
    let mut fixture = fixture();
    let network_ids = fixture.shop;
    let attached = |name: &str, node: &str| PortRecord {
        name: owned(name),
        ..fixtures::port(network_ids, ip("10.0.1.7"), node)
    };
    let idle = fixture.put_port(PROJECT, PortRecord { binding: None, ..attached("idle", "host-1") });
    let disabled = fixture.put_port(PROJECT, PortRecord { is_enabled: false, ..attached("off", "host-1") });
    let lost = fixture.put_port(PROJECT, attached("lost", "host-9"));
    for (port, reason, remedy) in [
        (idle, "port idle is not attached", "plug idle --namespace NAMESPACE"),
        (disabled, "port off is disabled", "port update off --state on"),
        (lost, "port lost is attached to host-9, and that node is down", "port show lost"),
    ] {
        assert_stopped(
            &fixture.diagnose(QueryEndpoint::Port(fixture.web_1), QueryEndpoint::Port(port), 80),
            reason,
            remedy,
        );
        assert_stopped(
            &fixture.diagnose(QueryEndpoint::Port(port), QueryEndpoint::Port(fixture.web_1), 80),
            reason,
            remedy,
        );
    }
    let unassigned =
        fixture.diagnose(QueryEndpoint::Port(fixture.web_1), QueryEndpoint::Address(ip("10.0.1.99")), 80);
    assert_stopped(&unassigned, "no port in network shop has the address 10.0.1.99", "port list shop");
}

#[test]
fn diagnosis_does_not_reveal_other_projects_ports() {
    let mut fixture = fixture();
    let shared = NetworkRecord { name: owned("tools"), is_shared: true, ..fixtures::network(4) };
    let tools = fixture.network(OTHER_PROJECT, "10.4.0.0/24", shared);
    let own_port = fixture.port("guest", tools, "10.4.0.5");
    let diagnose = |fixture: &Fixture| {
        fixture.diagnose(QueryEndpoint::Port(own_port), QueryEndpoint::Address(ip("10.4.0.6")), 80)
    };
    let baseline = diagnose(&fixture);
    assert_eq!(baseline.outcome, Outcome::Beyond, "{baseline:?}");
    let hidden_port = fixture.put_port(OTHER_PROJECT, fixtures::port(tools, ip("10.4.0.6"), "host-1"));
    assert_eq!(diagnose(&fixture), baseline);
    fixture.put_port(
        OTHER_PROJECT,
        PortRecord { binding: None, ..fixtures::port(tools, ip("10.4.0.6"), "host-1") },
    );
    assert_eq!(diagnose(&fixture), baseline);
    assert!(fixture.view.desired.port(hidden_port).is_none());
}

#[test]
fn egress_needs_router_and_ingress_needs_floating_ip() {
    let mut fixture = fixture();
    let internet = QueryEndpoint::Address(ip("198.51.100.7"));
    let diagnose_outbound =
        |fixture: &Fixture| fixture.diagnose(QueryEndpoint::Port(fixture.web_1), internet, 443);
    let reason = "no router connects network shop to 198.51.100.7";
    assert_stopped(
        &diagnose_outbound(&fixture),
        reason,
        "router create NAME --subnet shop --external office",
    );
    let router = fixture.add_gateway_router();
    let outbound = diagnose_outbound(&fixture);
    assert!(
        outbound.outcome == Outcome::Beyond && outbound.message.contains("from 203.0.113.9"),
        "{outbound:?}"
    );

    let diagnose_inbound = |fixture: &Fixture, to, port| fixture.diagnose(internet, to, port);
    let web = QueryEndpoint::Port(fixture.web_1);
    assert_stopped(
        &diagnose_inbound(&fixture, web, 80),
        "port web-1 has no floating IP",
        "floating-ip create --port web-1",
    );
    let address = ip("203.0.113.10");
    let target = Some(TargetRecord { port: fixture.web_1, address: ip("10.0.1.5"), router });
    let floating_ip = FloatingIpRecord {
        dns_project: None,
        dns_name: String::new(),
        network: fixture.office.0,
        holder: fixture.router_port(fixture.office, address),
        address,
        target,
        description: String::new(),
        stamp: Default::default(),
        notes: Default::default(),
    };
    fixture.put(keys::object(Kind::FloatingIp, PROJECT, Uuid::now_v7()), &floating_ip);
    for to in [web, QueryEndpoint::Address(address)] {
        assert_eq!(diagnose_inbound(&fixture, to, 80).outcome, Outcome::Reached);
        let reason = "no rule of security group web allows tcp:22 from 198.51.100.7";
        assert_stopped(
            &diagnose_inbound(&fixture, to, 22),
            reason,
            "group allow web tcp:22 --from 198.51.100.7",
        );
    }
}

#[test]
fn blocked_reply_is_reported_as_one_way() {
    let mut fixture = fixture();
    let both_networks = [(fixture.shop, "10.0.1.1"), (fixture.db, "10.0.2.1")];
    let route = RouteRecord { destination: "172.16.0.0/16".parse().unwrap(), next_hop: ip("10.0.2.5") };
    fixture.router(&both_networks, |router| router.routes = vec![route]);
    let diagnosis =
        fixture.diagnose(QueryEndpoint::Port(fixture.web_1), QueryEndpoint::Address(ip("172.16.0.9")), 80);
    assert_eq!(diagnosis.outcome, Outcome::OneWay, "{diagnosis:?}");
    assert!(diagnosis.message.ends_with("replies do not return: port db-1 may not send from 172.16.0.9"));
    assert_eq!(diagnosis.remedy().join(" "), "port update db-1 --allow-address 172.16.0.9");
}

#[test]
fn forwarded_port_is_found_by_either_number_and_by_the_node_address() {
    let mut fixture = fixture();
    let public = NetworkRecord { has_nat: true, ..fixtures::network(4) };
    let public = fixture.network(PROJECT, "10.9.0.0/24", public);
    let forward =
        |port, guest_port| ForwardRecord { protocol: 6, first_port: port, last_port: port, guest_port };
    let forwards = vec![forward(8_080, 80), forward(2_222, 22)];
    let port = fixtures::port(public, ip("10.9.0.5"), "host-1");
    let groups = [fixture.group].into();
    let mail = fixture.put_port(PROJECT, PortRecord { name: owned("mail"), groups, forwards, ..port });
    let mail = QueryEndpoint::Port(mail);
    let client = QueryEndpoint::Address(ip("198.51.100.7"));
    for (to, number) in [(mail, 8_080), (mail, 80), (QueryEndpoint::Address(ip("192.0.2.1")), 8_080)] {
        let diagnosis = fixture.diagnose(client, to, number);
        assert_eq!(diagnosis.outcome, Outcome::Reached, "{diagnosis:?}");
        assert_eq!(diagnosis.steps[0].message, "node host-1 forwards tcp:8080 to tcp:80 of port mail");
    }
    let remedy = fixture.diagnose(client, mail, 2_222).remedy();
    assert_eq!(remedy.join(" "), "group allow web tcp:22 --from 198.51.100.7");
}
