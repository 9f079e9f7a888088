//! Tests the planner as disks are added, lost and drained.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

/// Builds `nodes` nodes with `disks` disks each, spread over `zones` zones.
fn members(nodes: u32, disks: u32, zones: u32) -> Vec<Member<u32>> {
    let member = |disk: u32| Member {
        disk,
        node: format!("m{}", disk / disks),
        zone: format!("z{}", disk / disks % zones),
        weight: 1,
        state: State::Active,
    };
    (0..nodes * disks).map(member).collect()
}

/// Runs the planner to convergence with instant backfills. Returns the map and the number of slots
/// backfilled.
fn converge(mut map: Map<u32>, members: &[Member<u32>]) -> (Map<u32>, usize) {
    let mut filled = 0;
    for _ in 0..100 {
        filled += map.groups().iter().flatten().flatten().filter(|slot| slot.is_filling).count();
        let all: Vec<usize> = (0..map.groups().len()).collect();
        for member in members {
            map.finish_backfill(member.disk, &all);
        }
        let Some(improved) = next_map(&map, members) else { return (map, filled) };
        map = improved;
    }
    panic!("the planner did not converge");
}

/// The fewest and the most slots that a disk has.
fn loads(map: &Map<u32>, members: &[Member<u32>]) -> (usize, usize) {
    let slots = || map.groups().iter().flatten().flatten();
    let loads = members.iter().map(|member| slots().filter(|slot| slot.disk == member.disk).count());
    (loads.clone().min().unwrap(), loads.max().unwrap())
}

fn check(map: &Map<u32>, members: &[Member<u32>]) {
    let member_of = |disk: u32| members.iter().find(|member| member.disk == disk).unwrap();
    let active = members.iter().filter(|member| member.state == State::Active);
    let slots_max = if active.clone().count() < SLOTS { 3 } else { SLOTS };
    let nodes = active.clone().map(|member| &member.node).collect::<BTreeSet<_>>().len();
    for group in map.groups() {
        let slots: Vec<_> = group.iter().flatten().map(|slot| slot.disk).collect();
        assert_eq!(slots.len(), slots_max.min(active.clone().count()), "{group:?}");
        assert_eq!(
            slots.iter().collect::<BTreeSet<_>>().len(),
            slots.len(),
            "a disk has two slots: {group:?}"
        );
        let count_nodes =
            |slots: &[u32]| slots.iter().map(|disk| &member_of(*disk).node).collect::<BTreeSet<_>>().len();
        assert_eq!(count_nodes(&slots), slots.len().min(nodes), "nodes: {group:?}");
        let first = &slots[..slots.len().min(3)];
        assert_eq!(count_nodes(first), first.len().min(nodes), "nodes of the first slots: {group:?}");
    }
}

#[test]
fn slots_spread_evenly_over_disks_nodes_and_zones() {
    for (nodes, disks, zones) in
        [(1, 1, 1), (1, 4, 1), (3, 1, 1), (3, 2, 3), (6, 1, 1), (8, 1, 2), (30, 4, 5)]
    {
        let members = members(nodes, disks, zones);
        let (map, _) = converge(Map::default(), &members);
        check(&map, &members);
        let (min, max) = loads(&map, &members);
        assert!(max - min <= 4, "{nodes} nodes with {disks} disks: {min} to {max} slots");
        if nodes >= 6 {
            let in_zone = |group: &Group<u32>, zone: &str| {
                let slots = group.iter().flatten();
                slots.filter(|slot| members[usize::try_from(slot.disk).unwrap()].zone == zone).count()
            };
            let max = SLOTS.div_ceil(usize::try_from(zones).unwrap());
            assert!(map.groups().iter().all(|group| in_zone(group, "z0") <= max), "{zones} zones");
        }
    }
}

#[test]
fn slot_count_is_proportional_to_weight() {
    let mut members = members(12, 1, 1);
    members[0].weight = 2;
    let (map, _) = converge(Map::default(), &members);
    let slots = |disk: u32| map.groups().iter().flatten().flatten().filter(|slot| slot.disk == disk).count();
    assert!((900..=980).contains(&slots(0)), "{}", slots(0));
    assert!((440..=500).contains(&slots(1)), "{}", slots(1));
}

