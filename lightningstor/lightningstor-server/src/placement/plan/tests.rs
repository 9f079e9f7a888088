//! Disks that come, go and are emptied, and what the plan makes of them.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

/// One disk on each machine, unless `disks` says otherwise.
fn members(machines: u32, disks: u32, zones: u32) -> Vec<Member<u32>> {
    let member = |disk: u32| Member {
        disk,
        machine: format!("m{}", disk / disks),
        zone: format!("z{}", disk / disks % zones),
        weight: 1,
        state: State::Used,
    };
    (0..machines * disks).map(member).collect()
}

/// Goes on until there is no better map, with disks that fill at once; returns it, and how many slots had to be filled.
fn settle(mut map: Map<u32>, members: &[Member<u32>]) -> (Map<u32>, usize) {
    let mut filled = 0;
    for _ in 0..100 {
        filled += map.groups().iter().flatten().flatten().filter(|slot| slot.is_filling).count();
        let all: Vec<usize> = (0..map.groups().len()).collect();
        for member in members {
            map.finish(member.disk, &all);
        }
        let Some(better) = next(&map, members) else { return (map, filled) };
        map = better;
    }
    panic!("it never ends");
}

/// The fewest and the most slots that a disk has.
fn loads(map: &Map<u32>, members: &[Member<u32>]) -> (usize, usize) {
    let slots = || map.groups().iter().flatten().flatten();
    let loads = members.iter().map(|member| slots().filter(|slot| slot.disk == member.disk).count());
    (loads.clone().min().unwrap(), loads.max().unwrap())
}

fn check(map: &Map<u32>, members: &[Member<u32>]) {
    let of = |disk: u32| members.iter().find(|member| member.disk == disk).unwrap();
    let used = members.iter().filter(|member| member.state == State::Used);
    let slots_max = if used.clone().count() < SLOTS { 3 } else { SLOTS };
    let machines = used.clone().map(|member| &member.machine).collect::<BTreeSet<_>>().len();
    for group in map.groups() {
        let slots: Vec<_> = group.iter().flatten().map(|slot| slot.disk).collect();
        assert_eq!(slots.len(), slots_max.min(used.clone().count()), "{group:?}");
        assert_eq!(
            slots.iter().collect::<BTreeSet<_>>().len(),
            slots.len(),
            "a disk has two slots: {group:?}"
        );
        let apart =
            |slots: &[u32]| slots.iter().map(|disk| &of(*disk).machine).collect::<BTreeSet<_>>().len();
        assert_eq!(apart(&slots), slots.len().min(machines), "machines: {group:?}");
        let first = &slots[..slots.len().min(3)];
        assert_eq!(apart(first), first.len().min(machines), "machines of the first: {group:?}");
    }
}

#[test]
fn data_is_spread_evenly_over_disks_machines_and_zones() {
    for (machines, disks, zones) in
        [(1, 1, 1), (1, 4, 1), (3, 1, 1), (3, 2, 3), (6, 1, 1), (8, 1, 2), (30, 4, 5)]
    {
        let members = members(machines, disks, zones);
        let (map, _) = settle(Map::default(), &members);
        check(&map, &members);
        let (least, most) = loads(&map, &members);
        assert!(most - least <= 4, "{machines} machines with {disks} disks: {least} to {most} slots");
        if machines >= 6 {
            let in_zone = |group: &Group<u32>, zone: &str| {
                let slots = group.iter().flatten();
                slots.filter(|slot| members[usize::try_from(slot.disk).unwrap()].zone == zone).count()
            };
            let most = SLOTS.div_ceil(usize::try_from(zones).unwrap());
            assert!(map.groups().iter().all(|group| in_zone(group, "z0") <= most), "{zones} zones");
        }
    }
}

#[test]
fn weight_is_the_share_of_the_data() {
    let mut members = members(12, 1, 1);
    members[0].weight = 2;
    let (map, _) = settle(Map::default(), &members);
    let slots = |disk: u32| map.groups().iter().flatten().flatten().filter(|slot| slot.disk == disk).count();
    assert!((900..=980).contains(&slots(0)), "{}", slots(0));
    assert!((440..=500).contains(&slots(1)), "{}", slots(1));
}

