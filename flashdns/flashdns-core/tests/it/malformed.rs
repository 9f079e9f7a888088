//! Randomized tests with malformed packets and zone files. Set `FLASHDNS_SEED` to vary the inputs.

use std::sync::atomic::{AtomicU64, Ordering};

use flashdns_core::{Name, present};

use crate::{
    helpers::{query, with_edns},
    packet_invariants::{Harness, check_packet},
};

const RANDOM_PACKETS: u64 = 250_000;
const MUTATED_PACKETS: u64 = 900_000;
const RANDOM_FILES: u64 = 150_000;
const SEED: u64 = 0x5eed_0d15;

/// A minimal random number generator: fast, and reproducible regardless of dependency versions.
struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        // SplitMix64 (Steele, Lea, Flood 2014).
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    fn below(&mut self, limit: usize) -> usize {
        usize::try_from(self.next() % limit.max(1) as u64).unwrap()
    }

    fn octet(&mut self) -> u8 {
        self.next().to_le_bytes()[0]
    }
}

fn seed() -> u64 {
    std::env::var("FLASHDNS_SEED").ok().map_or(SEED, |seed| seed.parse().unwrap())
}

fn on_all_cores(total: u64, run: impl Fn(&mut Rng, &mut Harness, &mut Vec<u8>) + Sync) {
    let seed = seed();
    let next = AtomicU64::new(0);
    const CHUNK: u64 = 1000;
    let work = || {
        let mut harness = Harness::new();
        let mut packet = Vec::new();
        loop {
            let chunk = next.fetch_add(CHUNK, Ordering::Relaxed);
            if chunk >= total {
                return;
            }
            let mut rng = Rng(seed ^ chunk << 16);
            (0..CHUNK).for_each(|_| run(&mut rng, &mut harness, &mut packet));
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
}

#[test]
fn random_packets_get_valid_reply_or_none() {
    on_all_cores(RANDOM_PACKETS, |rng, harness, packet| {
        packet.clear();
        let length = rng.below(80);
        packet.extend((0..length).map(|_| rng.octet()));
        check_packet(harness, packet);
    });
}

fn valid_queries() -> Vec<Vec<u8>> {
    let names = [
        "example",
        "www.example",
        "nope.example",
        "a.example",
        "x.d.example",
        "loop.example",
        "q.grow.example",
        "q.w.example",
        "q.v.example",
        "h.sub.example",
        "sub.example",
        "y.z.example",
        "_s._tcp.example",
        "out.example",
        "big.example",
        "other",
        ".",
        "a.b.c.d.e.f.g.example",
    ];
    let types = ["A", "AAAA", "NS", "SOA", "MX", "TXT", "CNAME", "DS", "SRV", "ANY", "AXFR", "OPT"];
    let pairs =
        names.iter().flat_map(|name| types.iter().map(move |rtype| query(&format!("{name} {rtype}"))));
    pairs
        .flat_map(|query| [with_edns(query.clone(), 4096, 0), with_edns(query.clone(), 700, 1), query])
        .collect()
}

fn mutate(rng: &mut Rng, packet: &mut Vec<u8>) {
    match rng.below(8) {
        0 => packet.truncate(rng.below(packet.len() + 1)),
        1 => packet.extend((0..rng.below(40)).map(|i| i as u8)),
        2 if packet.len() > 14 => {
            // Insert a compression pointer to a random low offset.
            let offset = rng.below(packet.len() - 1);
            packet[offset] = 0xc0;
            packet[offset + 1] = rng.octet() % 64;
        }
        3 if packet.len() > 12 => packet[4 + rng.below(8)] = rng.octet() % 4,
        4 if packet.len() > 3 => packet[2 + rng.below(2)] = rng.octet(),
        5 => {
            let tail = packet[rng.below(packet.len() + 1)..].to_vec();
            packet.extend(tail);
        }
        _ if !packet.is_empty() => {
            let offset = rng.below(packet.len());
            packet[offset] = if rng.below(2) == 0 { rng.octet() } else { packet[offset] ^ 1 << rng.below(8) };
        }
        _ => (),
    }
}

#[test]
fn mutated_queries_get_valid_reply_or_none() {
    let valid = valid_queries();
    on_all_cores(MUTATED_PACKETS, |rng, harness, packet| {
        packet.clear();
        packet.extend_from_slice(&valid[rng.below(valid.len())]);
        for _ in 0..rng.below(4) {
            mutate(rng, packet);
        }
        check_packet(harness, packet);
    });
}

#[test]
fn random_zone_files_do_not_panic() {
    const TOKENS: [&str; 36] = [
        " ",
        "\n",
        "\t",
        "\r",
        "(",
        ")",
        "\"",
        "\\",
        ";",
        "@",
        "a",
        ".",
        "a.b",
        "*",
        "1",
        "300",
        "IN",
        "CH",
        "A",
        "TXT",
        "CNAME",
        "MX",
        "SOA",
        "CAA",
        "HTTPS",
        "NSEC",
        "DNSKEY",
        "\\#",
        "0102",
        "192.0.2.1",
        "$ORIGIN",
        "$TTL",
        "$INCLUDE",
        "\u{e9}",
        "\\300",
        "key=\"v",
    ];
    let apex: Name = "example".parse().unwrap();
    on_all_cores(RANDOM_FILES, |rng, _, packet| {
        packet.clear();
        for _ in 0..rng.below(24) {
            packet.extend_from_slice(TOKENS[rng.below(TOKENS.len())].as_bytes());
            if rng.below(2) == 0 {
                packet.push(b' ');
            }
        }
        let text = std::str::from_utf8(packet).unwrap();
        let result = std::panic::catch_unwind(|| present::parse_file(text, &apex).map(|file| file.records));
        assert!(result.is_ok(), "{text:?}");
        for rtype in [1, 5, 6, 15, 16, 48, 65, 257] {
            let result = std::panic::catch_unwind(|| present::parse_data(rtype, text, &apex));
            assert!(result.is_ok(), "{rtype} {text:?}");
        }
    });
}
