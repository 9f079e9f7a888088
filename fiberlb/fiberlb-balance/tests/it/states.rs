//! Which members are eligible in each state.

use std::{sync::Arc, time::Duration};

use fiberlb_balance::{Algorithm, Checker, Pool, Rules, State};

use crate::{
    pools::{ALGORITHMS, checker, client, pool, reused_slots, rules, select_ids, weighted_slots},
    random::XorShift,
};

fn random_pool(algorithm: Algorithm, rng: &mut XorShift) -> (Arc<Pool<()>>, Checker<()>) {
    let weights: Vec<u16> = (0..1 + rng.below(20)).map(|_| rng.below(5) as u16).collect();
    let mut slots = weighted_slots(&weights);
    for slot in &mut slots {
        slot.is_backup = rng.one_in(4);
        slot.is_enabled = !rng.one_in(6);
    }
    let up_percent_min = [0, 10, 50][rng.below(3) as usize];
    let pool = Arc::new(Pool::new(Rules { up_percent_min, ..rules(algorithm) }, slots));
    let mut checker = Checker::new(Duration::ZERO, Arc::clone(&pool), 1);
    let failure_odds = 1 + rng.below(6);
    for id in 1..=weights.len() as u128 {
        match rng.below(8) {
            0 => {}
            number if number <= failure_odds => checker.checked(id, Err("refused".to_owned())),
            _ => checker.checked(id, Ok(())),
        }
    }
    checker.step(Duration::ZERO);
    (pool, checker)
}

#[test]
fn only_eligible_members_are_selected() {
    for seed in 0..300 {
        let mut rng = XorShift::new(seed);
        // Building Maglev tables is slow, so only the first seeds use the hashing algorithms.
        let algorithm = ALGORITHMS[seed as usize % if seed < 50 { 5 } else { 3 }];
        let (pool, checker) = random_pool(algorithm, &mut rng);
        let reports: Vec<_> = checker.reports().collect();
        let state = |id: u128| reports[id as usize - 1].state;
        let receives_traffic = |id: u128| reports[id as usize - 1].is_in_turn;
        let any_in_state = |expected| reports.iter().any(|report| report.state == expected);

        let mut selection = pool.selection_state(seed);
        for number in 0..30 {
            let Some(member) = pool.choose(&mut selection, client(number), &[]) else {
                assert!(!any_in_state(State::Up), "seed {seed}: no member selected from {reports:?}");
                continue;
            };
            let selected_state = state(member.id);
            assert!(receives_traffic(member.id), "seed {seed}: {} of {reports:?}", member.id);
            assert!(
                !matches!(selected_state, State::Drained | State::Disabled),
                "seed {seed}: {selected_state:?}"
            );
        }
    }
}

#[test]
fn pool_fails_open_below_up_percent_min() {
    let pool = pool(Algorithm::RoundRobin, &[1; 20]);
    let mut checker = checker(&pool, 20);
    let mut selection = pool.selection_state(0);
    (3..=20).for_each(|id| checker.checked(id, Err("refused".to_owned())));
    checker.step(Duration::ZERO);
    assert_eq!(select_ids(&pool, &mut selection, 4), [1, 2, 1, 2]);
    checker.checked(2, Err("refused".to_owned()));
    checker.step(Duration::ZERO);
    assert_eq!(select_ids(&pool, &mut selection, 4), [1, 2, 3, 4]);
    let report = checker.reports().nth(1).unwrap();
    let expected = "down: refused (still receives traffic: the pool is failing open)";
    assert_eq!(report.to_string(), expected);
}

#[test]
fn backup_is_used_only_when_no_primary_is_up() {
    let mut slots = weighted_slots(&[1, 1, 1]);
    slots[0].is_backup = true;
    let pool = Arc::new(Pool::new(rules(Algorithm::RoundRobin), slots));
    let mut checker = checker(&pool, 3);
    let mut selection = pool.selection_state(0);
    assert_eq!(select_ids(&pool, &mut selection, 3), [2, 3, 2]);
    assert_eq!(checker.reports().next().unwrap().to_string(), "up (on standby)");
    checker.checked(2, Err("refused".to_owned()));
    checker.step(Duration::ZERO);
    assert_eq!(select_ids(&pool, &mut selection, 2), [3, 3]);
    checker.checked(3, Err("refused".to_owned()));
    checker.step(Duration::ZERO);
    assert_eq!(select_ids(&pool, &mut selection, 2), [1, 1]);
}

#[test]
fn new_member_waits_for_first_check() {
    let before = pool(Algorithm::RoundRobin, &[1; 3]);
    assert_eq!(
        select_ids(&before, &mut before.selection_state(0), 3),
        [1, 2, 3],
        "all members are unchecked"
    );
    let mut checker = checker(&before, 3);
    let after = Arc::new(Pool::new(rules(Algorithm::RoundRobin), reused_slots(&before, &[1, 2, 3, 4])));
    assert_eq!(select_ids(&after, &mut after.selection_state(0), 4), [1, 2, 3, 1]);
    checker.follow(Duration::from_secs(1), Arc::clone(&after));
    let due = checker.step(Duration::from_secs(1));
    assert_eq!(due.iter().map(|member| member.id).collect::<Vec<_>>(), [4]);
    checker.checked(4, Ok(()));
    checker.step(Duration::from_secs(1));
    assert_eq!(select_ids(&after, &mut after.selection_state(0), 4), [1, 2, 3, 4]);
}
