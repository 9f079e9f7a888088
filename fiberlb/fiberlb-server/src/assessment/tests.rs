//! Predictions and problems of one site on three nodes.

use std::num::NonZeroU32;

use photon_checks::{
    Kind, Node,
    Outcome::{self, FailingOver, Lost, Unavailable, Unknown},
};

use super::*;
use crate::{
    certificates::{Vault, examples as certificate_examples},
    desired_state::{DesiredPool, DesiredState},
    interfaces::Interfaces,
    metadata::{
        acme::AcmeRecord,
        addresses::{AddressPool, Announcement, RouterRecord},
        networks::GuestRecord,
        records::{
            CertificateRecord, ListenerProtocol, ListenerTlsRecord, MemberRecord, NodeRecord, StatusMessage,
        },
        tls::ClientTlsRecord,
    },
    plan::examples,
};

const SITE: Uuid = Uuid::from_u128(1);
const LISTENER: Uuid = Uuid::from_u128(2);
const POOL: Uuid = Uuid::from_u128(3);
const CERTIFICATE: Uuid = Uuid::from_u128(4);
const NODES: [(&str, &str); 3] = [("a", "10.0.0.1"), ("b", "10.0.0.2"), ("c", "10.0.0.3")];
const NOW_UNIX_MS: u64 = 1_800_000_000_000;
/// After the end of the example certificates.
const LATE_UNIX_MS: u64 = 5_000_000_000_000;

struct Fixture {
    state: DesiredState,
    nodes: NodeRecords,
    vault: Arc<Vault>,
    loss: NodeLoss,
}

impl Fixture {
    fn new() -> Self {
        let mut state = DesiredState::default();
        state.balancers.insert(SITE, examples::balancer());
        state.listeners.insert(LISTENER, examples::listener(SITE, 80, Some(POOL)));
        let pool = DesiredPool { record: Some(examples::pool(SITE)), ..DesiredPool::default() };
        state.pools.insert(POOL, Arc::new(pool));
        let nodes = NODES.map(|(name, address)| {
            let node_addresses = [address.parse().unwrap()].into();
            (name.to_owned(), NodeRecord { node_addresses, ..NodeRecord::default() })
        });
        let loss = NodeLoss::new(NODES.map(|(name, address)| Node::new(name, address)).into(), &[]);
        Self { state, nodes: nodes.into(), vault: Arc::new(certificate_examples::vault()), loss }
    }

    fn node(&mut self, name: &str) -> &mut NodeRecord {
        self.nodes.get_mut(name).unwrap()
    }

    fn add_member(&mut self, address: &str) -> &mut MemberRecord {
        let pool = Arc::make_mut(&mut self.state.pools[&POOL]);
        pool.members.entry(address.parse().unwrap()).or_insert_with(examples::member)
    }

    fn add_instance(&mut self, address: &str, outcome: Outcome, is_expected: bool) {
        let port = Uuid::now_v7();
        let guest =
            GuestRecord { interface: NonZeroU32::MIN, subnet: Uuid::nil(), port: Some(port), group: None };
        self.add_member(address).guest = Some(guest);
        let mut impact = Impact::new(Kind::Instances, outcome, "app", "").with_ids("", "id");
        impact.references.push(port.to_string());
        impact.is_expected = is_expected;
        self.loss.earlier.push(impact);
    }

    /// Gives the site an address that may be on `a` and `b`.
    fn add_vip(&mut self, announcement: Announcement, holders: &[&str]) {
        let address = "10.0.0.100".parse().unwrap();
        let pool = AddressPool {
            interface: "eth0".to_owned(),
            machines: vec!["a".to_owned(), "b".to_owned()],
            announcement,
            ..AddressPool::new(address, address)
        };
        self.state.address_pools.pools.insert("lan".to_owned(), pool);
        self.state.balancers[&SITE].address = Some(address);
        for holder in holders {
            self.node(holder).addresses.insert(address);
            self.node(holder).routers.insert(address, RouterRecord { is_up: true, message: String::new() });
        }
    }

    fn set_certificate(&mut self, acme: Option<AcmeRecord>) {
        self.add_member("192.0.2.1:80");
        let record = certificate_examples::record(&self.vault, CERTIFICATE, "shop.example");
        self.state.certificates.insert(CERTIFICATE, Arc::new(CertificateRecord { acme, ..record }));
        let served =
            ListenerTlsRecord { default: CERTIFICATE, by_host: Vec::new(), tls: ClientTlsRecord::default() };
        self.state.listeners[&LISTENER].certificates = Some(served);
    }

