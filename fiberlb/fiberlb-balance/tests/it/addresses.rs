//! Source address hashing.

use fiberlb_balance::{Algorithm, Pool};

use crate::pools::{checker, client, pool, reused_slots, rules, select_ids};

const CLIENTS: u64 = 2_000;

/// The member ID for each client.
fn assignments(pool: &Pool<()>) -> Vec<u128> {
    select_ids(pool, &mut pool.selection_state(9), CLIENTS)
}

#[test]
fn only_clients_of_down_member_move_and_return() {
    let pool = pool(Algorithm::SourceIp, &[1; 10]);
    let mut checker = checker(&pool, 10);
    let before = assignments(&pool);
    checker.checked(4, Err("refused".to_owned()));
    checker.step(checker.step_at().unwrap());
    let during = assignments(&pool);
    let mut moved_to = [0; 11];
    for (before, during) in before.iter().zip(&during) {
        assert!(if *before == 4 { *during != 4 } else { during == before }, "{before} to {during}");
        moved_to[*during as usize] += usize::from(*before == 4);
    }
    assert!(moved_to.iter().filter(|clients| **clients > 0).count() == 9, "{moved_to:?}");
    checker.checked(4, Ok(()));
    checker.step(checker.step_at().unwrap());
    assert_eq!(assignments(&pool), before);
}

#[test]
fn removing_a_member_moves_few_other_clients() {
    let before = pool(Algorithm::SourceIp, &[1; 10]);
    let after = Pool::new(rules(Algorithm::SourceIp), reused_slots(&before, &[1, 2, 3, 5, 6, 7, 8, 9, 10]));
    let member_ids = assignments(&before).into_iter().zip(assignments(&after));
    let moved = member_ids.filter(|(before, after)| *before != 4 && before != after).count();
    assert!(moved < CLIENTS as usize / 50, "{moved}");
}

#[test]
fn only_source_ip_port_hashes_the_port() {
    for (algorithm, ignores_port) in [(Algorithm::SourceIp, true), (Algorithm::SourceIpPort, false)] {
        let pool = pool(algorithm, &[1; 10]);
        let mut state = pool.selection_state(0);
        let mut member_for_port = |port| {
            let mut client = client(7);
            client.set_port(port);
            pool.choose(&mut state, client, &[]).unwrap().id
        };
        let member_ids: Vec<u128> = (1..50).map(&mut member_for_port).collect();
        assert_eq!(member_ids.iter().all(|id| *id == member_ids[0]), ignores_port, "{algorithm:?}");
        assert_eq!((1..50).map(member_for_port).collect::<Vec<_>>(), member_ids);
    }
}

#[test]
fn ipv4_mapped_address_selects_same_member() {
    let pool = pool(Algorithm::SourceIp, &[1; 10]);
    let mut state = pool.selection_state(0);
    for (plain, mapped) in [("192.0.2.1:5", "[::ffff:192.0.2.1]:5"), ("192.0.2.2:5", "[::ffff:192.0.2.2]:5")]
    {
        let member_ids =
            [plain, mapped].map(|client| pool.choose(&mut state, client.parse().unwrap(), &[]).unwrap().id);
        assert_eq!(member_ids[0], member_ids[1]);
    }
}

#[test]
fn exported_maglev_table_is_complete() {
    let pool = pool(Algorithm::RoundRobin, &[1; 10]);
    let entries = pool.maglev_table(false);
    let count = |position: u16| entries.iter().filter(|entry| **entry == position).count();
    assert_eq!((0..10).map(count).sum::<usize>(), 65_537);
    assert!(pool.maglev_table(true).is_empty() && !pool.is_on_backups());
    assert!(pool.members().all(|(_, is_eligible)| is_eligible));
}
