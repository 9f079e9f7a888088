//! Particular histories with full disks, outages and conversions.

use super::{BLOCK_BYTES, Cloud};
use crate::storage::placement::{
    Condition, Contact,
    ErasureCode::{self, Copies, FourAndTwo, TwoAndOne},
    Health, Model, Obstacle, Rejection, Scheme, Shortage, State, Upload,
};

fn equal_nodes(nodes: usize, code: ErasureCode, percent: u64) -> Cloud {
    let mut cloud = Cloud::with_layout(128, code, &vec![&[200][..]; nodes]);
    cloud.fill_to(percent);
    cloud.settle();
    cloud
}

fn health(cloud: &Cloud) -> Health {
    let model = cloud.model();
    model.health(&cloud.census(&model))
}

#[test]
fn full_small_nodes_refuse_uploads() {
    for code in [Copies, TwoAndOne] {
        let mut cloud = Cloud::with_layout(64, code, &[&[32], &[256, 256], &[32]]);
        let usable_blocks = cloud.model().usable_bytes() / BLOCK_BYTES;

        assert_eq!(cloud.upload(100) as u64, usable_blocks);
        cloud.assert_converged();
    }
}

#[test]
fn equal_nodes_use_nearly_all_raw_space() {
    for nodes in [3, 4, 6, 7, 12] {
        let cloud = equal_nodes(nodes, FourAndTwo, 100);
        assert!(cloud.used_percent() >= 95, "{nodes} nodes: {} %", cloud.used_percent());
    }
}

#[test]
fn upload_waits_for_the_second_of_two_nodes() {
    let model = Cloud::with_layout(1, Copies, &[&[9, 9], &[9]]).model();
    let start = || {
        let conditions = vec![Condition::Ready { free_bytes: 9 }; 3];
        let mut upload = Upload::new(&model.topology, &model.map, 0, Copies, conditions);
        assert_eq!(upload.next_writes().unwrap().len(), 3);
        upload.succeed(0);
        upload.succeed(1);
        upload
    };
    assert!(!start().is_durable());
    for (condition, expected) in [
        (Condition::Off, Ok(Vec::new())),
        (Condition::Full, Err(Rejection::Full)),
        (Condition::Stalled, Err(Rejection::Unavailable { available: 1, needed: 2 })),
    ] {
        let mut upload = start();
        upload.fail(2, condition);
        assert_eq!(upload.next_writes(), expected);
    }
}

#[test]
fn rebuild_leaves_space_for_uploads() {
    let mut cloud = equal_nodes(4, Copies, 88);
    cloud.switch(3, false, State::Offline);
    cloud.settle();
    assert_eq!(cloud.upload(10), 10);

    cloud.switch(3, true, State::Active);
    cloud.settle();

    cloud.assert_converged();
    cloud.add_disk(4, 400);
    cloud.settle();
    assert_eq!(cloud.upload(80), 80);
}

#[test]
fn headroom_warning_precedes_a_rebuild_that_does_not_fit() {
    for (percent, warns, fits) in [(55, false, true), (64, true, true), (72, true, false)] {
        let mut cloud = equal_nodes(4, Copies, percent);
        assert_eq!(cloud.model().find_unaffordable_loss(110).is_some(), warns, "{percent} %");
        assert_eq!(cloud.model().rebuild_fits(&[0], 100), fits, "{percent} %");

        cloud.switch(0, false, State::Offline);
        cloud.settle();

        assert_eq!(health(&cloud).degraded_bytes == 0, fits, "{percent} %");
    }
}

