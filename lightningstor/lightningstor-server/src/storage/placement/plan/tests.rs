//! Tests the map as disks are added, lost and drained.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::storage::placement::{GROUPS, simulation::Cloud};

/// Builds `nodes` nodes with `disks` disks each, spread over `zones` zones.
fn cloud(groups: usize, nodes: usize, disks: usize, zones: usize) -> Cloud {
    let mut cloud = Cloud::new(1, groups, ErasureCode::FourAndTwo);
    for disk in 0..nodes * disks {
        cloud.add_disk(disk / disks, 10_000);
        cloud.disks[disk].member.zone = disk / disks % zones;
    }
    cloud.settle();
    cloud
}

/// A cloud with blocks in every group.
fn used_cloud(nodes: usize) -> Cloud {
    let mut cloud = cloud(64, nodes, 1, 1);
    cloud.upload(800);
    cloud
}

fn slot_counts(cloud: &Cloud) -> Vec<usize> {
    let mut counts = vec![0; cloud.disks.len()];
    cloud.map.groups().iter().flatten().flatten().for_each(|slot| counts[slot.disk] += 1);
    counts
}

fn check_spread(cloud: &Cloud) {
    let count_nodes = |disks: &[usize]| {
        disks.iter().map(|disk| cloud.disks[*disk].member.node).collect::<BTreeSet<_>>().len()
    };
    let nodes = count_nodes(&Vec::from_iter(0..cloud.disks.len()));
    let width = cloud.model().target().slots().min(cloud.disks.len());
    for group in cloud.map.groups() {
        let disks: Vec<_> = group.iter().flatten().map(|slot| slot.disk).collect();
        assert_eq!(disks.len(), width, "{group:?}");
        assert_eq!(count_nodes(&disks), width.min(nodes), "{group:?}");
    }
}

#[test]
fn slots_spread_evenly_over_disks_nodes_and_zones() {
    for (nodes, disks, zones) in
        [(1, 1, 1), (1, 4, 1), (3, 1, 1), (3, 2, 3), (6, 1, 1), (8, 1, 2), (30, 4, 5)]
    {
        let cloud = cloud(GROUPS, nodes, disks, zones);
        check_spread(&cloud);
        let counts = slot_counts(&cloud);
        assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 4, "{counts:?}");
        for group in cloud.map.groups() {
            let in_zone = group.iter().flatten().filter(|slot| cloud.disks[slot.disk].member.zone == 0);
            assert!(in_zone.count() <= SLOTS.div_ceil(zones), "{zones} zones: {group:?}");
        }
    }
}

#[test]
fn slot_count_is_proportional_to_weight() {
    let mut layout = [&[1][..]; 12];
    layout[0] = &[2];
    let counts = slot_counts(&Cloud::with_layout(GROUPS, ErasureCode::FourAndTwo, &layout));
    assert!((900..=980).contains(&counts[0]) && (440..=500).contains(&counts[1]), "{counts:?}");
}

#[test]
fn equal_disks_of_a_large_node_get_equal_shares() {
    let mut cloud = Cloud::with_layout(GROUPS, ErasureCode::Copies, &[&[32], &[32], &[256]]);
    cloud.add_disk(2, 256);
    cloud.settle();
    let counts = slot_counts(&cloud);
    assert!(counts[2].abs_diff(counts[3]) <= 2, "{counts:?}");
}

#[test]
fn adding_a_node_moves_only_its_share() {
    let mut cloud = used_cloud(8);
    cloud.add_disk(8, 10_000);
    cloud.settle();
    check_spread(&cloud);
    let received = cloud.blocks().flat_map(|block| &block.pieces).filter(|piece| piece.disk == 8).count();
    assert_eq!(cloud.moved_pieces, received);
    assert!(slot_counts(&cloud)[8].abs_diff(64 * SLOTS / 9) <= 2);
}

/// Only the slots of the two offline nodes move.
#[test]
fn offline_nodes_are_replaced_in_one_step() {
    let mut cloud = used_cloud(8);
    cloud.switch(2, false, State::Offline);
    cloud.switch(5, false, State::Offline);
    let map = cloud.model().next_map();
    for (before, slot) in
        cloud.map.groups().iter().flatten().flatten().zip(map.groups().iter().flatten().flatten())
    {
        assert_eq!(slot.is_filling, [2, 5].contains(&before.disk), "{before:?} {slot:?}");
        assert!(![2, 5].contains(&slot.disk) && slot.former.is_none());
    }
}

#[test]
fn draining_or_failed_disk_remains_a_source() {
    for state in [State::Draining, State::Failed] {
        let mut cloud = used_cloud(3);
        cloud.disks[1].member.state = state;
        // All three disks are in every group, so no replacement exists.
        assert_eq!(cloud.model().next_map(), cloud.map);
        cloud.add_disk(3, 10_000);
        let moving = Some(Slot { disk: 3, is_filling: true, former: Some(1) });
        assert!(cloud.model().next_map().groups().iter().all(|group| group.contains(&moving)));
        cloud.settle();
        assert_eq!((slot_counts(&cloud)[1], cloud.disks[1].used_bytes), (0, 0));
    }
}

#[test]
fn node_in_maintenance_gets_no_slots() {
    let mut cloud = used_cloud(3);
    cloud.add_disk(3, 10_000);
    cloud.disks[3].member.in_maintenance = true;
    assert_eq!(cloud.model().next_map(), cloud.map);
    assert_eq!(cloud.model().check_drain(0, false), Err(Shortage::Availability));
}

#[test]
fn sole_disk_keeps_its_slots() {
    let mut cloud = cloud(8, 1, 1, 1);
    assert_eq!(cloud.model().check_drain(0, true), Err(Shortage::Domains));
    cloud.switch(0, false, State::Offline);
    assert_eq!(cloud.model().next_map(), cloud.map);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: photon_testkit::cases(12, 200), ..ProptestConfig::default() })]

    /// Disks change state in random order, while others are still backfilling.
    #[test]
    fn planner_converges_after_random_disk_changes(
        nodes in 2_usize..10,
        disks in 1_usize..3,
        zones in 1_usize..4,
        changes in prop::collection::vec((any::<prop::sample::Index>(), 0_usize..3), 0..12),
    ) {
        let mut cloud = cloud(32, nodes, disks, zones);
        cloud.upload(50);
        for (disk, state) in changes {
            let disk = disk.get_mut(&mut cloud.disks);
            disk.member.state = [State::Active, State::Draining, State::Offline][state];
            disk.is_on = disk.member.state != State::Offline;
            cloud.round(0.7);
        }
        (0..nodes).for_each(|node| cloud.switch(node, true, State::Active));
        cloud.settle();
        check_spread(&cloud);
        cloud.assert_converged();
    }
}
