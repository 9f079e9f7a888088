//! Grows and shrinks clouds whose disks differ up to a thousandfold.

use rand::RngExt as _;

use super::{BLOCK_BYTES, Cloud, SCHEMES, cloud::Disk};
use crate::storage::placement::{
    ErasureCode::{self, Copies, FourAndTwo, TwoAndOne},
    Limit, Preference, Promise, Shortage, State, Tradeoff,
};

const GROUPS: usize = 128;
const DISK_BLOCKS_MIN: u64 = 4;

/// A cloud whose nodes join one after the other. The layout has the sizes of each node's disks, in blocks.
fn grown(seed: u64, code: ErasureCode, layout: &[&[u64]]) -> Cloud {
    let mut cloud = Cloud::new(seed, GROUPS, code);
    cloud.preference = Some(Preference::Automatic);
    cloud.scheme.converts_all = code != TwoAndOne;
    for (node, sizes) in layout.iter().enumerate() {
        join(&mut cloud, node, sizes);
    }
    cloud
}

fn join(cloud: &mut Cloud, node: usize, sizes: &[u64]) {
    sizes.iter().for_each(|blocks| cloud.add_disk(node, *blocks));
    cloud.settle();
}

fn usable_blocks(cloud: &Cloud) -> usize {
    usize::try_from(cloud.model().usable_bytes() / BLOCK_BYTES).unwrap()
}

fn tradeoff(cloud: &Cloud) -> Option<Tradeoff> {
    cloud.model().tradeoff(cloud.preference.unwrap())
}

fn choose_space(cloud: &mut Cloud, copies_max: usize) -> Result<(), Shortage> {
    cloud.adopt_promise(&cloud.model().prefer_space(copies_max)?);
    cloud.preference = Some(Preference::Space { copies_max });
    cloud.settle();
    Ok(())
}

fn choose_copies(cloud: &mut Cloud, copies_min: usize) -> Result<(), Shortage> {
    cloud.adopt_promise(&cloud.model().prefer_copies(copies_min)?);
    cloud.preference = Some(Preference::Copies);
    cloud.settle();
    Ok(())
}

/// A size between [`DISK_BLOCKS_MIN`] and a thousand times that, with each order of magnitude equally likely.
fn random_size(cloud: &mut Cloud) -> u64 {
    let factor = [1, 10, 100][cloud.rng.random_range(0..3)];
    DISK_BLOCKS_MIN * factor * cloud.rng.random_range(1..=10)
}

fn upload_some(cloud: &mut Cloud) {
    let percent = [0, 2, 20, 70][cloud.rng.random_range(0..4)];
    cloud.upload(usable_blocks(cloud) * percent / 100);
}

/// The fewest failures of devices and of nodes that make each block unreadable.
fn fatal_failures(cloud: &Cloud) -> Vec<[usize; 2]> {
    let units: [fn(&Disk) -> usize; 2] = [|disk| disk.member.device, |disk| disk.member.node];
    cloud.blocks().map(|block| units.map(|unit| cloud.fatal_failures_of(&block.pieces, unit))).collect()
}

/// Adds disks to a node, and checks that uploads continue and that no block is less safe at any moment.
fn check_join(cloud: &mut Cloud, node: usize, sizes: &[u64]) {
    let promise = cloud.promise;
    let could_upload = usable_blocks(cloud) >= 50;
    let promised = [promise.domains, if promise.spans_nodes { promise.domains } else { 1 }];
    let before = fatal_failures(cloud);
    let old_disks = cloud.disks.len();
    sizes.iter().for_each(|blocks| cloud.add_disk(node, *blocks));

    for _ in 0..3 {
        cloud.round(0.6);
        assert!(!could_upload || cloud.fork().upload(1) == 1, "the join stops uploads");
    }
    cloud.settle();

    assert!(!could_upload || cloud.fork().upload(1) == 1, "the join has stopped uploads");
    assert!(cloud.promise.copies >= promise.copies, "{promise:?} fell to {:?}", cloud.promise);
    for (before, after) in before.into_iter().zip(fatal_failures(cloud)) {
        let is_as_safe = (0..2).all(|unit| after[unit] >= before[unit].min(promised[unit]));
        assert!(is_as_safe, "a block fell from {before:?} to {after:?}");
    }
    match cloud.preference {
        Some(Preference::Space { copies_max }) => assert!(cloud.promise.copies <= copies_max),
        _ if cloud.promise.copies == 1 => {
            assert!(cloud.disks[old_disks..].iter().all(|disk| disk.used_bytes == 0), "sole copies moved");
            assert!(tradeoff(cloud).is_some(), "a standby is not reported");
        }
        _ => {}
    }
}

