//! Tests of the problems that follow from predicted node losses.

use super::*;

fn impact(kind: Kind, outcome: Outcome, name: &str) -> Impact {
    Impact::new(kind, outcome, name, "a reason").with_ids("default", name)
}

/// Records a prediction for `n1`, and returns the subjects of the problems.
fn observe(losses: &mut Losses, impacts: &[Impact], now: Instant) -> Vec<String> {
    let mut loss = NodeLoss::default();
    loss.earlier = impacts.to_vec();
    losses.is_whole = true;
    losses.nodes.entry("n1".to_owned()).or_default().record(loss, now);
    losses.release(now);
    let problems = losses.answers().into_values().flatten().flatten();
    problems.map(|problem| problem.name).collect()
}

#[test]
fn only_unexpected_stops_are_problems() {
    let mut expected = impact(Kind::Sites, Outcome::Unavailable, "expected");
    expected.is_expected = true;
    let impacts = [
        expected,
        impact(Kind::Sites, Outcome::FailingOver, "moving"),
        impact(Kind::Sites, Outcome::Unknown, "unknown"),
        impact(Kind::Nodes, Outcome::Unavailable, "n1"),
        impact(Kind::Sites, Outcome::Unavailable, "shop"),
    ];

    assert_eq!(observe(&mut Losses::default(), &impacts, Instant::now()), ["site shop"]);
}

#[test]
fn first_copy_of_a_disk_gets_time() {
    let impacts =
        [impact(Kind::Instances, Outcome::Lost, "db"), impact(Kind::Sites, Outcome::Unavailable, "shop")];
    let mut losses = Losses::default();
    let start = Instant::now();

    assert!(observe(&mut losses, &impacts, start).is_empty());
    assert_eq!(observe(&mut losses, &impacts, start + COPY_GRACE), ["instance db", "site shop"]);
}

#[test]
fn copying_after_an_absence_gets_time_and_hides_no_earlier_problem() {
    let impacts =
        [impact(Kind::Zones, Outcome::Unavailable, "a.test"), impact(Kind::Instances, Outcome::Lost, "db")];
    let start = Instant::now();
    let mut losses = Losses::default();
    observe(&mut losses, &impacts[..1], start);
    losses.absent_at = Some(start);
    losses.is_copying = true;

    observe(&mut losses, &impacts, start);
    assert_eq!(observe(&mut losses, &impacts, start + COPY_GRACE), ["zone a.test"]);
    assert_eq!(observe(&mut losses, &impacts, start + RECOVERY_GRACE), ["instance db", "zone a.test"]);
}

#[test]
fn problem_outlasts_a_missing_answer() {
    let mut losses = Losses::default();
    let now = Instant::now();
    observe(&mut losses, &[impact(Kind::Sites, Outcome::Unavailable, "shop")], now);

    assert_eq!(observe(&mut losses, &[impact(Kind::Sites, Outcome::Unknown, "")], now), ["site shop"]);
    assert!(observe(&mut losses, &[], now).is_empty());
}
