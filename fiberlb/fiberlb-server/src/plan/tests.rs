//! Tests of how records become a plan, and of which objects the next plan reuses.

use std::net::Ipv6Addr;

use metadata_store::encode;
use photon_records::DesiredState as _;

use super::*;
use crate::metadata::{
    handling::{ActionRecord, Comparison, PartRecord, PolicyRecord, RuleRecord},
    keys::{self, Kind},
    records::{ListenerProtocol, MemberRecord, Stamp},
};

/// A load balancer with listeners on ports 80 and 81, each with its own pool of one member.
struct Fixture {
    desired: DesiredState,
    balancer: Uuid,
    listeners: [Uuid; 2],
    pools: [Uuid; 2],
    members: [MemberRecord; 2],
}

impl Fixture {
    fn new() -> Self {
        let balancer = Uuid::now_v7();
        let ids = || [Uuid::now_v7(), Uuid::now_v7()];
        let members = [examples::member(), examples::member()];
        let mut fixture =
            Self { desired: DesiredState::default(), balancer, listeners: ids(), pools: ids(), members };
        fixture.desired.balancers.insert(balancer, examples::balancer());
        for (index, port) in [80, 81].into_iter().enumerate() {
            let pool = fixture.pools[index];
            let listener = examples::listener(balancer, port, Some(pool));
            fixture.desired.listeners.insert(fixture.listeners[index], listener);
            let record = encode(&examples::pool(balancer)).unwrap();
            fixture.desired.put(&keys::object(Kind::Pool, "shop", pool), &record);
            let member = fixture.members[index].clone();
            fixture.put_member(pool, &member);
        }
        fixture
    }

    fn put_member(&mut self, pool: Uuid, member: &MemberRecord) {
        let key = keys::member("shop", pool, address());
        self.desired.put(&key, &encode(member).unwrap());
    }
}

fn address() -> SocketAddr {
    "10.0.0.5:8080".parse().unwrap()
}

fn listener_on(plan: &Plan, port: u16) -> Option<&Arc<Listener>> {
    plan.listeners.get(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)))
}

#[test]
fn member_change_replaces_only_its_pool_and_listener() {
    let mut fixture = Fixture::new();
    let before = Plan::default().next(&fixture.desired);
    let member = MemberRecord { weight: 7, ..fixture.members[0].clone() };
    fixture.put_member(fixture.pools[0], &member);
    let after = before.next(&fixture.desired);
    let is_same = |port| Arc::ptr_eq(listener_on(&before, port).unwrap(), listener_on(&after, port).unwrap());
    assert_eq!([80, 81].map(is_same), [false, true]);
    assert_eq!(fixture.pools.map(|pool| before.pools[&pool] == after.pools[&pool]), [false, true]);
    let member = |plan: &Plan| {
        let pool = &plan.pools[&fixture.pools[0]];
        Arc::clone(pool.members.member(fixture.members[0].id.as_u128()).unwrap())
    };
    assert!(Arc::ptr_eq(&member(&before), &member(&after)), "the member keeps its health and load");
}

#[test]
fn new_monitor_port_resets_member() {
    let mut fixture = Fixture::new();
    let before = Plan::default().next(&fixture.desired);
    let member = MemberRecord { monitor_port: Some(9), ..fixture.members[0].clone() };
    fixture.put_member(fixture.pools[0], &member);
    let after = before.next(&fixture.desired);
    let [before, after] = [before, after].map(|plan| {
        let pool = &plan.pools[&fixture.pools[0]];
        Arc::clone(pool.members.member(member.id.as_u128()).unwrap())
    });
    assert!(!Arc::ptr_eq(&before, &after));
    assert_eq!(
        (after.target.address, after.target.check_address),
        (address(), "10.0.0.5:9".parse().unwrap())
    );
}

#[test]
fn reloading_same_records_reuses_listeners() {
    let fixture = Fixture::new();
    let before = Plan::default().next(&fixture.desired);
    let mut reloaded = fixture.desired.clone();
    reloaded.pools.iter_mut().for_each(|(_, pool)| *pool = Arc::new(DesiredPool::clone(pool)));
    let after = before.next(&reloaded);
    for port in [80, 81] {
        assert!(Arc::ptr_eq(listener_on(&before, port).unwrap(), listener_on(&after, port).unwrap()));
    }
}