    fn mark_down(&mut self, id: Uuid, nodes: &[&str]) {
        for name in nodes {
            let node = self.node(name);
            let remarks = if id == LISTENER { &mut node.listeners } else { &mut node.members };
            remarks.push(StatusMessage { is_down: true, ids: [id].into(), ..StatusMessage::default() });
        }
    }

    fn plan(&self) -> Plan {
        Plan::initial(Arc::clone(&self.vault)).next(&self.state)
    }

    fn impacts(&self, lost: &[&str]) -> Vec<Impact> {
        let mut loss = self.loss.clone();
        loss.nodes = NodeLoss::new(loss.nodes, lost).nodes;
        Predictor::new(&self.plan(), &self.nodes, &loss, "flaredb").impacts()
    }

    /// The site's outcome, and whether that is an expected failure.
    fn without(&self, lost: &[&str]) -> Option<(Outcome, bool)> {
        let impact = self.impacts(lost).into_iter().find(|impact| impact.kind() == Kind::Sites)?;
        Some((impact.outcome(), impact.is_expected))
    }

    fn problems(&self, now_unix_ms: u64) -> Vec<ResourceProblem> {
        all_problems(&self.plan(), &self.nodes, HashMap::new(), now_unix_ms)
    }

    fn kinds(&self, now_unix_ms: u64) -> Vec<String> {
        self.problems(now_unix_ms).into_iter().map(|problem| problem.kind).collect()
    }
}

#[test]
fn vip_fails_over_without_quorum() {
    let mut cloud = Fixture::new();
    cloud.add_vip(Announcement::Arp, &["a"]);
    cloud.loss.stores_without_quorum = vec!["flaredb".to_owned(), "chainfire".to_owned()];

    assert_eq!(cloud.without(&["b", "c"]), None);
    assert_eq!(cloud.without(&["a", "c"]), Some((FailingOver, false)));
    assert_eq!(cloud.impacts(&["a"])[0].reason, "10.0.0.100 moves to b");
    assert_eq!(cloud.without(&["a", "b"]), Some((Unavailable, false)));
}

#[test]
fn vip_needs_a_working_successor() {
    let faults: [fn(&mut Fixture); 3] = [
        |cloud| cloud.loss.nodes[1].is_absent = true,
        |cloud| cloud.node("b").failed_interfaces = ["eth0".to_owned()].into(),
        |cloud| cloud.mark_down(LISTENER, &["b"]),
    ];
    for fault in faults {
        let mut cloud = Fixture::new();
        cloud.add_vip(Announcement::Arp, &["a"]);
        fault(&mut cloud);
        assert_eq!(cloud.without(&["a"]), Some((Unavailable, false)));
    }
}

#[test]
fn pool_without_a_second_node_is_a_problem_unless_chosen() {
    let mut cloud = Fixture::new();
    cloud.add_member("192.0.2.1:80");
    cloud.add_vip(Announcement::Arp, &["a"]);
    cloud.node("b").interfaces = Interfaces::example(&[("enp3s0", "10.0.0.0/24")]);
    let problem = cloud.problems(NOW_UNIX_MS).remove(0);
    assert!(problem.message.contains("node b has no interface eth0"), "{problem:?}");
    assert!(cloud.impacts(&["a"])[0].reason.contains("update lan --auto-interface"));

    cloud.state.address_pools.pools.get_mut("lan").unwrap().interface.clear();
    assert_eq!(cloud.kinds(NOW_UNIX_MS), [""; 0]);
    assert_eq!(cloud.without(&["a"]), Some((FailingOver, false)));

    cloud.state.address_pools.pools.get_mut("lan").unwrap().machines.truncate(1);
    assert_eq!(cloud.kinds(NOW_UNIX_MS), ["address-pool"]);
    cloud.state.address_pools.pools.get_mut("lan").unwrap().are_nodes_chosen = true;
    assert_eq!(cloud.kinds(NOW_UNIX_MS), [""; 0]);
}

#[test]
fn anycast_needs_an_established_session() {
    let mut cloud = Fixture::new();
    cloud.add_vip(Announcement::Bgp, &["a", "b"]);
    assert_eq!(cloud.without(&["a"]), Some((FailingOver, false)));
    cloud.node("b").routers.clear();
    assert_eq!(cloud.without(&["a"]), Some((Unavailable, false)));
}