/// Checks that the reported space can be filled, and that the reported failures can happen, also after that.
fn check_reports(cloud: &Cloud) {
    let mut cloud = cloud.fork();
    let usable = usable_blocks(&cloud);
    for is_filled in [false, true] {
        if is_filled {
            let accepted = cloud.upload(usable);
            // Each disk may be left with a part of a block.
            let is_true = accepted + cloud.disks.len() >= usable * 95 / 100;
            assert!(is_true, "{accepted} of {usable} blocks with {:?} on {:?}", cloud.promise, cloud.disks);
        }
        let model = cloud.model();
        let tolerance = model.health(&cloud.census(&model)).tolerance;
        assert!(cloud.blocks().all(|block| cloud.fatal_failures(&block.pieces) > tolerance));
    }
}

/// Drains a disk if the model admits that, or else loses its node if all data survives that.
fn shrink(cloud: &mut Cloud) {
    let disk = cloud.rng.random_range(0..cloud.disks.len());
    let node = cloud.disks[disk].member.node;
    let model = cloud.model();
    let tolerates_node = cloud.promise.spans_nodes && model.health(&cloud.census(&model)).tolerance > 0;
    if tolerates_node && cloud.rng.random_bool(0.5) {
        cloud.disks_of(node).into_iter().rev().for_each(|disk| cloud.remove_disk(disk));
    } else if model.check_drain(disk, true).is_ok() {
        cloud.disks[disk].member.state = State::Leaving;
        cloud.settle();
        match cloud.disks[disk].used_bytes {
            0 => cloud.remove_disk(disk),
            _ => cloud.disks[disk].member.state = State::Active,
        }
    }
    cloud.settle();
    assert!(cloud.promise.copies <= cloud.disks.len());
    assert!(cloud.blocks().all(|block| cloud.fatal_failures(&block.pieces) > 0), "a block is lost");
}

/// Follows the advice in one of its two ways.
fn decide(cloud: &mut Cloud) {
    let Some(Tradeoff { limit, copies_min, copies_max, .. }) = tradeoff(cloud) else { return };
    if limit == (Limit::Copies { fits: false }) || cloud.rng.random_bool(0.5) {
        choose_space(cloud, copies_max).unwrap();
        assert_eq!(tradeoff(cloud), None);
    } else {
        choose_copies(cloud, copies_min).unwrap();
        assert!(cloud.promise.domains >= copies_min);
    }
}

#[test]
fn unequal_clouds_grow_and_shrink_within_their_promise() {
    for seed in 0..photon_testkit::cases(18_usize, 600) {
        println!("seed {seed}");
        let mut cloud = grown(seed as u64, SCHEMES[seed % 3], &[]);
        let first = random_size(&mut cloud);
        join(&mut cloud, 0, &[first]);
        for new_node in 1..9 {
            upload_some(&mut cloud);
            cloud.settle();
            let sizes = [random_size(&mut cloud), random_size(&mut cloud)];
            match cloud.rng.random_range(0..10) {
                0..=3 => check_join(&mut cloud, new_node, &sizes[..1]),
                4 => check_join(&mut cloud, new_node, &sizes),
                5 => {
                    let node = cloud.disks[0].member.node;
                    check_join(&mut cloud, node, &sizes[..1]);
                }
                6 | 7 => shrink(&mut cloud),
                8 => decide(&mut cloud),
                _ => {
                    cloud.delete(0.7);
                    cloud.settle();
                }
            }
            check_reports(&cloud);
        }
    }
}

