//! Changes to one listener whose pool has two guests.

use std::{num::NonZeroU32, sync::Arc};

use super::*;
use crate::{
    desired_state::DesiredPool,
    metadata::{
        networks::{GroupRecord, GuestRecord},
        records::{NodeRecord, StatusMessage},
        sites::SiteRecord,
    },
    plan::examples,
};

const BALANCER: Uuid = Uuid::from_u128(1);
const LISTENER: Uuid = Uuid::from_u128(2);
const POOL: Uuid = Uuid::from_u128(3);
/// Each member has the ID of its port.
const PORTS: [Uuid; 2] = [Uuid::from_u128(4), Uuid::from_u128(5)];
const NOTHING: [&str; 0] = [];

struct Fixture {
    state: DesiredState,
    nodes: NodeRecords,
    inquiry: Inquiry,
}

fn address(index: usize) -> SocketAddr {
    format!("10.0.0.{}:80", index + 5).parse().unwrap()
}

fn pool(state: &mut DesiredState) -> &mut DesiredPool {
    Arc::make_mut(&mut state.pools[&POOL])
}

impl Fixture {
    fn new() -> Self {
        let mut state = DesiredState::default();
        state.projects.insert(BALANCER, "shop".to_owned());
        state
            .balancers
            .insert(BALANCER, BalancerRecord { site: Some(SiteRecord::default()), ..examples::balancer() });
        state.listeners.insert(LISTENER, examples::listener(BALANCER, 80, Some(POOL)));
        state.listeners[&LISTENER].handling.host_names = vec!["www.shop.example".to_owned()];
        let record = PoolRecord { name: "web".to_owned(), ..examples::pool(BALANCER) };
        state.pools.insert(POOL, Arc::new(DesiredPool { record: Some(record), ..DesiredPool::default() }));
        for (index, id) in PORTS.into_iter().enumerate() {
            let guest =
                GuestRecord { interface: NonZeroU32::MIN, subnet: Uuid::nil(), port: Some(id), group: None };
            pool(&mut state)
                .members
                .insert(address(index), MemberRecord { id, guest: Some(guest), ..examples::member() });
        }
        Self { state, nodes: [("a".to_owned(), NodeRecord::default())].into(), inquiry: Inquiry::default() }
    }

    fn mark_down(&mut self, members: &[Uuid]) {
        let remark = StatusMessage {
            is_down: true,
            ids: members.iter().copied().collect(),
            ..StatusMessage::default()
        };
        self.nodes.get_mut("a").unwrap().members.push(remark);
    }

    fn reasons(&self, change: impl FnOnce(&mut DesiredState)) -> Vec<String> {
        let mut after = self.state.clone();
        change(&mut after);
        let comparison = Comparison::new(&self.state, &after, &self.nodes, &self.inquiry);
        assert!(
            comparison.interruptions(&|project| project != "shop").is_empty(),
            "another project sees them"
        );
        comparison.interruptions(&|_| true).into_iter().map(|(_, found)| found.reason).collect()
    }
}

#[test]
fn only_the_last_working_member_names_the_site() {
    let expected = ["pool web loses its last member: it stops"];
    let mut fixture = Fixture::new();
    fixture.inquiry.outages.push(Outage::new(PORTS[0], "it stops"));
    assert_eq!(fixture.reasons(|_| ()), NOTHING);

    fixture.inquiry.outages.push(Outage::existing(PORTS[1]));
    assert_eq!(fixture.reasons(|_| ()), expected);

    fixture.inquiry.outages.pop();
    fixture.mark_down(&PORTS[1..]);
    assert_eq!(fixture.reasons(|_| ()), expected);
}

#[test]
fn pool_that_fails_open_still_depends_on_its_members() {
    let mut fixture = Fixture::new();
    fixture.mark_down(&PORTS);

    assert_eq!(fixture.reasons(|state| drop(pool(state).members.remove(&address(0)))), NOTHING);
    assert_eq!(fixture.reasons(|state| pool(state).members.clear()), ["pool web has no working member"]);
}

#[test]
fn site_that_is_down_is_not_interrupted() {
    let mut fixture = Fixture::new();
    fixture.inquiry.outages = PORTS.map(Outage::existing).into();

    assert_eq!(fixture.reasons(|state| pool(state).members.clear()), NOTHING);
}

#[test]
fn empty_group_counts_only_if_instances_are_planned() {
    let replace = |state: &mut DesiredState| {
        pool(state).members.clear();
        pool(state).record.as_mut().unwrap().groups.push(GroupRecord {
            id: Uuid::nil(),
            name: String::new(),
            port: 80,
        });
    };

    let mut fixture = Fixture::new();
    assert_eq!(fixture.reasons(replace), ["pool web has no working member"]);

    fixture.inquiry.expects_instances = true;
    assert_eq!(fixture.reasons(replace), NOTHING);
}

#[test]
fn updates_list_what_they_take_away() {
    let fixture = Fixture::new();
    let with_hosts = |host: &str| {
        fixture.reasons(|state| state.listeners[&LISTENER].handling.host_names = vec![host.to_owned()])
    };

    assert_eq!(fixture.reasons(|state| state.listeners[&LISTENER].description.push('x')), NOTHING);
    assert_eq!(fixture.reasons(|state| state.listeners[&LISTENER].port = 81), ["stops listening on port 80"]);
    assert_eq!(fixture.reasons(|state| state.balancers[&BALANCER].is_enabled = false), ["is switched off"]);
    assert_eq!(fixture.reasons(|state| state.listeners[&LISTENER].pool = None), ["loses its default pool"]);
    assert_eq!(with_hosts("*.shop.example"), NOTHING);
    assert_eq!(with_hosts("shop.example"), ["no longer serves www.shop.example"]);
    assert_eq!(fixture.reasons(|state| drop(state.balancers.remove(&BALANCER))), NOTHING);
}

#[test]
fn deleted_zone_names_its_sites() {
    let mut fixture = Fixture::new();
    fixture.inquiry.outages.push(Outage::new("zone/op.example", "it goes"));
    assert_eq!(fixture.reasons(|_| ()), NOTHING);

    fixture.inquiry.outages.push(Outage::new("zone/shop.example", "it goes"));
    assert_eq!(fixture.reasons(|_| ()), ["www.shop.example no longer resolves: it goes"]);
}

#[test]
fn dependencies_are_those_of_visible_projects() {
    let mut fixture = Fixture::new();
    assert_eq!(dependencies(&fixture.state, &|_| false), []);

    let all = dependencies(&fixture.state, &|_| true);
    fixture.inquiry.outages = all.iter().map(|dependency| Outage::new(&dependency.key, "refused")).collect();

    assert_eq!(fixture.reasons(|_| ()), ["pool web loses its last member: refused"]);
}
