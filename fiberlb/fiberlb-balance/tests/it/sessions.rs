//! Session persistence.

use std::{sync::Arc, time::Duration};

use fiberlb_balance::{Algorithm, MemberSlot, Pool};

use crate::pools::{checker, pool, reused_slots, rules, select_ids};

#[test]
fn drained_member_keeps_sessions_and_gets_no_new_clients() {
    let before = pool(Algorithm::RoundRobin, &[1; 3]);
    let _checker = checker(&before, 3);
    let mut slots = reused_slots(&before, &[1, 2, 3]);
    slots[1].weight = 0;
    let after = Pool::new(rules(Algorithm::RoundRobin), slots);
    assert_eq!(select_ids(&after, &mut after.selection_state(0), 4), [1, 3, 1, 3]);
    assert_eq!(after.sticky_member(2, &[]).map(|member| member.id), Some(2));
    assert!(after.sticky_member(2, &[2]).is_none(), "a member that was already tried is excluded");
    assert!(after.sticky_member(7, &[]).is_none(), "the member is not in the pool");
}

#[test]
fn sessions_leave_down_or_disabled_member() {
    let pool = pool(Algorithm::RoundRobin, &[1; 3]);
    let mut checker = checker(&pool, 3);
    checker.checked(2, Err("refused".to_owned()));
    checker.step(Duration::from_secs(1));
    assert!(pool.sticky_member(2, &[]).is_none() && pool.sticky_member(1, &[]).is_some());
    let slots =
        reused_slots(&pool, &[1, 2, 3]).into_iter().map(|slot| MemberSlot { is_enabled: false, ..slot });
    let disabled = Arc::new(Pool::new(rules(Algorithm::RoundRobin), slots));
    assert!(disabled.sticky_member(1, &[]).is_none());

    // With all members down, the pool fails open.
    [1, 3].into_iter().for_each(|id| checker.checked(id, Err("refused".to_owned())));
    checker.step(Duration::from_secs(2));
    assert!(pool.sticky_member(2, &[]).is_some());
}
