//! The algorithms that do not hash the client's address.

use std::{collections::BTreeMap, thread};

use fiberlb_balance::{Algorithm, MemberSlot, Pool, Rules};

use crate::{
    pools::{ALGORITHMS, client, pool, reused_slots, select_ids, weighted_slots},
    random::XorShift,
};

#[test]
fn concurrent_workers_follow_weights_and_release_load() {
    for seed in 0..5 {
        let mut rng = XorShift::new(seed);
        let weights: Vec<u16> = (0..3 + rng.below(20)).map(|_| 1 + rng.below(256) as u16).collect();
        let pool = pool(Algorithm::RoundRobin, &weights);
        let work = |worker| {
            let mut state = pool.selection_state(worker);
            let mut counts = BTreeMap::new();
            let mut busy = Vec::new();
            for number in 0..2_000 {
                let member = pool.choose(&mut state, client(number), &[]).unwrap();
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
            let expected = 8_000.0 * f64::from(*weight) / total;
            assert!((f64::from(count) - expected).abs() < 16.0, "seed {seed}: {count} instead of {expected}");
            assert_eq!(pool.member(id).unwrap().load(), 0);
        }
    }
}

#[test]
fn workers_begin_at_different_members() {
    let pool = pool(Algorithm::RoundRobin, &[1; 8]);
    let mut first: Vec<u128> =
        (100..104).flat_map(|worker| select_ids(&pool, &mut pool.selection_state(worker), 1)).collect();
    first.sort_unstable();
    first.dedup();
    assert!(first.len() >= 3, "{first:?}");
}

#[test]
fn rotation_resumes_after_pool_change() {
    let before = pool(Algorithm::RoundRobin, &[1; 5]);
    let mut state = before.selection_state(0);
    assert_eq!(select_ids(&before, &mut state, 7), [1, 2, 3, 4, 5, 1, 2]);
    for (ids, expected) in [
        (&[1, 2, 4, 5][..], [4, 5, 1, 2]),
        (&[1, 2, 4, 5, 6], [4, 5, 6, 1]),
        (&[0, 2, 6], [2, 6, 0, 2]),
        (&[1, 2, 3, 4, 5, 6], [6, 1, 2, 3]),
    ] {
        let pool = Pool::new(Rules::default(), reused_slots(&before, ids));
        assert_eq!(select_ids(&pool, &mut state, 4), expected, "{ids:?}");
    }
}

#[test]
fn retries_visit_each_member_once() {
    for algorithm in ALGORITHMS {
        for weights in [&[1][..], &[1; 7], &[60_000, 1, 1, 1], &[1; 40]] {
            let mut slots = weighted_slots(weights);
            slots[0].is_backup = weights.len() > 1;
            let pool = Pool::new(Rules { algorithm, ..Rules::default() }, slots);
            let mut state = pool.selection_state(3);
            let mut tried = Vec::new();
            while let Some(member) = pool.choose(&mut state, client(5), &tried) {
                assert!(!tried.contains(&member.id), "{algorithm:?}: {} after {tried:?}", member.id);
                tried.push(member.id);
            }
            assert_eq!(tried.len(), weights.len(), "{algorithm:?}: {tried:?}");
            assert_eq!(tried.last(), Some(&1), "the backup comes last");
        }
    }
}

#[test]
fn least_connections_picks_lowest_weighted_load() {
    let pool = pool(Algorithm::LeastConnections, &[1, 1, 2]);
    let mut state = pool.selection_state(0);
    let first = pool.member(1).unwrap();
    let second = pool.member(2).unwrap();
    let third = pool.member(3).unwrap();
    let _busy = [first.begin(), first.begin(), second.begin(), third.begin()];
    assert_eq!(select_ids(&pool, &mut state, 5), [3; 5]);
    let busy = [third.begin(), third.begin()];
    assert_eq!(select_ids(&pool, &mut state, 5), [2; 5]);
    drop(busy);
    assert_eq!(select_ids(&pool, &mut state, 5), [3; 5]);
}

#[test]
fn idle_members_take_turns() {
    let pool = pool(Algorithm::LeastConnections, &[1; 4]);
    assert_eq!(select_ids(&pool, &mut pool.selection_state(0), 6), [1, 2, 3, 4, 1, 2]);
}

#[test]
fn load_is_even_in_large_pools() {
    for (algorithm, load_max) in [(Algorithm::LeastConnections, 13), (Algorithm::TwoRandom, 15)] {
        let pool = pool(algorithm, &[1; 300]);
        let mut state = pool.selection_state(0);
        let busy: Vec<_> =
            (0..3_000).map(|number| pool.choose(&mut state, client(number), &[]).unwrap().begin()).collect();
        let highest = busy.iter().map(|work| work.load()).max();
        assert!(highest <= Some(load_max), "{algorithm:?}: {highest:?}, where 10 would be even");
    }
}

#[test]
fn first_slot_wins_for_duplicate_member() {
    let mut slots = weighted_slots(&[1, 0]);
    let member = std::sync::Arc::clone(&slots[1].member);
    slots.push(MemberSlot::new(member));
    let pool = Pool::new(Rules::default(), slots);
    assert_eq!(select_ids(&pool, &mut pool.selection_state(0), 3), [1; 3]);
}
