//! Simulates elections with packet loss and partitions, on a virtual clock.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::metadata::addresses::Announcement;

const TICK: Duration = Duration::from_millis(50);
/// The maximum time from a node's failure until its addresses are served again.
const FAILOVER_TIME_MAX: Duration = Duration::from_millis(700);

/// Simulated nodes on one network, and ChainFire's leases.
struct Simulation {
    now: Duration,
    nodes: Vec<Option<Election>>,
    addresses: BTreeMap<IpAddr, FloatingAddress>,
    /// No heartbeats are delivered between nodes.
    is_partitioned: bool,
    /// The heartbeat loss rate.
    loss_per_mille: u32,
    /// The holder and expiry of each address's lease.
    leases: BTreeMap<IpAddr, (usize, Duration)>,
    random: StdRng,
}

impl Simulation {
    fn new(count: usize, loss_per_mille: u32, seed: u64) -> Self {
        Self::with_pools(count, loss_per_mille, seed, false)
    }

    /// With `has_open_pool`, every second address is from a pool without a list of nodes.
    fn with_pools(count: usize, loss_per_mille: u32, seed: u64, has_open_pool: bool) -> Self {
        let names: Vec<String> = (0..count).map(|number| number.to_string()).collect();
        let mut addresses = BTreeMap::new();
        for number in 0..count {
            let mut nodes = names.clone();
            nodes.rotate_left(number);
            if has_open_pool && number % 2 == 1 {
                nodes.clear();
            }
            let address = IpAddr::from([10, 0, 0, u8::try_from(number).unwrap()]);
            let announcement = Announcement::Arp;
            addresses.insert(
                address,
                FloatingAddress { pool: "lan".to_owned(), interface: "eth0".to_owned(), nodes, announcement },
            );
        }
        let mut sim = Self {
            now: Duration::from_secs(100),
            nodes: Vec::new(),
            addresses,
            is_partitioned: false,
            loss_per_mille,
            leases: BTreeMap::new(),
            random: StdRng::seed_from_u64(seed),
        };
        for number in 0..count {
            sim.nodes.push(None);
            sim.start(number);
        }
        sim
    }

    fn start(&mut self, number: usize) {
        let mut election = Election::new(number.to_string(), self.now);
        election.set_addresses(&self.addresses, &BTreeSet::new(), self.now);
        self.nodes[number] = Some(election);
    }

    fn tick(&mut self) {
        self.now += TICK;
        let heartbeats: Vec<Option<Heartbeat>> =
            (0..self.nodes.len()).map(|number| self.heartbeat(number)).collect();
        for (from, heartbeat) in heartbeats.iter().enumerate() {
            let Some(heartbeat) = heartbeat else { continue };
            for to in 0..self.nodes.len() {
                let is_lost = self.random.random_range(0..1_000) < self.loss_per_mille
                    || self.is_partitioned && from != to;
                if let Some(election) = self.nodes[to].as_mut().filter(|_| !is_lost) {
                    election.receive_heartbeat(heartbeat, self.now);
                }
            }
        }
        for election in self.nodes.iter_mut().flatten() {
            election.step(self.now);
        }
        self.settle_leases();
    }

    /// A node's heartbeat, which is sent on every second tick, as in production.
    fn heartbeat(&self, number: usize) -> Option<Heartbeat> {
        let is_due = (self.now.as_millis() / TICK.as_millis()).is_multiple_of(2);
        let election = self.nodes[number].as_ref().filter(|_| is_due)?;
        Some(Heartbeat { held: election.held(), ..Heartbeat::new("photon", &number.to_string()) })
    }

    fn settle_leases(&mut self) {
        for (number, election) in self.nodes.iter_mut().enumerate() {
            let Some(election) = election else { continue };
            let disputed = election.disputed();
            for address in self.addresses.keys() {
                let lease = self.leases.get(address).filter(|(_, until)| *until > self.now).copied();
                let is_own = lease.is_none_or(|(holder, _)| holder == number);
                if disputed.contains(address) {
                    if is_own {
                        self.leases.insert(*address, (number, self.now + Duration::from_secs(3)));
                    }
                    election.set_lease(*address, if is_own { Lease::Own } else { Lease::OtherNode });
                } else if lease.is_some() && is_own {
                    self.leases.remove(address);
                }
            }
        }
    }

