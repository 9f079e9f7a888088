//! Generates random zones that every authoritative server accepts, and queries that hit their edge cases.
//!
//! Names draw on a small set of labels, so that wildcards, empty non-terminals, delegations, aliases and
//! missing names lie close together.

use std::{collections::BTreeMap, fmt::Write as _};

use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};

use crate::dns::Query;

const LABELS: [&str; 6] = ["a", "b", "c", "d", "*", "A"];
const TYPES: [u16; 17] = [1, 2, 5, 6, 12, 15, 16, 18, 28, 33, 36, 39, 43, 64, 65, 257, 65_280];
const OWNERS_MAX: usize = 14;

/// A generated zone.
#[derive(Debug)]
pub(super) struct Zone {
    /// The zone's name, with a trailing dot.
    pub(super) name: String,
    /// The zone file.
    pub(super) text: String,
    owners: Vec<String>,
}

/// The kind of records at an owner name, which restricts the records allowed at and below that name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Records,
    Cname,
    Dname,
    Delegation,
}

impl Zone {
    /// Generates a zone named `zone{number}.test.`.
    pub(super) fn random(rng: &mut StdRng, number: usize) -> Self {
        let name = format!("zone{number}.test.");
        let mut owners: BTreeMap<String, Kind> = BTreeMap::new();
        for _ in 0..rng.random_range(3..OWNERS_MAX) {
            let owner = random_relative_name(rng, 4);
            let kind = random_kind(rng, &owner);
            // Names are case-insensitive, and no name may exist below a delegation or a DNAME.
            let folded = owner.to_ascii_lowercase();
            let fits = owners.iter().all(|(other, other_kind)| {
                can_coexist(&folded, kind, &other.to_ascii_lowercase(), *other_kind)
            });
            if fits {
                owners.insert(owner, kind);
            }
        }
        let mut text = format!(
            "$ORIGIN {name}\n$TTL 300\n@ 3600 IN SOA ns1 hostmaster 1 7200 900 1209600 60\n@ 3600 IN NS ns1\n\
             ns1 3600 IN A 192.0.2.53\n"
        );
        for (owner, kind) in &owners {
            append_records(rng, &mut text, owner, *kind, &owners);
        }
        let owners = owners.into_keys().map(|owner| format!("{owner}.{name}")).collect();
        Self { name, text, owners }
    }

    /// Generates a query, usually for an existing name or one close to it in the tree.
    pub(super) fn random_query(&self, rng: &mut StdRng) -> Query {
        let owner = self.owners.choose(rng).unwrap_or(&self.name);
        let name = match rng.random_range(0..10) {
            0 => self.name.clone(),
            1..5 => owner.clone(),
            5 => format!("{}.{owner}", LABELS.choose(rng).unwrap_or(&"a")),
            6 => owner.split_once('.').map_or_else(|| self.name.clone(), |(_, parent)| parent.to_owned()),
            7 => format!("x.{}.{owner}", LABELS.choose(rng).unwrap_or(&"a")),
            _ => format!("{}.{}", random_relative_name(rng, 4), self.name),
        };
        let name = if name.ends_with(&self.name) { name } else { self.name.clone() };
        Query::new(&name, *TYPES.choose(rng).unwrap_or(&1))
    }
}

fn random_relative_name(rng: &mut StdRng, depth_max: usize) -> String {
    let depth = rng.random_range(1..=depth_max);
    let mut labels: Vec<&str> = (0..depth).map(|_| *LABELS.choose(rng).unwrap_or(&"a")).collect();
    // `*` is a wildcard only as the first label. It is legal elsewhere, but servers warn about it.
    for label in labels.iter_mut().skip(1) {
        if *label == "*" {
            *label = "d";
        }
    }
    labels.join(".")
}

fn random_kind(rng: &mut StdRng, owner: &str) -> Kind {
    match rng.random_range(0..10) {
        0..5 => Kind::Records,
        5..7 => Kind::Cname,
        7 if !owner.starts_with('*') => Kind::Dname,
        8 | 9 if !owner.starts_with('*') => Kind::Delegation,
        _ => Kind::Records,
    }
}

/// Whether one zone may contain both owner names.
fn can_coexist(owner: &str, kind: Kind, other: &str, other_kind: Kind) -> bool {
    let below = |upper: &str, lower: &str| lower.ends_with(&format!(".{upper}"));
    let hides_subtree = |kind| matches!(kind, Kind::Delegation | Kind::Dname);
    owner != other
        && !(hides_subtree(kind) && below(owner, other))
        && !(hides_subtree(other_kind) && below(other, owner))
}

fn append_records(
    rng: &mut StdRng,
    text: &mut String,
    owner: &str,
    kind: Kind,
    owners: &BTreeMap<String, Kind>,
) {
    let mut target = || {
        let known: Vec<&String> = owners.keys().collect();
        match rng.random_range(0..4) {
            0 => "elsewhere.example.".to_owned(),
            1 => random_relative_name(rng, 3),
            _ => known.choose(rng).map_or_else(|| "ns1".to_owned(), |name| (*name).clone()),
        }
    };
    let lines = match kind {
        Kind::Cname => vec![format!("CNAME {}", target())],
        Kind::Dname => vec![format!("DNAME {}", target()), "A 192.0.2.39".to_owned()],
        Kind::Delegation => vec![format!("NS ns.{owner}"), "NS ns.elsewhere.example.".to_owned()],
        Kind::Records => {
            let mx = format!("MX 10 {}", target());
            let srv = format!("SRV 0 5 443 {}", target());
            let https = format!("HTTPS 1 {} alpn=h2", target());
            let afsdb = format!("AFSDB 1 {}", target());
            let kx = format!("KX 1 {}", target());
            random_nonempty_subset(
                rng,
                &[
                    "A 192.0.2.1",
                    "A 192.0.2.2",
                    "AAAA 2001:db8::1",
                    "TXT \"text\" \"two\"",
                    &mx,
                    &srv,
                    &https,
                    &afsdb,
                    &kx,
                    "SVCB 1 . port=53",
                    "CAA 0 issue \"ca.example\"",
                    "TYPE65280 \\# 2 abcd",
                ],
            )
        }
    };
    for line in lines {
        // Writing to a String cannot fail.
        let _infallible = writeln!(text, "{owner} IN {line}");
    }
    if kind == Kind::Delegation {
        let _infallible = writeln!(text, "ns.{owner} IN A 192.0.2.54");
    }
}

fn random_nonempty_subset(rng: &mut StdRng, lines: &[&str]) -> Vec<String> {
    let mut chosen: Vec<_> =
        lines.iter().filter(|_| rng.random_ratio(1, 3)).map(|line| (*line).to_owned()).collect();
    if chosen.is_empty() {
        chosen.push("A 192.0.2.3".to_owned());
    }
    chosen
}
