//! Who may be chosen in which state.

use std::{sync::Arc, time::Duration};

use fiberlb_balance::{Algorithm, Checker, Pool, Rules, State};

use crate::{
    numbers::Numbers,
    pools::{ALGORITHMS, checker, client, next, pool, rules, seats, seats_of},
};

fn random_pool(algorithm: Algorithm, numbers: &mut Numbers) -> (Arc<Pool<()>>, Checker<()>) {
    let weights: Vec<u16> = (0..1 + numbers.below(20)).map(|_| numbers.below(5) as u16).collect();
    let mut seats = seats(&weights);
    for seat in &mut seats {
        (seat.is_backup, seat.is_enabled) = (numbers.one_in(4), !numbers.one_in(6));
    }
    let up_percent_min = [0, 10, 50][numbers.below(3) as usize];
    let pool = Arc::new(Pool::new(Rules { up_percent_min, ..rules(algorithm) }, seats));
    let mut checker = Checker::new(Duration::ZERO, Arc::clone(&pool), 1);
    let luck = 1 + numbers.below(6);
    for id in 1..=weights.len() as u128 {
        match numbers.below(8) {
            0 => {}
            number if number <= luck => checker.checked(id, Err("refused".to_owned())),
            _ => checker.checked(id, Ok(())),
        }
    }
    checker.step(Duration::ZERO);
    (pool, checker)
}

#[test]
fn nobody_is_chosen_who_may_not_be_in_any_state() {
    for seed in 0..300 {
        let mut numbers = Numbers::new(seed);
        // Tables for the algorithms by address take time.
        let algorithm = ALGORITHMS[seed as usize % if seed < 50 { 5 } else { 3 }];
        let (pool, checker) = random_pool(algorithm, &mut numbers);
        let reports: Vec<_> = checker.reports().collect();
        let state = |id: u128| reports[id as usize - 1].state;
        let is_in_turn = |id: u128| reports[id as usize - 1].is_in_turn;
        let some_are = |wanted| reports.iter().any(|report| report.state == wanted);

        let mut turn = pool.turn(seed);
        for number in 0..30 {
            let Some(member) = pool.choose(&mut turn, client(number), &[]) else {
                assert!(!some_are(State::Up), "seed {seed}: nobody is chosen of {reports:?}");
                continue;
            };
            let chosen = state(member.id);
            assert!(is_in_turn(member.id), "seed {seed}: {} of {reports:?}", member.id);
            assert!(!matches!(chosen, State::Drained | State::Disabled), "seed {seed}: {chosen:?}");
        }
    }
}

#[test]
fn requests_go_to_all_where_hardly_anybody_is_up() {
    let pool = pool(Algorithm::RoundRobin, &[1; 20]);
    let mut checker = checker(&pool, 20);
    let mut turn = pool.turn(0);
    (3..=20).for_each(|id| checker.checked(id, Err("refused".to_owned())));
    checker.step(Duration::ZERO);
    assert_eq!(next(&pool, &mut turn, 4), [1, 2, 1, 2]);
    checker.checked(2, Err("refused".to_owned()));
    checker.step(Duration::ZERO);
    assert_eq!(next(&pool, &mut turn, 4), [1, 2, 3, 4]);
    let report = checker.reports().nth(1).unwrap();
    let expected = "down: refused (still receives traffic: the pool is failing open)";
    assert_eq!(report.to_string(), expected);
}

#[test]
fn a_backup_waits_until_no_other_is_up() {
    let mut seats = seats(&[1, 1, 1]);
    seats[0].is_backup = true;
    let pool = Arc::new(Pool::new(rules(Algorithm::RoundRobin), seats));
    let mut checker = checker(&pool, 3);
    let mut turn = pool.turn(0);
    assert_eq!(next(&pool, &mut turn, 3), [2, 3, 2]);
    assert_eq!(checker.reports().next().unwrap().to_string(), "up (on standby)");
    checker.checked(2, Err("refused".to_owned()));
    checker.step(Duration::ZERO);
    assert_eq!(next(&pool, &mut turn, 2), [3, 3]);
    checker.checked(3, Err("refused".to_owned()));
    checker.step(Duration::ZERO);
    assert_eq!(next(&pool, &mut turn, 2), [1, 1]);
}

#[test]
fn a_newcomer_waits_for_its_first_check() {
    let before = pool(Algorithm::RoundRobin, &[1; 3]);
    assert_eq!(next(&before, &mut before.turn(0), 3), [1, 2, 3], "nobody was checked yet");
    let mut checker = checker(&before, 3);
    let after = Arc::new(Pool::new(rules(Algorithm::RoundRobin), seats_of(&before, &[1, 2, 3, 4])));
    assert_eq!(next(&after, &mut after.turn(0), 4), [1, 2, 3, 1]);
    checker.follow(Duration::from_secs(1), Arc::clone(&after));
    let due = checker.step(Duration::from_secs(1));
    assert_eq!(due.iter().map(|member| member.id).collect::<Vec<_>>(), [4]);
    checker.checked(4, Ok(()));
    checker.step(Duration::from_secs(1));
    assert_eq!(next(&after, &mut after.turn(0), 4), [1, 2, 3, 4]);
}
