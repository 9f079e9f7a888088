//! Tests that only real votes count.

use photon_projects::Machine;

use super::*;
use crate::{build_roster, credentials::NODE_KEY, problems::processes::Health};

/// The voters `m1`, `m2` and so on.
pub(crate) fn nodes(count: usize) -> Vec<Machine> {
    let node = |number: u8| Machine {
        number: number.into(),
        name: format!("m{number}"),
        address: [10, 0, 0, number].into(),
        voter: true,
        may_vote: true,
        keys: [(NODE_KEY.to_owned(), format!("key{number}"))].into(),
        joined_unix_ms: 0,
    };
    (1..).take(count).map(node).collect()
}

/// One member per letter: `V` is a voter and `L` a learner. Those in lower case do not answer.
pub(crate) fn rows(store: &str, states: &str) -> Vec<ProcessRow> {
    let endpoint = |index: usize| format!("https://10.0.0.{}:1", index + 1);
    let member = |(index, state)| Member { endpoint: endpoint(index), is_voter: matches!(state, 'V' | 'v') };
    let row = |(index, state): (usize, char)| ProcessRow {
        process: store.to_owned(),
        node: Some(format!("m{}", index + 1)),
        endpoint: endpoint(index),
        health: if state.is_uppercase() { Health::Ready } else { Health::NoAnswer },
        members: states.char_indices().map(member).filter(|_| state.is_uppercase()).collect(),
        ..ProcessRow::default()
    };
    states.char_indices().map(row).collect()
}

#[test]
fn weaker_store_sets_the_tolerance() {
    let roster = build_roster(&nodes(3)).machines;
    for (flaredb, chainfire, tolerance, expected) in [
        ("VVV", "VVV", Some(1), ""),
        ("VVV", "VVVL", Some(1), ""),
        ("VVV", "VVL", Some(0), "learner/chainfire/m3 quorum/cloud"),
        ("VVl", "VVV", Some(0), "learner/flaredb/m3 quorum/cloud"),
        ("VV", "VVV", Some(0), "learner/flaredb/m3 quorum/cloud"),
        ("vVV", "vVL", None, "learner/chainfire/m3 quorum/cloud"),
        ("VVV", "vvv", None, "quorum/cloud"),
    ] {
        let rows = [rows("flaredb", flaredb), rows("chainfire", chainfire)].concat();
        let ids: Vec<_> = check(&rows, &roster).into_iter().map(|problem| problem.id).collect();
        assert_eq!(Quorum::from_rows(&rows, &roster).unwrap().failure_tolerance(), tolerance);
        assert_eq!(ids.join(" "), expected, "{flaredb} {chainfire}");
    }
}
