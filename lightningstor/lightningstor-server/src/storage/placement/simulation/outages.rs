//! Compares the predicted effects of outages with the blocks that the cloud can read.

use std::collections::BTreeSet;

use rand::RngExt as _;

use super::{Cloud, SCHEMES, add_node};
use crate::storage::placement::{Effect, ErasureCode, Power, State};

const NO_NODES: [usize; 2] = [usize::MAX; 2];

/// Checks the prediction for one lost node and one that is switched off. Returns the effects that occur.
fn check_outage(cloud: &Cloud, lost: usize, off: usize) -> BTreeSet<Effect> {
    let model = cloud.model();
    let outage = cloud.disks.iter().map(|disk| match disk.member.node {
        node if node == lost => Power::Lost,
        node if node == off || !disk.is_on => Power::Off,
        _ => Power::On,
    });
    let outage: Vec<_> = outage.collect();
    let all_on = cloud.disks.iter().all(|disk| disk.is_on);
    let mut effects = BTreeSet::new();
    for (group, blocks) in cloud.groups.iter().enumerate() {
        for pieces in blocks.iter().map(|block| &block.pieces) {
            let effect = model.effect(group, &cloud.visible(pieces), &outage);
            let actual =
                match [[lost, off], [lost; 2], NO_NODES].map(|nodes| cloud.is_readable(pieces, nodes)) {
                    [true, ..] => Effect::Readable,
                    [_, true, _] => Effect::Unavailable,
                    [.., true] => Effect::Lost,
                    _ => Effect::AlreadyBroken,
                };
            // The contents of silent disks are presumed, so only readability is exact with them.
            assert_eq!(effect == Effect::Readable, actual == Effect::Readable, "{pieces:?} {outage:?}");
            assert!(effect == actual || !all_on, "{effect:?}: {pieces:?} {outage:?}");
            effects.insert(effect);
        }
    }
    let loss = model.outage_loss(&cloud.census(&model), &outage);
    let is_affected = effects.contains(&Effect::Unavailable) || effects.contains(&Effect::Lost);
    if all_on {
        assert_eq!(loss.unreadable_bytes > 0, is_affected);
        assert_eq!(loss.lost_bytes > 0, effects.contains(&Effect::Lost));
    } else {
        assert!(loss.unreadable_bytes > 0 || model.may_hide_blocks(&outage) || !is_affected);
    }
    effects
}

/// Switches a node, or replaces one of its disks by an empty one.
fn disturb(cloud: &mut Cloud) {
    let disk = cloud.rng.random_range(0..cloud.disks.len());
    let node = cloud.disks[disk].member.node;
    match cloud.rng.random_range(0..5) {
        0 => cloud.switch(node, false, State::Active),
        1 => cloud.switch(node, false, State::Offline),
        2 if cloud.disks[disk].is_on => {
            cloud.remove_disk(disk);
            cloud.add_disk(node, 60);
        }
        _ => {
            for disk in &mut cloud.disks {
                disk.is_on = true;
                disk.member.state = State::Active;
            }
        }
    }
}

#[test]
fn predicted_effects_match_readability() {
    let mut effects = BTreeSet::new();
    for seed in 0..photon_testkit::cases(15_usize, 600) {
        println!("seed {seed}");
        let nodes = 3 + seed % 5;
        let mut cloud = Cloud::new(seed as u64, 32, SCHEMES[seed % 3]);
        (0..nodes).for_each(|node| add_node(&mut cloud, node));
        cloud.settle();
        cloud.fill_to(40);
        for _ in 0..10 {
            disturb(&mut cloud);
            cloud.round(0.3);
            cloud.upload(4);
            let lost = cloud.rng.random_range(0..nodes);
            let off = cloud.rng.random_range(0..nodes);
            effects.extend(check_outage(&cloud, lost, off));
        }
    }
    assert_eq!(effects.len(), 4, "{effects:?}");
}

#[test]
fn missing_disk_of_running_node_does_not_return() {
    let mut cloud = Cloud::with_layout(8, ErasureCode::TwoAndOne, &[&[50], &[50], &[50]]);
    cloud.upload(10);
    cloud.switch(2, false, State::Offline);
    let model = cloud.model();
    let loss = |power| model.outage_loss(&cloud.census(&model), &[Power::Lost, Power::On, power]);

    assert_eq!(loss(Power::Off).lost_bytes, 0);
    assert_eq!(loss(Power::On).lost_bytes, 10 * super::BLOCK_BYTES);
}