#[test]
fn disabled_listener_and_balancer_are_not_served() {
    let mut fixture = Fixture::new();
    let listener = fixture.listeners[0];
    fixture.desired.listeners.get_mut(&listener).unwrap().is_enabled = false;
    let plan = Plan::default().next(&fixture.desired);
    assert!(listener_on(&plan, 80).is_none() && listener_on(&plan, 81).is_some());
    assert_eq!(plan.pools.len(), 2, "members are checked before they are needed");
    fixture.desired.balancers.get_mut(&fixture.balancer).unwrap().is_enabled = false;
    let plan = plan.next(&fixture.desired);
    assert!(plan.listeners.is_empty() && plan.pools.is_empty());
}

#[test]
fn pool_change_updates_policy_without_recompiling() {
    let mut fixture = Fixture::new();
    let rule = RuleRecord {
        id: Uuid::nil(),
        is_enabled: true,
        part: PartRecord::Path,
        comparison: Comparison::Regex,
        value: "^/api/".to_owned(),
        is_inverted: false,
        notes: Default::default(),
        times_unix_ms: None,
    };
    let policy = PolicyRecord {
        id: Uuid::nil(),
        name: String::new(),
        description: String::new(),
        is_enabled: true,
        action: ActionRecord::RedirectToPool { pool: fixture.pools[1] },
        rules: vec![rule],
        stamp: Stamp::default(),
        notes: Default::default(),
    };
    fixture.desired.listeners.get_mut(&fixture.listeners[0]).unwrap().handling.policies.push(policy);
    let before = Plan::default().next(&fixture.desired);
    let member = MemberRecord { weight: 7, ..fixture.members[1].clone() };
    fixture.put_member(fixture.pools[1], &member);
    let after = before.next(&fixture.desired);
    let handling = |plan: &Plan| listener_on(plan, 80).unwrap().handling.clone();
    assert!(handling(&before).pools[0] == before.pools[&fixture.pools[1]]);
    assert!(
        handling(&after).pools[0] == after.pools[&fixture.pools[1]] && handling(&after) != handling(&before)
    );
    assert_eq!(handling(&after).policies, handling(&before).policies);
}

#[test]
fn listener_with_unknown_pool_has_no_pool() {
    let mut fixture = Fixture::new();
    fixture.desired.pools.remove(&fixture.pools[0]);
    let plan = Plan::default().next(&fixture.desired);
    assert!(listener_on(&plan, 80).unwrap().pool.is_none() && listener_on(&plan, 81).unwrap().pool.is_some());
}

#[test]
fn tcp_and_udp_listeners_share_port_number() {
    let mut fixture = Fixture::new();
    let first = fixture.listeners[0];
    let second = fixture.listeners[1];
    let listener = fixture.desired.listeners.get_mut(&second).unwrap();
    listener.port = 80;
    listener.protocol = ListenerProtocol::Udp;
    let plan = Plan::default().next(&fixture.desired);
    let address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 80));
    assert_eq!((plan.listeners[&address].id, plan.udp_listeners[&address].id), (first, second));
    let same = plan.next(&fixture.desired);
    assert!(Arc::ptr_eq(&plan.udp_listeners[&address], &same.udp_listeners[&address]));
}

#[test]
fn unreadable_records_keep_previous_config_and_are_reported() {
    let mut fixture = Fixture::new();
    let before = Plan::default().next(&fixture.desired);
    let newer_record = |kind: &str, id: Uuid| {
        format!(r#"{{"kind":"{kind}","schema":99,"record":{{"id":"{id}"}}}}"#).into_bytes()
    };
    let pool = fixture.pools[0];
    let member = fixture.members[1].id;
    let listener = Uuid::now_v7();
    fixture.desired.put(&keys::object(Kind::Pool, "shop", pool), &newer_record("Pool", pool));
    fixture.desired.put(&keys::member("shop", fixture.pools[1], address()), &newer_record("Member", member));
    fixture.desired.put(&keys::object(Kind::Listener, "shop", listener), &newer_record("Listener", listener));
    let after = before.next(&fixture.desired);
    assert!(Arc::ptr_eq(listener_on(&before, 80).unwrap(), listener_on(&after, 80).unwrap()));
    let gets_traffic = |id: Uuid| after.outdated.get(&id).map(|(gets_traffic, _)| *gets_traffic);
    let [first, second] = fixture.listeners.map(gets_traffic);
    assert_eq!([first, second, gets_traffic(listener)], [Some(true), None, Some(false)]);
    assert_eq!(after.unserved().map(|(id, _)| id).collect::<Vec<_>>(), [listener]);
    let reported_members = |plan: &Plan| {
        plan.pools[&fixture.pools[1]].outdated().map(|report| report.member.id).collect::<Vec<_>>()
    };
    assert_eq!([reported_members(&before), reported_members(&after)], [vec![], vec![member.as_u128()]]);
}