#[test]
fn drain_is_admitted_only_if_it_finishes() {
    for (nodes, percent, expected) in [
        (3, 10, Err(Shortage::Domains)),
        (4, 80, Err(Shortage::Space)),
        (4, 70, Ok(())),
        (6, 60, Err(Shortage::Space)),
        (6, 30, Ok(())),
        (7, 80, Ok(())),
    ] {
        let mut cloud = equal_nodes(nodes, FourAndTwo, percent);
        assert_eq!(cloud.model().check_drain(0, false), expected, "{nodes} nodes at {percent} %");

        cloud.disks[0].member.state = State::Draining;
        cloud.settle();

        assert_eq!(cloud.disks[0].used_bytes == 0, expected.is_ok(), "{nodes} nodes at {percent} %");
        cloud.disks[0].member.state = State::Active;
        cloud.settle();
        cloud.assert_converged();
    }
}

#[test]
fn move_to_a_disk_that_fills_up_goes_back() {
    let mut cloud = equal_nodes(3, Copies, 50);
    cloud.add_disk(3, 200);
    cloud.round(0.0);
    assert!(cloud.map.groups().iter().flatten().flatten().any(|slot| slot.is_filling));

    cloud.disks[3].capacity = 5 * BLOCK_BYTES;
    cloud.settle();

    cloud.assert_converged();
}

#[test]
fn full_cloud_converts_when_it_grows_to_six_nodes() {
    let mut cloud = equal_nodes(3, FourAndTwo, 100);
    let replicated_bytes = cloud.used_bytes();

    (3..6).for_each(|node| cloud.add_disk(node, 200));
    cloud.settle();

    cloud.assert_converged();
    assert_eq!(cloud.used_bytes(), replicated_bytes / 2);
}

#[test]
fn replacing_a_node_restores_the_raw_space() {
    for percent in [20, 95] {
        let mut cloud = equal_nodes(6, FourAndTwo, percent);
        cloud.remove_disk(2);
        cloud.settle();
        assert_eq!(cloud.model().obstacle(), (percent > 50).then_some(Obstacle::Space));

        cloud.add_disk(6, 200);
        cloud.settle();

        cloud.assert_converged();
    }
}

#[test]
fn conversion_waits_for_upgrade_and_consent() {
    let mut cloud = equal_nodes(6, Copies, 20);
    let replicated_bytes = cloud.used_bytes();
    for (code, zones, is_recorded, obstacle) in [
        (FourAndTwo, 1, false, Obstacle::Upgrade),
        (FourAndTwo, 2, true, Obstacle::Consent),
        (TwoAndOne, 1, true, Obstacle::Consent),
    ] {
        cloud.disks.iter_mut().for_each(|disk| disk.member.zone = disk.member.node % zones);
        cloud.scheme = Scheme { code, is_recorded, converts_all: false };
        cloud.settle();
        assert_eq!(cloud.model().obstacle(), Some(obstacle));
        assert_eq!(cloud.used_bytes(), replicated_bytes);
    }
    cloud.scheme.converts_all = true;
    let Model { topology, map, scheme, mut disks, groups, .. } = cloud.model();
    disks[0].contact = Contact::Outdated;
    assert_eq!(Model::new(topology, map, scheme, disks, groups).obstacle(), Some(Obstacle::Upgrade));

    cloud.settle();

    cloud.assert_converged();
}

#[test]
fn returned_node_is_degraded_until_it_has_caught_up() {
    let mut cloud = equal_nodes(3, Copies, 10);
    for node in [1, 2] {
        cloud.switch(node, false, State::Active);
        assert_eq!(cloud.upload(10), 10);
        cloud.switch(node, true, State::Active);
    }
    let model = cloud.model();
    assert_eq!(model.loss(&cloud.census(&model), &[0, 1]).lost_bytes, 10 * BLOCK_BYTES);
    assert_eq!((health(&cloud).degraded_bytes, health(&cloud).tolerance), (20 * BLOCK_BYTES, 1));

    cloud.settle();

    assert_eq!((health(&cloud).degraded_bytes, health(&cloud).tolerance), (0, 2));
    cloud.switch(2, false, State::Active);
    let model = cloud.model();
    let loss = model.loss(&cloud.census(&model), &[0, 1]);
    assert_eq!((loss.unreadable_bytes, loss.lost_bytes), (40 * BLOCK_BYTES, 0));
}