#[test]
fn node_addresses_fail_with_their_nodes() {
    let mut cloud = Fixture::new();
    cloud.state.balancers[&SITE].address = "10.0.0.1".parse().ok();
    cloud.add_member("10.0.0.2:80");
    assert_eq!(cloud.without(&["a"]), Some((Unavailable, true)));
    assert_eq!(cloud.without(&["b"]), Some((Unavailable, true)));
    assert_eq!(cloud.without(&["c"]), None);
}

#[test]
fn managed_name_fails_over_to_other_nodes() {
    let mut cloud = Fixture::new();
    assert_eq!(cloud.without(&["a"]), None);
    cloud.state.balancers[&SITE].dns_name = "shop.example.".to_owned();
    assert_eq!(cloud.without(&["a"]), Some((FailingOver, false)));
    assert_eq!(cloud.without(&["a", "b", "c"]), Some((Unavailable, false)));
}

#[test]
fn pool_has_its_best_members_outcome() {
    let mut cloud = Fixture::new();
    cloud.add_instance("10.1.0.1:80", Lost, true);
    assert_eq!(cloud.without(&["a"]), Some((Unavailable, true)));
    cloud.add_instance("10.1.0.2:80", Unavailable, false);
    assert_eq!(cloud.without(&["a"]), Some((Unavailable, false)));
    cloud.add_instance("10.1.0.3:80", FailingOver, false);
    assert_eq!(cloud.without(&["a"]), Some((FailingOver, false)));
    cloud.loss.earlier = vec![Impact::new(Kind::Instances, Unknown, "", "")];
    assert_eq!(cloud.without(&["a"]), Some((Unknown, false)));
}

#[test]
fn successor_that_reaches_no_member_is_unexpected() {
    let mut cloud = Fixture::new();
    cloud.add_vip(Announcement::Arp, &["a"]);
    let member = cloud.add_member("192.0.2.1:80").id;
    cloud.mark_down(member, &["b"]);

    assert_eq!(cloud.without(&["a"]), Some((Unavailable, false)));
}

#[test]
fn unhealthy_member_is_no_substitute() {
    let mut cloud = Fixture::new();
    let first = cloud.add_member("10.0.0.1:80").id;
    let second = cloud.add_member("10.0.0.2:80").id;
    assert_eq!(cloud.without(&["a"]), Some((FailingOver, false)));
    cloud.mark_down(second, &["a", "b", "c"]);
    assert_eq!(cloud.without(&["a"]), Some((Unavailable, true)));
    cloud.mark_down(first, &["a", "b", "c"]);
    assert_eq!(cloud.without(&["a"]), None, "an existing outage is a problem, not an impact");
    cloud.loss.nodes[0].is_absent = true;
    assert_eq!(cloud.without(&["c"]), Some((Unavailable, true)));
}

#[test]
fn unchecked_udp_pool_keeps_a_dead_member() {
    let mut cloud = Fixture::new();
    cloud.state.listeners[&LISTENER].protocol = ListenerProtocol::Udp;
    cloud.add_member("10.0.0.1:53");
    cloud.add_member("10.0.0.2:53");
    assert_eq!(cloud.without(&["a"]), Some((Unavailable, true)));
}

#[test]
fn site_is_down_when_no_node_has_a_healthy_member() {
    let mut cloud = Fixture::new();
    let member = cloud.add_member("10.0.0.1:80").id;
    cloud.add_member("10.0.0.2:80").weight = 0;
    assert_eq!(cloud.problems(NOW_UNIX_MS), []);
    cloud.mark_down(member, &["a", "b"]);
    assert_eq!(cloud.kinds(NOW_UNIX_MS), ["site-node"]);
    cloud.mark_down(member, &["c"]);
    assert_eq!(cloud.kinds(NOW_UNIX_MS), ["site-down"]);
    assert_eq!(cloud.problems(NOW_UNIX_MS)[0].causes, ["node/10.0.0.1"]);
    assert_eq!(cloud.problems(10_000), [], "the site is new");
    cloud.state.balancers[&SITE].is_enabled = false;
    assert_eq!(cloud.problems(NOW_UNIX_MS), []);
}

