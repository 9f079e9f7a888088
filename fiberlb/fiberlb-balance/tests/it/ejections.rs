//! Passive ejection of members whose requests fail.

use std::time::Duration;

use fiberlb_balance::{Algorithm, Checker, Ejection, Pool, State};

use crate::pools::{checker, pool, select_ids};

const SECOND: Duration = Duration::from_secs(1);

/// Fails `requests` requests to a member and notifies the checker as the server would. Returns whether the
/// ejection threshold was reached.
fn fail(checker: &mut Checker<()>, pool: &Pool<()>, now: Duration, id: u128, requests: u32) -> bool {
    let member = pool.member(id).unwrap();
    let calls = (0..requests).filter(|_| pool.failed(member)).count();
    (0..calls).for_each(|_| checker.failing(now, id, "reset".to_owned()));
    checker.step(now);
    calls > 0
}

fn ejected(checker: &Checker<()>) -> Vec<u128> {
    checker.reports().filter(|report| report.state == State::Ejected).map(|report| report.member.id).collect()
}

#[test]
fn failing_member_is_ejected_with_backoff() {
    let pool = pool(Algorithm::RoundRobin, &[1; 4]);
    let mut checker = checker(&pool, 4);
    let failures = Ejection::default().failures;
    assert!(!fail(&mut checker, &pool, SECOND, 2, failures - 1));
    pool.answered(pool.member(2).unwrap());
    assert!(!fail(&mut checker, &pool, SECOND, 2, failures - 1), "the failures are not consecutive");
    assert!(fail(&mut checker, &pool, SECOND, 2, 1));
    assert_eq!(select_ids(&pool, &mut pool.selection_state(0), 4), [1, 3, 4, 1]);
    let report = checker.reports().nth(1).unwrap().to_string();
    assert_eq!(report, "temporarily ejected after failed requests: reset");

    checker.step(SECOND * 2);
    assert_eq!(select_ids(&pool, &mut pool.selection_state(0), 4), [1, 2, 3, 4]);
    assert!(fail(&mut checker, &pool, SECOND * 2, 2, 1), "one failure ejects a readmitted member");
    checker.step(SECOND * 3);
    assert_eq!(ejected(&checker), [2]);
    checker.step(SECOND * 4);
    assert!(ejected(&checker).is_empty());
    pool.answered(pool.member(2).unwrap());
    assert!(!fail(&mut checker, &pool, SECOND * 4, 2, failures - 1), "a success resets the failure count");
}

#[test]
fn ejections_are_limited_by_percent_max() {
    let pool = pool(Algorithm::RoundRobin, &[1; 9]);
    let mut checker = checker(&pool, 9);
    assert!((1..=9).all(|id| fail(&mut checker, &pool, SECOND, id, 100)));
    assert_eq!(ejected(&checker), [1, 2, 3, 4]);
}

#[test]
fn last_healthy_member_is_not_ejected() {
    let pool = pool(Algorithm::RoundRobin, &[1; 3]);
    let mut checker = checker(&pool, 3);
    [1, 2].into_iter().for_each(|id| checker.checked(id, Err("refused".to_owned())));
    assert!(fail(&mut checker, &pool, SECOND, 3, 100));
    assert!(ejected(&checker).is_empty());
    checker.checked(1, Ok(()));
    assert!(fail(&mut checker, &pool, SECOND, 3, 100));
    assert_eq!(ejected(&checker), [3]);
}
