//! Tests the prediction for the stores, and the search for the tolerance.

use super::*;
use crate::problems::quorum::tests::rows;

const NAMES: [&str; 5] = ["m1", "m2", "m3", "m4", "m5"];

fn loss_of(lost: &[&str]) -> NodeLoss {
    NodeLoss::new(NAMES.map(|name| Node::new(name, "")).into(), lost)
}

#[test]
fn quorum_follows_the_real_votes() {
    for (members, lost, departure, expected) in [
        ("VVV", &["m2"][..], Departure::PowerLoss, "unaffected"),
        ("VVV", &["m1"], Departure::PowerLoss, "failing_over"),
        ("VVv", &["m2"], Departure::PowerLoss, "unavailable"),
        ("VVv", &["m3", "m4"], Departure::PowerLoss, "unaffected"),
        ("VVL", &["m2"], Departure::PowerLoss, "unavailable"),
        ("VV", &["m2"], Departure::Removal, "unaffected"),
        ("VV", &["m1", "m2"], Departure::PowerLoss, "lost"),
        ("", &["m1"], Departure::PowerLoss, "unknown"),
    ] {
        let mut processes = rows("flaredb", members);
        if let Some(first) = processes.first_mut() {
            first.role = "leader".to_owned();
        }
        let mut loss = loss_of(lost);

        check_quorum(&mut loss, &processes, departure);

        assert_eq!(loss.has_quorum("flaredb"), !["unavailable", "lost"].contains(&expected));
        let check = report::summarize(loss);
        assert_eq!(check.kinds[0].outcome, expected, "{members} without {lost:?}");
        assert_eq!(check.is_safe, ["unaffected", "failing_over"].contains(&expected));
    }
}

#[test]
fn voter_in_maintenance_has_no_vote() {
    let mut loss = loss_of(&["m2"]);
    loss.nodes[2].is_absent = true;

    check_quorum(&mut loss, &rows("chainfire", "VVV"), Departure::PowerLoss);

    assert!(!loss.has_quorum("chainfire"));
    assert_eq!(report::summarize(loss).absent_nodes, ["m3"]);
}

/// An instance that is affected once all of its nodes are lost.
struct Instance {
    nodes: &'static [&'static str],
    outcome: Outcome,
    is_expected: bool,
}

impl tolerance::Check for Instance {
    async fn without(&self, names: &[&str]) -> NodeCheck {
        let mut loss = loss_of(names);
        if self.nodes.iter().all(|node| names.contains(node)) {
            let mut impact = Impact::new(Kind::Instances, self.outcome, "db", "reason").with_ids("", "1");
            impact.is_expected = self.is_expected;
            loss.earlier.push(impact);
        }
        report::summarize(loss)
    }
}

#[tokio::test]
async fn weakest_resource_sets_the_tolerance() {
    for (nodes, outcome, is_expected, failures, text) in [
        (&["m5"][..], Outcome::FailingOver, false, 2, "the cloud tolerates 2 failures"),
        (&["m5"], Outcome::Lost, false, 0, "no failure; without m5, instance db: lost (reason)"),
        (&["m5"], Outcome::Lost, true, 2, "2 failures, except for 1 resource without failover"),
        (&["m2", "m5"], Outcome::Unavailable, false, 1, "1 failure; without m2 and m5, instance db"),
        (&["m1"], Outcome::Unknown, false, 0, "tolerance is unknown; without m1"),
        (&["m1", "m2"], Outcome::Unspecified, false, 1, "1 failure or more; without m1 and m2"),
    ] {
        let instance = Instance { nodes, outcome, is_expected };

        let tolerance = tolerance::search(&instance, Quorum::new(5, 5), &NAMES).await;

        assert_eq!(tolerance.failures, failures, "{tolerance:?}");
        assert!(tolerance.summary.contains(text), "{tolerance:?}");
    }
}
