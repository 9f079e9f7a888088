//! Members whose requests fail, as workers and the checker deal with them.

use std::time::Duration;

use fiberlb_balance::{Algorithm, Checker, Ejection, Pool, State};

use crate::pools::{checker, next, pool};

const SECOND: Duration = Duration::from_secs(1);

/// So many requests to a member fail; the checker hears of it as a server would tell it. Says whether it had to.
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
fn a_member_is_left_out_while_its_requests_fail_and_for_longer_each_time() {
    let pool = pool(Algorithm::RoundRobin, &[1; 4]);
    let mut checker = checker(&pool, 4);
    let failures = Ejection::default().failures;
    assert!(!fail(&mut checker, &pool, SECOND, 2, failures - 1));
    pool.answered(pool.member(2).unwrap());
    assert!(!fail(&mut checker, &pool, SECOND, 2, failures - 1), "not in a row");
    assert!(fail(&mut checker, &pool, SECOND, 2, 1));
    assert_eq!(next(&pool, &mut pool.turn(0), 4), [1, 3, 4, 1]);
    let report = checker.reports().nth(1).unwrap().to_string();
    assert_eq!(report, "temporarily ejected after failed requests: reset");

    checker.step(SECOND * 2);
    assert_eq!(next(&pool, &mut pool.turn(0), 4), [1, 2, 3, 4]);
    assert!(fail(&mut checker, &pool, SECOND * 2, 2, 1), "it is on trial");
    checker.step(SECOND * 3);
    assert_eq!(ejected(&checker), [2]);
    checker.step(SECOND * 4);
    assert!(ejected(&checker).is_empty());
    pool.answered(pool.member(2).unwrap());
    assert!(!fail(&mut checker, &pool, SECOND * 4, 2, failures - 1), "it has proved itself");
}

#[test]
fn most_members_stay_however_many_requests_fail() {
    let pool = pool(Algorithm::RoundRobin, &[1; 9]);
    let mut checker = checker(&pool, 9);
    assert!((1..=9).all(|id| fail(&mut checker, &pool, SECOND, id, 100)));
    assert_eq!(ejected(&checker), [1, 2, 3, 4]);
}

#[test]
fn the_last_member_that_is_up_stays() {
    let pool = pool(Algorithm::RoundRobin, &[1; 3]);
    let mut checker = checker(&pool, 3);
    [1, 2].into_iter().for_each(|id| checker.checked(id, Err("refused".to_owned())));
    assert!(fail(&mut checker, &pool, SECOND, 3, 100));
    assert!(ejected(&checker).is_empty());
    checker.checked(1, Ok(()));
    assert!(fail(&mut checker, &pool, SECOND, 3, 100));
    assert_eq!(ejected(&checker), [3]);
}
