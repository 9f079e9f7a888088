//! Tests of how check results change member state.

use std::net::{Ipv4Addr, SocketAddr};

use fiberlb_balance::State;
use tokio::task::LocalSet;

use super::*;
use crate::{
    desired_state::{DesiredPool, DesiredState},
    metadata::records::{CheckRecord, MemberRecord, MonitorRecord, PoolRecord},
    plan::examples,
};

/// Records failed checks for one member. Each has a reason, and a flag that is true if it probed the current
/// monitor port rather than the previous one. Returns, after each, the member's state and whether the workers
/// were notified.
async fn record_failures(failures: &[(&str, bool)]) -> Vec<(State, bool)> {
    let balancer = Uuid::now_v7();
    let id = Uuid::now_v7();
    let member = examples::member();
    let monitor = MonitorRecord {
        interval_ms: 5_000,
        timeout_ms: 1_000,
        rise: 1,
        fall: 1,
        check: CheckRecord::Tcp,
        common: Default::default(),
    };
    let record = PoolRecord { monitor: Some(monitor), ..examples::pool(balancer) };
    let next_plan = |plan: &Plan, monitor_port: u16| {
        let member = MemberRecord { monitor_port: Some(monitor_port), ..member.clone() };
        let members = BTreeMap::from([(SocketAddr::from((Ipv4Addr::LOCALHOST, 80)), member)]);
        let mut desired = DesiredState::default();
        desired.balancers.insert(balancer, examples::balancer());
        desired.pools.insert(
            id,
            Arc::new(DesiredPool { record: Some(record.clone()), members, ..DesiredPool::default() }),
        );
        plan.next(&desired)
    };
    let old_plan = next_plan(&Plan::default(), 81);
    let new_plan = next_plan(&old_plan, 82);

    // This block never yields, so the checks that it starts never connect.
    let scenario = async {
        let (sender, mut down_changes) = watch::channel(());
        let mut checks = Checks::new(Reports::default(), HealthMetrics::default(), sender);
        checks.apply_plan(&old_plan);
        checks.apply_plan(&new_plan);
        let record_failure = |(reason, is_current): &(&str, bool)| {
            let pool = Arc::clone(if *is_current { &new_plan.pools[&id] } else { &old_plan.pools[&id] });
            let member = Arc::clone(pool.members.member(member.id.as_u128()).unwrap());
            let outcome = Some(Err((*reason).to_owned()));
            checks.record_result(CheckResult { pool, member, outcome, duration: Duration::ZERO });
            checks.step(id);
            let is_notified = down_changes.has_changed().unwrap();
            down_changes.mark_unchanged();
            (checks.pools[&id].checker.reports().next().unwrap().state, is_notified)
        };
        failures.iter().map(record_failure).collect()
    };
    LocalSet::new().run_until(scenario).await
}

#[tokio::test]
async fn result_for_outdated_monitor_port_is_ignored() {
    let states = record_failures(&[("connection refused", false), ("connection refused", true)]).await;
    assert_eq!(states, [(State::Unchecked, false), (State::Down, true)]);
}

#[tokio::test]
async fn workers_are_notified_only_when_down_set_changes() {
    let states = record_failures(&[("connection refused", true), ("connection reset", true)]).await;
    assert_eq!(states, [(State::Down, true), (State::Down, false)]);
}