/// The bytes that fit `copies` times into disks of different nodes, found by bisection.
fn capacity(disks: &[Disk], copies: u64) -> u64 {
    let sizes: Vec<_> = disks.iter().map(|disk| disk.used_bytes + disk.space().upload_bytes()).collect();
    let fits = |bytes: u64| sizes.iter().map(|size| bytes.min(*size)).sum::<u64>() >= copies * bytes;
    (0..40).rev().fold(0, |bytes, bit| if fits(bytes | 1 << bit) { bytes | 1 << bit } else { bytes })
}

#[test]
fn promise_rises_exactly_if_a_fifth_remains() {
    let mut outcomes = [0; 3];
    for seed in 0..photon_testkit::cases(30, 600) {
        println!("seed {seed}");
        let mut cloud = grown(seed, Copies, &[]);
        let first = random_size(&mut cloud);
        join(&mut cloud, 0, &[first]);
        upload_some(&mut cloud);
        let stored = cloud.blocks().count() as u64 * BLOCK_BYTES;
        let free_before = cloud.model().usable_bytes();
        let mut expected = 1;
        for node in 1..4 {
            let size = random_size(&mut cloud);
            join(&mut cloud, node, &[size]);

            let free = |copies| capacity(&cloud.disks, copies).checked_sub(stored);
            if expected == 1 && node >= 1 && free(2).is_some_and(|free| free * 5 >= free_before) {
                expected = 2;
            }
            if expected == 2 && node >= 2 && free(3).is_some_and(|bytes| Some(bytes * 5) >= free(2)) {
                expected = 3;
            }
            assert_eq!(cloud.promise.copies, expected, "{:?}", cloud.disks);
            assert_eq!(
                tradeoff(&cloud).is_none_or(|found| found.limit == Limit::Space),
                expected > node.min(2)
            );
            outcomes[expected - 1] += 1;
        }
    }
    assert!(outcomes.iter().all(|count| *count > 0), "{outcomes:?}");
}

#[test]
fn equal_disks_reach_the_redundancy_of_their_number() {
    for (nodes, disks) in [(1, 2), (1, 3), (1, 6), (2, 1), (2, 2), (3, 1), (3, 2), (6, 1)] {
        let sizes = vec![300; disks];
        let mut cloud = grown(1, FourAndTwo, &[&sizes]);
        cloud.upload(100);

        (1..nodes).for_each(|node| join(&mut cloud, node, &sizes));

        let by_number = Cloud::with_layout(1, FourAndTwo, &vec![&sizes[..]; nodes]).model();
        assert_eq!(cloud.promise, by_number.topology.promise(), "{nodes} nodes of {disks} disks");
        assert_eq!(cloud.model().target(), by_number.target());
        assert_eq!(tradeoff(&cloud), None);
        cloud.assert_converged();
    }
}

#[test]
fn small_disk_beside_two_large_ones_reaches_two_copies() {
    let layouts: [&[&[u64]]; 4] =
        [&[&[48], &[512], &[512]], &[&[512], &[48], &[512]], &[&[512], &[512], &[48]], &[&[48, 512, 512]]];
    for layout in layouts {
        let mut cloud = grown(1, FourAndTwo, layout);
        let small = cloud.disks.iter().position(|disk| disk.member.weight == 48).unwrap();

        let limit = Limit::Copies { fits: true };
        assert_eq!(tradeoff(&cloud), Some(Tradeoff { disk: small, limit, copies_min: 3, copies_max: 2 }));
        assert_eq!((cloud.promise.copies, cloud.upload(500)), (2, 500), "{layout:?}");
        cloud.settle();
        cloud.assert_converged();
        assert_eq!(choose_copies(&mut cloud, 3), Err(Shortage::Space));
    }
}