#[test]
fn adding_a_node_moves_only_its_share() {
    let all = members(9, 1, 1);
    let (before, _) = converge(Map::default(), &all[..8]);
    let (after, filled) = converge(before, &all);
    check(&after, &all);
    let share = crate::storage::placement::GROUPS * SLOTS / 9;
    assert!(filled <= share + 5, "{filled} slots moved, and {share} are its share");
}

/// Only the slots of the two offline nodes move.
#[test]
fn offline_nodes_are_replaced_in_one_step() {
    let mut members = members(8, 1, 1);
    let (before, _) = converge(Map::default(), &members);
    members[2].state = State::Offline;
    members[5].state = State::Offline;
    let map = next_map(&before, &members).unwrap();
    for (before, group) in before.groups().iter().zip(map.groups()) {
        for (before, slot) in before.iter().flatten().zip(group.iter().flatten()) {
            let is_dead = [2, 5].contains(&before.disk);
            assert_eq!(slot.is_filling, is_dead, "{before:?} {slot:?}");
            assert!(![2, 5].contains(&slot.disk) && slot.former.is_none());
        }
    }
}

#[test]
fn draining_disk_keeps_shards_until_backfilled() {
    let mut members = members(3, 1, 1);
    let (before, _) = converge(Map::default(), &members);
    members[1].state = State::Draining;
    let map = next_map(&before, &members[..]);
    // All three disks are in every group, so no replacement exists.
    assert_eq!(map, None);
    members.push(Member { disk: 9, node: "m9".to_owned(), ..members[0].clone() });
    let map = next_map(&before, &members).unwrap();
    for slot in map.groups().iter().flatten().flatten().filter(|slot| slot.disk == 9) {
        assert!(slot.is_filling && slot.former.is_some(), "{slot:?}");
    }
    let (after, _) = converge(map, &members);
    assert!(after.groups().iter().flatten().flatten().all(|slot| slot.disk != 1));
}

#[test]
fn sole_disk_keeps_slots_while_offline() {
    let mut members = members(1, 1, 1);
    let (map, _) = converge(Map::default(), &members);
    members[0].state = State::Offline;
    assert_eq!(next_map(&map, &members), None);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: photon_testkit::cases(4, 12), ..ProptestConfig::default() })]

    /// Disks change state in random order, while others are still backfilling.
    #[test]
    fn planner_converges_after_random_disk_changes(
        nodes in 1_u32..10, disks in 1_u32..3, zones in 1_u32..4, changes in prop::collection::vec((any::<prop::sample::Index>(), 0_usize..3), 0..12),
    ) {
        let mut members = members(nodes, disks, zones);
        let mut map = Map::default();
        for (which, state) in changes {
            let state = [State::Active, State::Draining, State::Offline][state];
            let which = which.index(members.len());
            members[which].state = state;
            map = next_map(&map, &members).unwrap_or(map);
            map.finish_backfill(u32::try_from(which).unwrap(), &(0..500).collect::<Vec<_>>());
        }
        members.iter_mut().for_each(|member| member.state = State::Active);
        let (map, _) = converge(map, &members);
        check(&map, &members);
    }
}

#[test]
fn failed_disk_is_replaced_but_remains_a_source() {
    let mut members = members(7, 1, 1);
    let (mut map, _) = converge(Map::default(), &members[..6]);
    // One slot of the disk was still backfilling.
    map.groups_mut()[0][0].as_mut().unwrap().is_filling = true;
    let failed = map.groups()[0][0].unwrap().disk;
    members[usize::try_from(failed).unwrap()].state = State::Failed;
    let next = next_map(&map, &members).unwrap();
    for (number, (before, after)) in map.groups().iter().zip(next.groups()).enumerate() {
        let slot_index = before.iter().position(|slot| slot.unwrap().disk == failed).unwrap();
        let former = (number > 0).then_some(failed);
        assert_eq!(after[slot_index], Some(Slot { disk: 6, is_filling: true, former }), "group {number}");
    }
}
