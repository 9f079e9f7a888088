//! Machines that hear each other, or do not, on a clock of the test's own.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::metadata::addresses::Announcement;

const TICK: Duration = Duration::from_millis(50);
/// From the death of a machine until its addresses are served again.
const SERVED_WITHIN: Duration = Duration::from_millis(700);

/// Some machines on one network, and ChainFire.
struct World {
    now: Duration,
    machines: Vec<Option<Election>>,
    addresses: BTreeMap<IpAddr, Floating>,
    /// The machines do not hear each other.
    is_cut: bool,
    /// Of a thousand beats.
    lost: u32,
    /// Who has the lease of each address, until when.
    leases: BTreeMap<IpAddr, (usize, Duration)>,
    random: StdRng,
}

impl World {
    fn new(count: usize, lost: u32, seed: u64) -> Self {
        let names: Vec<String> = (0..count).map(|number| number.to_string()).collect();
        let mut addresses = BTreeMap::new();
        for number in 0..count {
            let mut machines = names.clone();
            machines.rotate_left(number);
            let address = IpAddr::from([10, 0, 0, u8::try_from(number).unwrap()]);
            let announcement = Announcement::Arp;
            addresses.insert(address, Floating { interface: "eth0".to_owned(), machines, announcement });
        }
        let mut world = Self {
            now: Duration::from_secs(100),
            machines: Vec::new(),
            addresses,
            is_cut: false,
            lost,
            leases: BTreeMap::new(),
            random: StdRng::seed_from_u64(seed),
        };
        for number in 0..count {
            world.machines.push(None);
            world.start(number);
        }
        world
    }

    fn start(&mut self, number: usize) {
        let mut election = Election::new(number.to_string(), self.now);
        election.follow(&self.addresses, &BTreeSet::new(), self.now);
        self.machines[number] = Some(election);
    }

    fn tick(&mut self) {
        self.now += TICK;
        let beats: Vec<Option<Heartbeat>> =
            (0..self.machines.len()).map(|number| self.beat(number)).collect();
        for (from, beat) in beats.iter().enumerate() {
            let Some(beat) = beat else { continue };
            for to in 0..self.machines.len() {
                let is_lost = self.random.random_range(0..1_000) < self.lost || self.is_cut && from != to;
                if let Some(election) = self.machines[to].as_mut().filter(|_| !is_lost) {
                    election.hear(beat, self.now);
                }
            }
        }
        for election in self.machines.iter_mut().flatten() {
            election.step(self.now);
        }
        self.settle_leases();
    }

    /// Every second tick, as the machines do.
    fn beat(&self, number: usize) -> Option<Heartbeat> {
        let is_due = (self.now.as_millis() / TICK.as_millis()).is_multiple_of(2);
        let election = self.machines[number].as_ref().filter(|_| is_due)?;
        Some(Heartbeat { held: election.held(), ..Heartbeat::new("photon", &number.to_string()) })
    }

    fn settle_leases(&mut self) {
        for (number, election) in self.machines.iter_mut().enumerate() {
            let Some(election) = election else { continue };
            let disputed = election.disputed();
            for address in self.addresses.keys() {
                let found = self.leases.get(address).filter(|(_, until)| *until > self.now).copied();
                let is_own = found.is_none_or(|(holder, _)| holder == number);
                if disputed.contains(address) {
                    if is_own {
                        self.leases.insert(*address, (number, self.now + Duration::from_secs(3)));
                    }
                    election.note_lease(*address, if is_own { Lease::Own } else { Lease::Others });
                } else if found.is_some() && is_own {
                    self.leases.remove(address);
                }
            }
        }
    }

    /// Who has each address.
    fn holders(&self) -> Vec<Vec<usize>> {
        let has = |election: &Option<Election>, address: &IpAddr| {
            let mut held = election.iter().flat_map(Election::held);
            held.any(|claim| claim.address == *address)
        };
        let of = |address| {
            let machines = self.machines.iter().enumerate();
            machines.filter(|(_, election)| has(election, address)).map(|(number, _)| number).collect()
        };
        self.addresses.keys().map(of).collect()
    }

    fn run(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.tick();
        }
    }

    fn each_has_one_holder(&self) -> bool {
        self.holders().iter().all(|holders| holders.len() == 1)
    }
}

#[test]
fn first_machine_of_each_order_gets_the_address() {
    let mut world = World::new(3, 0, 1);
    world.run(Duration::from_secs(1));
    assert_eq!(world.holders(), [[0], [1], [2]]);
}

#[test]
fn address_of_a_dead_machine_is_served_in_time_and_stays_where_it_went() {
    for seed in 0..100 {
        let mut world = World::new(4, 5, seed);
        world.run(Duration::from_secs(10));
        let victim = world.random.random_range(0..4);
        world.machines[victim] = None;
        world.run(SERVED_WITHIN);
        assert!(world.each_has_one_holder(), "seed {seed}: {:?}", world.holders());
        let before = world.holders();
        world.start(victim);
        for _ in 0..400 {
            world.tick();
            assert_eq!(world.holders(), before, "seed {seed}");
        }
    }
}

#[test]
fn machines_that_do_not_hear_each_other_do_not_both_keep_an_address() {
    for seed in 0..20 {
        let mut world = World::new(3, 0, seed);
        world.run(Duration::from_secs(10));
        let before = world.holders();
        world.is_cut = true;
        world.run(SETTLED * 2);
        assert_eq!(world.holders(), before, "seed {seed}: whoever had the lease keeps the address");
        world.is_cut = false;
        world.run(Duration::from_secs(2));
        assert_eq!(world.holders(), before, "seed {seed}");
    }
}

#[test]
fn machine_that_has_slept_leaves_what_another_one_has_taken() {
    let mut world = World::new(2, 0, 3);
    world.run(Duration::from_secs(1));
    let sleeper = world.machines[0].take();
    world.run(Duration::from_secs(5));
    assert_eq!(world.holders(), [[1], [1]]);
    world.machines[0] = sleeper;
    world.run(Duration::from_secs(1));
    assert_eq!(world.holders(), [[1], [1]]);
}

#[test]
fn address_goes_on_to_the_next_machine_if_the_first_cannot_take_it() {
    let mut world = World::new(2, 0, 4);
    let address = IpAddr::from([10, 0, 0, 0]);
    for _ in 0..40 {
        world.tick();
        let now = world.now;
        let first = world.machines[0].as_mut().unwrap();
        if first.held().iter().any(|claim| claim.address == address) {
            first.note_failure(address, now);
        }
    }
    assert_eq!(world.holders(), [[1], [1]]);
}