#[test]
fn mirror_beside_a_full_node_takes_uploads_with_one_node_off() {
    let mut cloud = grown(1, Copies, &[&[512], &[512], &[4]]);
    cloud.upload(100);
    cloud.disks[2].capacity = cloud.disks[2].used_bytes;
    cloud.switch(1, false, State::Active);

    assert_eq!(cloud.upload(10), 10);
}

#[test]
fn choice_of_space_admits_a_small_node_and_holds() {
    let mut cloud = grown(1, Copies, &[&[512]]);
    cloud.upload(100);
    join(&mut cloud, 1, &[48]);
    assert_eq!(cloud.disks[1].used_bytes, 0);
    let before = usable_blocks(&cloud);

    choose_space(&mut cloud, 1).unwrap();

    assert!(cloud.disks[1].used_bytes > 0 && usable_blocks(&cloud) > before + 40);
    join(&mut cloud, 2, &[512]);
    assert_eq!((cloud.promise.copies, tradeoff(&cloud)), (1, None));
    cloud.preference = Some(Preference::Automatic);
    cloud.settle();
    assert_eq!(cloud.promise.copies, 2);
    cloud.assert_converged();
}

#[test]
fn upgraded_cloud_keeps_its_promise_and_gets_advice() {
    for code in [Copies, TwoAndOne] {
        let mut cloud = Cloud::with_layout(GROUPS, code, &[&[20], &[512], &[512]]);
        let stored = cloud.upload(100);
        cloud.preference = Some(Preference::Automatic);
        cloud.settle();
        assert_eq!(cloud.promise, Promise::FULL);
        let expected = Tradeoff { disk: 0, limit: Limit::Space, copies_min: 3, copies_max: 2 };
        assert_eq!(tradeoff(&cloud), Some(expected));

        choose_space(&mut cloud, 2).unwrap();

        cloud.assert_converged();
        assert_eq!(cloud.upload(400), 400, "after {stored} blocks of {code:?}");
    }
}

#[test]
fn small_node_leaves_the_erasure_code_of_a_single_node() {
    let mut cloud = grown(1, FourAndTwo, &[&[100; 6]]);
    cloud.upload(300);
    let used_bytes = cloud.used_bytes();

    join(&mut cloud, 1, &[10]);

    assert_eq!((cloud.model().target(), cloud.used_bytes()), (FourAndTwo, used_bytes));
    assert_eq!(tradeoff(&cloud).map(|found| found.disk), Some(6));
}

#[test]
fn removal_lowers_the_promise_before_the_next_join() {
    let mut cloud = grown(1, Copies, &[&[512], &[512], &[512]]);
    cloud.upload(100);

    cloud.remove_disk(2);
    join(&mut cloud, 3, &[48]);

    assert_eq!((cloud.promise.copies, cloud.upload(300)), (2, 300));
}

#[test]
fn returning_disk_keeps_data_that_fits_nowhere_else() {
    let mut cloud = grown(1, Copies, &[&[512]]);
    cloud.upload(300);
    cloud.add_disk(1, 48);
    // A restore onto the small node has dropped the large disk's record.
    cloud.disks[0].member.is_standby = true;
    cloud.disks[1].member.is_standby = false;

    cloud.settle();

    assert_eq!(cloud.upload(100), 100);
}

#[test]
fn folders_on_one_device_are_one_failure_domain() {
    let mut cloud = Cloud::with_layout(GROUPS, TwoAndOne, &[&[100; 3]]);
    cloud.disks.iter_mut().for_each(|disk| disk.member.device = 0);

    let model = cloud.model();

    assert_eq!((model.target(), model.health(&cloud.census(&model)).tolerance), (Copies, 0));
}