    /// The nodes that hold each address.
    fn holders(&self) -> Vec<Vec<usize>> {
        let holds = |election: &Option<Election>, address: &IpAddr| {
            let mut held = election.iter().flat_map(Election::held);
            held.any(|claim| claim.address == *address)
        };
        let holders_of = |address| {
            let nodes = self.nodes.iter().enumerate();
            nodes.filter(|(_, election)| holds(election, address)).map(|(number, _)| number).collect()
        };
        self.addresses.keys().map(holders_of).collect()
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
fn first_node_in_order_takes_address() {
    let mut sim = Simulation::new(3, 0, 1);
    sim.run(Duration::from_secs(1));
    assert_eq!(sim.holders(), [[0], [1], [2]]);
}

#[test]
fn failover_is_timely_and_does_not_fail_back() {
    for seed in 0..100 {
        let mut sim = Simulation::new(4, 5, seed);
        sim.run(Duration::from_secs(10));
        let victim = sim.random.random_range(0..4);
        sim.nodes[victim] = None;
        sim.run(FAILOVER_TIME_MAX);
        assert!(sim.each_has_one_holder(), "seed {seed}: {:?}", sim.holders());
        let before = sim.holders();
        sim.start(victim);
        for _ in 0..400 {
            sim.tick();
            assert_eq!(sim.holders(), before, "seed {seed}");
        }
    }
}

#[test]
fn lease_resolves_ownership_during_partition() {
    for seed in 0..20 {
        let mut sim = Simulation::new(3, 0, seed);
        sim.run(Duration::from_secs(10));
        let before = sim.holders();
        sim.is_partitioned = true;
        sim.run(LEASE_EXPIRY_WAIT * 2);
        assert_eq!(sim.holders(), before, "seed {seed}: the lease holder keeps the address");
        sim.is_partitioned = false;
        sim.run(Duration::from_secs(2));
        assert_eq!(sim.holders(), before, "seed {seed}");
    }
}

#[test]
fn stalled_node_releases_address_taken_by_another() {
    let mut sim = Simulation::new(2, 0, 3);
    sim.run(Duration::from_secs(1));
    let stalled = sim.nodes[0].take();
    sim.run(Duration::from_secs(5));
    assert_eq!(sim.holders(), [[1], [1]]);
    sim.nodes[0] = stalled;
    sim.run(Duration::from_secs(1));
    assert_eq!(sim.holders(), [[1], [1]]);
}

#[test]
fn next_node_takes_address_if_first_fails() {
    let mut sim = Simulation::new(2, 0, 4);
    let address = IpAddr::from([10, 0, 0, 0]);
    for _ in 0..40 {
        sim.tick();
        let now = sim.now;
        let first = sim.nodes[0].as_mut().unwrap();
        if first.held().iter().any(|claim| claim.address == address) {
            first.record_failure(address, now);
        }
    }
    assert_eq!(sim.holders(), [[1], [1]]);
}

#[test]
fn successor_wins_the_election() {
    for survivors in 1..16 {
        let is_alive = |number: usize| survivors & (1 << number) != 0;
        let mut sim = Simulation::with_pools(4, 0, 1, true);
        (0..40).for_each(|_| sim.tick());
        for number in (0..4).filter(|number| !is_alive(*number)) {
            sim.nodes[number] = None;
        }
        (0..200).for_each(|_| sim.tick());

        for ((address, floating), holders) in sim.addresses.iter().zip(sim.holders()) {
            let alive = ["0", "1", "2", "3"].into_iter().filter(|name| is_alive(name.parse().unwrap()));
            let expected = successor(*address, floating, alive).unwrap();
            assert_eq!(holders, [expected.parse::<usize>().unwrap()]);
        }
    }
}

#[test]
fn address_leaves_a_node_without_interface_and_does_not_return() {
    let mut sim = Simulation::new(2, 0, 1);
    (0..40).for_each(|_| sim.tick());
    let address = IpAddr::from([10, 0, 0, 0]);
    assert_eq!(sim.holders()[0], [0]);

    for has_interface in [false, true] {
        sim.nodes[0].as_mut().unwrap().set_has_interface(address, has_interface);
        (0..200).for_each(|_| sim.tick());
        assert_eq!(sim.holders()[0], [1]);
    }
}
