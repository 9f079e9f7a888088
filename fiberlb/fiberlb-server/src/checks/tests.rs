//! What becomes of findings.

use std::net::{Ipv4Addr, SocketAddr};

use fiberlb_balance::State;
use tokio::task::LocalSet;

use super::*;
use crate::{
    desired_state::{DesiredPool, DesiredState},
    metadata::records::{CheckRecord, MemberRecord, MonitorRecord, PoolRecord},
    plan::examples,
};

/// Checks of a member fail. Each of them has a reason, and is of the port where the member is checked now, or of the one before that. Returns the
/// member's state after each, and whether the workers are to look at their members.
async fn fail(findings: &[(&str, bool)]) -> Vec<(State, bool)> {
    let (balancer, id, member) = (Uuid::now_v7(), Uuid::now_v7(), examples::member());
    let monitor = MonitorRecord {
        interval_ms: 5_000,
        timeout_ms: 1_000,
        rise: 1,
        fall: 1,
        check: CheckRecord::Tcp,
        about: Default::default(),
    };
    let record = PoolRecord { monitor: Some(monitor), ..examples::pool(balancer) };
    let next = |plan: &Plan, monitor_port: u16| {
        let member = MemberRecord { monitor_port: Some(monitor_port), ..member.clone() };
        let members = BTreeMap::from([(SocketAddr::from((Ipv4Addr::LOCALHOST, 80)), member)]);
        let mut wanted = DesiredState::default();
        wanted.balancers.insert(balancer, examples::balancer());
        wanted.pools.insert(id, Arc::new(DesiredPool { record: Some(record.clone()), members }));
        plan.next(&wanted)
    };
    let before = next(&Plan::default(), 81);
    let after = next(&before, 82);

    // Nothing waits in here, so the checks that it begins never connect.
    let checked = async {
        let (tell, mut downs) = watch::channel(());
        let mut checks = Checks::new(Reports::default(), HealthMetrics::default(), tell);
        checks.follow(&before);
        checks.follow(&after);
        let find = |(reason, is_of_now): &(&str, bool)| {
            let pool = Arc::clone(if *is_of_now { &after.pools[&id] } else { &before.pools[&id] });
            let member = Arc::clone(pool.members.member(member.id.as_u128()).unwrap());
            let seen = Some(Err((*reason).to_owned()));
            checks.found(Finding { pool, member, seen, took: Duration::ZERO });
            checks.step(id);
            let is_told = downs.has_changed().unwrap();
            downs.mark_unchanged();
            (checks.pools[&id].checker.reports().next().unwrap().state, is_told)
        };
        findings.iter().map(find).collect()
    };
    LocalSet::new().run_until(checked).await
}

#[tokio::test]
async fn finding_of_a_member_that_is_checked_elsewhere_by_now_says_nothing() {
    let found = fail(&[("connection refused", false), ("connection refused", true)]).await;
    assert_eq!(found, [(State::Unchecked, false), (State::Down, true)]);
}

#[tokio::test]
async fn workers_look_at_their_members_only_when_others_are_down() {
    let found = fail(&[("connection refused", true), ("connection reset", true)]).await;
    assert_eq!(found, [(State::Down, true), (State::Down, false)]);
}
