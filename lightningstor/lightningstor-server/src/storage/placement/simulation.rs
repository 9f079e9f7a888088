//! Runs the model through random histories. [`Cloud`] checks every upload and repair.

mod cases;
mod cloud;
mod growth;
mod outages;

use rand::RngExt as _;

use self::cloud::BLOCK_BYTES;
pub(super) use self::cloud::Cloud;
use super::{ErasureCode, State};

const SCHEMES: [ErasureCode; 3] = [ErasureCode::FourAndTwo, ErasureCode::TwoAndOne, ErasureCode::Copies];

fn add_node(cloud: &mut Cloud, node: usize) {
    for _ in 0..cloud.rng.random_range(1..=2) {
        let blocks = cloud.rng.random_range(30..90);
        cloud.add_disk(node, blocks);
    }
}

/// Repairs a little and with failures, or until nothing is left to do.
fn pass_time(cloud: &mut Cloud) {
    for _ in 0..cloud.rng.random_range(0..3) {
        cloud.round(0.6);
        cloud.upload(3);
    }
    if cloud.rng.random_bool(0.4) {
        cloud.settle();
    }
}

/// Returns whether all blocks survive the loss of a node, and checks the model's answers.
fn can_lose(cloud: &Cloud, node: usize) -> bool {
    let model = cloud.model();
    let census = cloud.census(&model);
    let unreadable = cloud.blocks().filter(|block| !cloud.is_readable(&block.pieces, [node; 2])).count();
    assert!(model.loss(&census, &cloud.disks_of(node)).unreadable_bytes >= unreadable as u64 * BLOCK_BYTES);
    let tolerance = model.health(&census).tolerance;
    assert!(
        cloud.blocks().all(|block| cloud.fatal_failures(&block.pieces) > tolerance),
        "{tolerance} is too high"
    );
    unreadable == 0
}

fn drain(cloud: &mut Cloud, disk: usize) {
    cloud.disks[disk].member.state = State::Draining;
    pass_time(cloud);
    if cloud.disks[disk].used_bytes == 0 {
        cloud.remove_disk(disk);
    } else {
        cloud.disks[disk].member.state = State::Active;
    }
}

fn run(seed: u64, nodes: usize, events: usize) {
    println!("seed {seed}, {nodes} nodes");
    let mut cloud = Cloud::new(seed, 32 + 6 * nodes, SCHEMES[usize::try_from(seed % 3).unwrap()]);
    (0..nodes).for_each(|node| add_node(&mut cloud, node));
    cloud.settle();
    let percent = [95, 88, 95, 60][usize::try_from(seed % 4).unwrap()];
    cloud.fill_to(percent);
    for new_node in nodes..nodes + events {
        let disk = cloud.rng.random_range(0..cloud.disks.len());
        let node = cloud.disks[disk].member.node;
        match cloud.rng.random_range(0..9) {
            0 | 1 if can_lose(&cloud, node) => {
                for state in [State::Active, State::Offline] {
                    cloud.switch(node, false, state);
                    cloud.upload(5);
                    pass_time(&mut cloud);
                }
                can_lose(&cloud, cloud.disks[0].member.node);
                cloud.switch(node, true, State::Active);
            }
            2 if can_lose(&cloud, node) => {
                let blocks = cloud.disks[disk].member.weight;
                cloud.remove_disk(disk);
                pass_time(&mut cloud);
                cloud.add_disk(node, blocks);
            }
            3 if can_lose(&cloud, node) => {
                cloud.disks_of(node).into_iter().rev().for_each(|disk| cloud.remove_disk(disk));
                pass_time(&mut cloud);
                add_node(&mut cloud, new_node);
            }
            4 | 5 if cloud.model().check_drain(disk, false).is_ok() => drain(&mut cloud, disk),
            6 => cloud.scheme.code = SCHEMES[cloud.rng.random_range(0..3)],
            7 => add_node(&mut cloud, new_node),
            _ => {
                cloud.delete(0.2);
                cloud.fill_to(percent);
            }
        }
        pass_time(&mut cloud);
    }
    cloud.settle();
    // With enough space in every node, nothing may be left to do.
    cloud.delete(0.5);
    for disk in &mut cloud.disks {
        disk.capacity *= 5;
    }
    cloud.settle();
    cloud.assert_converged();
    assert_eq!(cloud.upload(5), 5);
}

#[test]
fn small_clouds_converge_without_losing_redundancy() {
    for seed in 0..photon_testkit::cases(10, 200) {
        run(seed, 3 + usize::try_from(seed % 5).unwrap(), 10);
    }
}

#[test]
fn large_clouds_converge_without_losing_redundancy() {
    for seed in 0..photon_testkit::cases(1, 23) {
        run(seed, 30 - usize::try_from(seed).unwrap(), photon_testkit::cases(5, 10));
    }
}