#[test]
fn new_machine_gets_its_share_and_nothing_else_moves() {
    let all = members(9, 1, 1);
    let (before, _) = settle(Map::default(), &all[..8]);
    let (after, filled) = settle(before, &all);
    check(&after, &all);
    let share = crate::placement::GROUPS * SLOTS / 9;
    assert!(filled <= share + 5, "{filled} slots moved, and {share} are its share");
}

/// Two of eight are dead: what they had is filled anew by the others, and nothing else moves.
#[test]
fn dead_machines_are_replaced_at_once() {
    let mut members = members(8, 1, 1);
    let (before, _) = settle(Map::default(), &members);
    members[2].state = State::Away;
    members[5].state = State::Away;
    let map = next(&before, &members).unwrap();
    for (before, group) in before.groups().iter().zip(map.groups()) {
        for (before, slot) in before.iter().flatten().zip(group.iter().flatten()) {
            let is_dead = [2, 5].contains(&before.disk);
            assert_eq!(slot.is_filling, is_dead, "{before:?} {slot:?}");
            assert!(![2, 5].contains(&slot.disk) && slot.former.is_none());
        }
    }
}

#[test]
fn disk_that_is_emptied_keeps_what_others_do_not_have_yet() {
    let mut members = members(3, 1, 1);
    let (before, _) = settle(Map::default(), &members);
    members[1].state = State::Draining;
    let map = next(&before, &members[..]);
    // All three have a slot of each group: there is nobody else for it.
    assert_eq!(map, None);
    members.push(Member { disk: 9, machine: "m9".to_owned(), ..members[0].clone() });
    let map = next(&before, &members).unwrap();
    for slot in map.groups().iter().flatten().flatten().filter(|slot| slot.disk == 9) {
        assert!(slot.is_filling && slot.former.is_some(), "{slot:?}");
    }
    let (after, _) = settle(map, &members);
    assert!(after.groups().iter().flatten().flatten().all(|slot| slot.disk != 1));
}

#[test]
fn only_disk_keeps_its_slots_while_it_is_away() {
    let mut members = members(1, 1, 1);
    let (map, _) = settle(Map::default(), &members);
    members[0].state = State::Away;
    assert_eq!(next(&map, &members), None);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: photon_testkit::cases(4, 12), ..ProptestConfig::default() })]

    /// Disks come, go and are emptied in any order, while others are still filling.
    #[test]
    fn whatever_happens_to_disks_there_is_a_good_map_in_the_end(
        machines in 1_u32..10, disks in 1_u32..3, zones in 1_u32..4, changes in prop::collection::vec((any::<prop::sample::Index>(), 0_usize..3), 0..12),
    ) {
        let mut members = members(machines, disks, zones);
        let mut map = Map::default();
        for (which, state) in changes {
            let state = [State::Used, State::Draining, State::Away][state];
            let which = which.index(members.len());
            members[which].state = state;
            map = next(&map, &members).unwrap_or(map);
            map.finish(u32::try_from(which).unwrap(), &(0..500).collect::<Vec<_>>());
        }
        members.iter_mut().for_each(|member| member.state = State::Used);
        let (map, _) = settle(map, &members);
        check(&map, &members);
    }
}

#[test]
fn disk_that_cannot_be_written_is_replaced_at_once_and_read_until_then() {
    let mut members = members(7, 1, 1);
    let (mut map, _) = settle(Map::default(), &members[..6]);
    // One shard was on its way there.
    map.groups_mut()[0][0].as_mut().unwrap().is_filling = true;
    let failed = map.groups()[0][0].unwrap().disk;
    members[usize::try_from(failed).unwrap()].state = State::Failed;
    let next = next(&map, &members).unwrap();
    for (number, (before, after)) in map.groups().iter().zip(next.groups()).enumerate() {
        let place = before.iter().position(|slot| slot.unwrap().disk == failed).unwrap();
        let former = (number > 0).then_some(failed);
        assert_eq!(after[place], Some(Slot { disk: 6, is_filling: true, former }), "group {number}");
    }
}
