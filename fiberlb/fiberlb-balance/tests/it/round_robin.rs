//! Who is next, where addresses do not matter.

use std::{collections::BTreeMap, thread};

use fiberlb_balance::{Algorithm, Pool, Rules, Seat};

use crate::{
    numbers::Numbers,
    pools::{ALGORITHMS, client, next, pool, seats, seats_of},
};

#[test]
fn workers_are_fair_together_and_leave_no_load_behind() {
    for seed in 0..5 {
        let mut numbers = Numbers::new(seed);
        let weights: Vec<u16> = (0..3 + numbers.below(20)).map(|_| 1 + numbers.below(256) as u16).collect();
        let pool = pool(Algorithm::RoundRobin, &weights);
        let work = |worker| {
            let mut turn = pool.turn(worker);
            let mut counts = BTreeMap::new();
            let mut busy = Vec::new();
            for number in 0..2_000 {
                let member = pool.choose(&mut turn, client(number), &[]).unwrap();
                *counts.entry(member.id).or_insert(0) += 1;
                busy.push(member.begin());
                busy.truncate(10);
            }
            counts
        };
        let counts: Vec<BTreeMap<u128, i32>> = thread::scope(|scope| {
            let workers: Vec<_> = (0..4).map(|worker| scope.spawn(move || work(worker))).collect();
            workers.into_iter().map(|worker| worker.join().unwrap()).collect()
        });
        let total: f64 = weights.iter().copied().map(f64::from).sum();
        for (id, weight) in (1..).zip(&weights) {
            let count: i32 = counts.iter().filter_map(|counts| counts.get(&id)).sum();
            let due = 8_000.0 * f64::from(*weight) / total;
            assert!((f64::from(count) - due).abs() < 16.0, "seed {seed}: {count} instead of {due}");
            assert_eq!(pool.member(id).unwrap().load(), 0);
        }
    }
}

#[test]
fn workers_begin_at_different_members() {
    let pool = pool(Algorithm::RoundRobin, &[1; 8]);
    let mut first: Vec<u128> = (100..104).flat_map(|worker| next(&pool, &mut pool.turn(worker), 1)).collect();
    first.sort_unstable();
    first.dedup();
    assert!(first.len() >= 3, "{first:?}");
}

#[test]
fn turns_go_on_where_they_were_when_the_pool_changes() {
    let before = pool(Algorithm::RoundRobin, &[1; 5]);
    let mut turn = before.turn(0);
    assert_eq!(next(&before, &mut turn, 7), [1, 2, 3, 4, 5, 1, 2]);
    for (ids, expected) in [
        (&[1, 2, 4, 5][..], [4, 5, 1, 2]),
        (&[1, 2, 4, 5, 6], [4, 5, 6, 1]),
        (&[0, 2, 6], [2, 6, 0, 2]),
        (&[1, 2, 3, 4, 5, 6], [6, 1, 2, 3]),
    ] {
        let pool = Pool::new(Rules::default(), seats_of(&before, ids));
        assert_eq!(next(&pool, &mut turn, 4), expected, "{ids:?}");
    }
}

#[test]
fn each_attempt_goes_to_another_member_until_all_were_tried() {
    for algorithm in ALGORITHMS {
        for weights in [&[1][..], &[1; 7], &[60_000, 1, 1, 1], &[1; 40]] {
            let mut seats = seats(weights);
            seats[0].is_backup = weights.len() > 1;
            let pool = Pool::new(Rules { algorithm, ..Rules::default() }, seats);
            let mut turn = pool.turn(3);
            let mut tried = Vec::new();
            while let Some(member) = pool.choose(&mut turn, client(5), &tried) {
                assert!(!tried.contains(&member.id), "{algorithm:?}: {} after {tried:?}", member.id);
                tried.push(member.id);
            }
            assert_eq!(tried.len(), weights.len(), "{algorithm:?}: {tried:?}");
            assert_eq!(tried.last(), Some(&1), "the backup comes last");
        }
    }
}

#[test]
fn the_least_busy_member_for_its_weight_is_next() {
    let pool = pool(Algorithm::LeastConnections, &[1, 1, 2]);
    let mut turn = pool.turn(0);
    let [first, second, third] = [1, 2, 3].map(|id| pool.member(id).unwrap());
    let _busy = [first.begin(), first.begin(), second.begin(), third.begin()];
    assert_eq!(next(&pool, &mut turn, 5), [3; 5]);
    let busy = [third.begin(), third.begin()];
    assert_eq!(next(&pool, &mut turn, 5), [2; 5]);
    drop(busy);
    assert_eq!(next(&pool, &mut turn, 5), [3; 5]);
}

#[test]
fn idle_members_take_turns() {
    let pool = pool(Algorithm::LeastConnections, &[1; 4]);
    assert_eq!(next(&pool, &mut pool.turn(0), 6), [1, 2, 3, 4, 1, 2]);
}

#[test]
fn load_is_even_in_large_pools() {
    for (algorithm, load_max) in [(Algorithm::LeastConnections, 13), (Algorithm::TwoRandom, 15)] {
        let pool = pool(algorithm, &[1; 300]);
        let mut turn = pool.turn(0);
        let busy: Vec<_> =
            (0..3_000).map(|number| pool.choose(&mut turn, client(number), &[]).unwrap().begin()).collect();
        let highest = busy.iter().map(|work| work.load()).max();
        assert!(highest <= Some(load_max), "{algorithm:?}: {highest:?}, where 10 would be even");
    }
}

#[test]
fn of_two_seats_for_one_member_the_first_counts() {
    let mut seats = seats(&[1, 0]);
    let member = std::sync::Arc::clone(&seats[1].member);
    seats.push(Seat::new(member));
    let pool = Pool::new(Rules::default(), seats);
    assert_eq!(next(&pool, &mut pool.turn(0), 3), [1; 3]);
}
