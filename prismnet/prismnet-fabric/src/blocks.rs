//! Allocates blocks of NAT ports to the nodes that share an external address.
//!
//! An answer to such an address may come to any of them, and the port says to whom it belongs. All machines find the same by themselves, since they
//! take turns (as in Google's Maglev): each one takes the next block that it likes best. So all have equally many, and who comes or goes changes little
//! for the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use crate::{rows::Block, sets::Seal};

/// Of 64 ports each.
const BLOCKS: u32 = 1_024;
/// Those below have ports that are not given out to anybody who does not send from them.
const FIRST: u32 = 16;

/// What others give out, as a machine sees them: [`crate::rows::Rows::blocks`].
pub fn blocks(own: IpAddr, others: &BTreeSet<IpAddr>) -> BTreeMap<u32, Block> {
    let owners = owners(others.iter().copied().chain([own]).collect());
    let ours = owners.iter().filter(|(block, machine)| **block >= FIRST && **machine == own);
    let ours: Vec<u32> = ours.map(|(block, _)| *block).collect();
    let mut turns = ours.iter().copied().cycle();
    let theirs = owners.into_iter().filter(|(_, machine)| *machine != own);
    theirs.map(|(block, machine)| (block, Block { machine, instead: turns.next().unwrap_or(0) })).collect()
}

fn owners(machines: BTreeSet<IpAddr>) -> BTreeMap<u32, IpAddr> {
    let mut wishes: Vec<_> = machines.into_iter().map(|machine| (machine, order(machine))).collect();
    let mut owners = BTreeMap::new();
    while !wishes.is_empty() {
        for (machine, wishes) in &mut wishes {
            let Some(block) = wishes.find(|block| !owners.contains_key(block)) else { return owners };
            owners.insert(block, *machine);
        }
    }
    owners
}

/// All blocks, in an order of the machine's own.
fn order(machine: IpAddr) -> impl Iterator<Item = u32> {
    let mut seal = Seal::new(b"host");
    let address = match machine {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    };
    seal.add(&address.octets());
    let [a, b, c, d, ..] = seal.number().to_be_bytes();
    let (first, step) = (u32::from_be_bytes([0, 0, a, b]), u32::from_be_bytes([0, 0, c, d]));
    // An odd step comes to each of them, as their number is a power of 2.
    (0..BLOCKS).map(move |turn| (first + turn * (step | 1)) % BLOCKS)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn machines(count: u8) -> BTreeSet<IpAddr> {
        (1..=count).map(|host| Ipv4Addr::new(192, 0, 2, host).into()).collect()
    }

    #[test]
    fn machines_agree_and_have_equally_many() {
        let all = machines(10);
        let mut owners = BTreeMap::new();
        for own in &all {
            let others = &all - &BTreeSet::from([*own]);
            let theirs = blocks(*own, &others);
            assert!([102, 103].contains(&(1_024 - theirs.len())), "{own} has {}", theirs.len());
            assert!(
                theirs.values().all(|block| block.instead >= FIRST && !theirs.contains_key(&block.instead))
            );
            for (number, block) in theirs {
                assert_eq!(*owners.entry(number).or_insert(block.machine), block.machine);
            }
        }
        assert_eq!(owners.len(), 1_024);
        assert!(blocks([192, 0, 2, 1].into(), &BTreeSet::new()).is_empty());
    }

    #[test]
    fn who_goes_changes_little_for_the_others() {
        let (before, after) = (owners(machines(20)), owners(machines(19)));
        let kept = before.iter().filter(|(block, machine)| after[*block] == **machine).count();
        assert!(kept > 800, "{kept} of 1,024 blocks stay where they were");
        // Programs of all versions must agree, or answers would go astray.
        assert_eq!(after[&500], IpAddr::from([192, 0, 2, 2]));
    }
}
