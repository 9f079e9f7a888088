//! What follows from which records, and what stays the same object.

use metadata_store::encode;
use photon_records::DesiredState as _;

use super::*;
use crate::metadata::{
    handling::{ActionRecord, Comparison, PartRecord, PolicyRecord, RuleRecord},
    keys::{self, Kind},
    records::{MemberRecord, Stamp},
};

/// A load balancer with listeners at ports 80 and 81, and a pool for each with a member of its own.
struct Site {
    wanted: DesiredState,
    balancer: Uuid,
    listeners: [Uuid; 2],
    pools: [Uuid; 2],
    members: [MemberRecord; 2],
}

impl Site {
    fn new() -> Self {
        let balancer = Uuid::now_v7();
        let ids = || [Uuid::now_v7(), Uuid::now_v7()];
        let members = [examples::member(), examples::member()];
        let mut site =
            Self { wanted: DesiredState::default(), balancer, listeners: ids(), pools: ids(), members };
        site.wanted.balancers.insert(balancer, examples::balancer());
        for (index, port) in [80, 81].into_iter().enumerate() {
            let pool = site.pools[index];
            let listener = examples::listener(balancer, port, Some(pool));
            site.wanted.listeners.insert(site.listeners[index], listener);
            let record = encode(&examples::pool(balancer)).unwrap();
            site.wanted.put(&keys::object(Kind::Pool, "shop", pool), &record);
            let member = site.members[index].clone();
            site.put_member(pool, &member);
        }
        site
    }

    fn put_member(&mut self, pool: Uuid, member: &MemberRecord) {
        let key = keys::member("shop", pool, address());
        self.wanted.put(&key, &encode(member).unwrap());
    }
}

fn address() -> SocketAddr {
    "10.0.0.5:8080".parse().unwrap()
}

fn at(plan: &Plan, port: u16) -> Option<&Arc<Listener>> {
    plan.listeners.get(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)))
}

#[test]
fn change_of_a_member_replaces_its_pool_and_listener_and_nothing_else() {
    let mut site = Site::new();
    let before = Plan::default().next(&site.wanted);
    let member = MemberRecord { weight: 7, ..site.members[0].clone() };
    site.put_member(site.pools[0], &member);
    let after = before.next(&site.wanted);
    let is_same = |port| Arc::ptr_eq(at(&before, port).unwrap(), at(&after, port).unwrap());
    assert_eq!([80, 81].map(is_same), [false, true]);
    assert_eq!(site.pools.map(|pool| before.pools[&pool] == after.pools[&pool]), [false, true]);
    let member = |plan: &Plan| {
        let pool = &plan.pools[&site.pools[0]];
        Arc::clone(pool.members.member(site.members[0].id.as_u128()).unwrap())
    };
    assert!(Arc::ptr_eq(&member(&before), &member(&after)), "its health and load go on");
}

#[test]
fn member_that_is_checked_elsewhere_begins_anew() {
    let mut site = Site::new();
    let before = Plan::default().next(&site.wanted);
    let member = MemberRecord { monitor_port: Some(9), ..site.members[0].clone() };
    site.put_member(site.pools[0], &member);
    let after = before.next(&site.wanted);
    let [before, after] = [before, after].map(|plan| {
        let pool = &plan.pools[&site.pools[0]];
        Arc::clone(pool.members.member(member.id.as_u128()).unwrap())
    });
    assert!(!Arc::ptr_eq(&before, &after));
    assert_eq!((after.target.address, after.target.checked_at), (address(), "10.0.0.5:9".parse().unwrap()));
}

#[test]
fn records_that_are_read_anew_change_nothing() {
    let site = Site::new();
    let before = Plan::default().next(&site.wanted);
    let mut read = site.wanted.clone();
    read.pools.values_mut().for_each(|pool| *pool = Arc::new(DesiredPool::clone(pool)));
    let after = before.next(&read);
    for port in [80, 81] {
        assert!(Arc::ptr_eq(at(&before, port).unwrap(), at(&after, port).unwrap()));
    }
}