#[test]
fn site_is_down_without_members_port_or_address() {
    let mut cloud = Fixture::new();
    assert_eq!(cloud.problems(60_000), []);
    assert!(cloud.problems(NOW_UNIX_MS)[0].message.ends_with("has no members"));
    cloud.mark_down(LISTENER, &["a", "b", "c"]);
    assert!(cloud.problems(NOW_UNIX_MS)[0].message.starts_with("no node serves port 80"));
    cloud.add_vip(Announcement::Arp, &[]);
    assert_eq!(cloud.problems(NOW_UNIX_MS)[0].causes, ["node/a", "node/b"]);
}

#[test]
fn only_served_certificates_are_reported() {
    let mut cloud = Fixture::new();
    cloud.set_certificate(None);
    assert_eq!(cloud.problems(NOW_UNIX_MS), []);
    assert_eq!(cloud.kinds(LATE_UNIX_MS), ["site-certificate"]);
    cloud.state.listeners[&LISTENER].is_enabled = false;
    assert_eq!(cloud.problems(LATE_UNIX_MS), []);
}

#[test]
fn missing_certificate_is_a_broken_reference() {
    let mut cloud = Fixture::new();
    cloud.set_certificate(None);
    cloud.state.certificates.clear();
    assert_eq!(cloud.kinds(NOW_UNIX_MS), ["broken-reference"]);
}

#[test]
fn notice_period_scales_with_lifetime() {
    let is_reported =
        |days: i64, hour: u64| certificates::describe_expiry(&(0..days * 86_400), hour * 3_600_000).is_some();
    assert!(!is_reported(6, 5 * 24));
    assert!(is_reported(6, 5 * 24 + 1));
    assert!(!is_reported(365, 351 * 24));
    assert!(is_reported(365, 351 * 24 + 1));
}

#[test]
fn failed_renewal_is_the_cause_of_expiry() {
    let mut cloud = Fixture::new();
    let failed = |failures| AcmeRecord {
        failures,
        failure: "rejected".to_owned(),
        due_unix_ms: u64::MAX,
        ..AcmeRecord::default()
    };
    cloud.set_certificate(Some(failed(2)));
    assert_eq!(cloud.kinds(NOW_UNIX_MS), ["certificate-renewal"]);
    cloud.set_certificate(Some(failed(1)));
    assert_eq!(cloud.problems(NOW_UNIX_MS), []);
    assert_eq!(cloud.kinds(LATE_UNIX_MS), ["certificate-renewal", "site-certificate"]);
    let problems = cloud.problems(LATE_UNIX_MS);
    assert_eq!(problems[0].references, problems[1].causes);
}

#[test]
fn commands_name_unusual_resources_by_id() {
    assert_eq!(argument("shop.example", SITE), "shop.example");
    for name in ["", "two words", "--all"] {
        assert_eq!(argument(name, SITE), SITE.to_string());
    }
}

#[test]
fn only_reachable_web_ports_are_public() {
    let count = |cloud: &Fixture, node: &str, network: &str| {
        ports::public_ports(&cloud.plan(), &cloud.nodes[node], network.parse().ok()).len()
    };
    let mut cloud = Fixture::new();
    assert_eq!(count(&cloud, "b", "10.0.0.0/24"), 1);
    cloud.add_vip(Announcement::Arp, &["a"]);
    assert_eq!(count(&cloud, "a", "10.0.0.0/24"), 1);
    assert_eq!(count(&cloud, "a", "10.0.0.0/28"), 0);
    assert_eq!(count(&cloud, "b", "10.0.0.0/24"), 0);
    cloud.state.listeners[&LISTENER].protocol = ListenerProtocol::Tcp;
    assert_eq!(count(&cloud, "a", "10.0.0.0/24"), 0);
}

#[test]
fn broken_member_is_named_and_explains_the_outage() {
    let mut cloud = Fixture::new();
    Arc::make_mut(&mut cloud.state.pools[&POOL]).broken.extend([examples::broken_member()]);

    let problems = cloud.problems(NOW_UNIX_MS);

    let [outage, reference] = &problems[..] else { panic!("{problems:?}") };
    assert!(reference.message.starts_with("member instance:web:80 of pool"), "{reference:?}");
    assert_eq!(outage.causes, reference.references);
    cloud.add_member("192.0.2.1:80");
    assert_eq!(cloud.kinds(NOW_UNIX_MS), ["broken-reference"]);
}