#[test]
fn what_is_disabled_is_not_served() {
    let mut site = Site::new();
    let listener = site.listeners[0];
    site.wanted.listeners.get_mut(&listener).unwrap().is_enabled = false;
    let plan = Plan::default().next(&site.wanted);
    assert!(at(&plan, 80).is_none() && at(&plan, 81).is_some());
    assert_eq!(plan.pools.len(), 2, "members are checked before they are needed");
    site.wanted.balancers.get_mut(&site.balancer).unwrap().is_enabled = false;
    let plan = plan.next(&site.wanted);
    assert!(plan.listeners.is_empty() && plan.pools.is_empty());
}

#[test]
fn policy_follows_its_pool_and_is_not_compiled_for_that() {
    let mut site = Site::new();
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
        action: ActionRecord::RedirectToPool { pool: site.pools[1] },
        rules: vec![rule],
        stamp: Stamp::default(),
        notes: Default::default(),
    };
    site.wanted.listeners.get_mut(&site.listeners[0]).unwrap().handling.policies.push(policy);
    let before = Plan::default().next(&site.wanted);
    let member = MemberRecord { weight: 7, ..site.members[1].clone() };
    site.put_member(site.pools[1], &member);
    let after = before.next(&site.wanted);
    let handling = |plan: &Plan| at(plan, 80).unwrap().handling.clone();
    assert!(handling(&before).pools[0] == before.pools[&site.pools[1]]);
    assert!(
        handling(&after).pools[0] == after.pools[&site.pools[1]] && handling(&after) != handling(&before)
    );
    assert_eq!(handling(&after).policies, handling(&before).policies);
}

#[test]
fn pool_that_is_not_known_yet_leaves_its_listener_without_one() {
    let mut site = Site::new();
    site.wanted.pools.remove(&site.pools[0]);
    let plan = Plan::default().next(&site.wanted);
    assert!(at(&plan, 80).unwrap().pool.is_none() && at(&plan, 81).unwrap().pool.is_some());
}

#[test]
fn port_of_tcp_and_the_same_one_of_udp_have_nothing_to_do_with_each_other() {
    let mut site = Site::new();
    let (first, second) = (site.listeners[0], site.listeners[1]);
    let listener = site.wanted.listeners.get_mut(&second).unwrap();
    (listener.port, listener.protocol) = (80, ListenerProtocol::Udp);
    let plan = Plan::default().next(&site.wanted);
    let address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 80));
    assert_eq!((plan.listeners[&address].id, plan.datagrams[&address].id), (first, second));
    let same = plan.next(&site.wanted);
    assert!(Arc::ptr_eq(&plan.datagrams[&address], &same.datagrams[&address]));
}

#[test]
fn what_only_newer_programs_can_read_stays_and_is_told_of() {
    let mut site = Site::new();
    let before = Plan::default().next(&site.wanted);
    let newer = |kind: &str, id: Uuid| {
        format!(r#"{{"kind":"{kind}","schema":99,"record":{{"id":"{id}"}}}}"#).into_bytes()
    };
    let (pool, member, listener) = (site.pools[0], site.members[1].id, Uuid::now_v7());
    site.wanted.put(&keys::object(Kind::Pool, "shop", pool), &newer("Pool", pool));
    site.wanted.put(&keys::member("shop", site.pools[1], address()), &newer("Member", member));
    site.wanted.put(&keys::object(Kind::Listener, "shop", listener), &newer("Listener", listener));
    let after = before.next(&site.wanted);
    assert!(Arc::ptr_eq(at(&before, 80).unwrap(), at(&after, 80).unwrap()));
    let gets_traffic = |id: Uuid| after.outdated.get(&id).map(|(gets_traffic, _)| *gets_traffic);
    let [first, second] = site.listeners.map(gets_traffic);
    assert_eq!([first, second, gets_traffic(listener)], [Some(true), None, Some(false)]);
    assert_eq!(after.unserved().map(|(id, _)| id).collect::<Vec<_>>(), [listener]);
    let told = |plan: &Plan| {
        plan.pools[&site.pools[1]].outdated().map(|report| report.member.id).collect::<Vec<_>>()
    };
    assert_eq!([told(&before), told(&after)], [vec![], vec![member.as_u128()]]);
}
