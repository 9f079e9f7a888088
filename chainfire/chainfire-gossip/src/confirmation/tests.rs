//! Tests the failure confirmer against a registry with one service.

use super::*;

const NODE: NodeId = NodeId(1);

/// A confirmer with simulated committed state and a fake clock.
struct FailureDetector {
    confirmer: FailureConfirmer,
    census: Census,
    down: BTreeSet<NodeId>,
    now: Duration,
}

impl FailureDetector {
    fn new(instances: u64) -> Self {
        let census = Census::from([("flashdns".to_owned(), (1..=instances).map(NodeId).collect())]);
        Self {
            confirmer: FailureConfirmer::new(Rules::default()),
            census,
            down: BTreeSet::new(),
            now: Duration::ZERO,
        }
    }

    /// Runs until the confirmer returns a step other than a probe. Nodes in `live` respond immediately.
    fn until_verdict(&mut self, live: &[NodeId]) -> Option<Step> {
        for _ in 0..2000 {
            for step in self.confirmer.step(self.now, &self.census, &self.down) {
                match step {
                    Step::Ask(probe) if live.contains(&probe.node) => {
                        self.confirmer.answered(self.now, probe)
                    }
                    Step::Ask(probe) => self.confirmer.silent(self.now, probe),
                    verdict => return Some(verdict),
                }
            }
            self.now += Duration::from_millis(10);
        }
        None
    }
}

#[test]
fn responsive_node_stays_up_and_is_rechecked() {
    let mut detector = FailureDetector::new(3);
    detector.confirmer.hint(detector.now, NODE);
    assert_eq!(detector.until_verdict(&[NODE]), None);
    assert_eq!(
        detector.until_verdict(&[]),
        Some(Step::Propose(NODE, Verdict::Failed)),
        "the failure hint is still open"
    );
}

#[test]
fn verdict_is_reproposed_until_committed_and_cleared_on_recovery() {
    let mut detector = FailureDetector::new(3);
    detector.confirmer.hint(detector.now, NODE);
    assert_eq!(detector.until_verdict(&[]), Some(Step::Propose(NODE, Verdict::Failed)));
    detector.now += Duration::from_millis(1);
    assert_eq!(detector.until_verdict(&[]), Some(Step::Propose(NODE, Verdict::Failed)));
    detector.down.insert(NODE);
    assert_eq!(detector.until_verdict(&[]), None);
    assert_eq!(detector.until_verdict(&[NODE]), Some(Step::Propose(NODE, Verdict::Alive)));
    detector.down.clear();
    assert_eq!(detector.until_verdict(&[]), None);
    assert!(detector.confirmer.cases.is_empty());
}

#[test]
fn recovery_before_commit_stops_reproposal() {
    let mut detector = FailureDetector::new(3);
    detector.confirmer.hint(detector.now, NODE);
    assert_eq!(detector.until_verdict(&[]), Some(Step::Propose(NODE, Verdict::Failed)));
    detector.confirmer.returned(detector.now, NODE);
    assert_eq!(detector.until_verdict(&[]), None);
    detector.down.insert(NODE);
    assert_eq!(
        detector.until_verdict(&[NODE]),
        Some(Step::Propose(NODE, Verdict::Alive)),
        "the stale verdict was committed and must be cleared"
    );
}

#[test]
fn node_is_probed_at_least_once_with_zero_settings() {
    let mut detector = FailureDetector::new(3);
    detector.confirmer =
        FailureConfirmer::new(Rules { questions: 0, again_after: Duration::ZERO, ..Rules::default() });
    detector.confirmer.hint(detector.now, NODE);
    assert_eq!(detector.until_verdict(&[NODE]), None);
    assert_eq!(detector.until_verdict(&[]), Some(Step::Propose(NODE, Verdict::Failed)));
}

#[test]
fn at_most_half_of_a_service_is_marked_down() {
    let mut detector = FailureDetector::new(4);
    (1..=4).for_each(|node| detector.confirmer.hint(detector.now, NodeId(node)));
    for _ in 0..30 {
        if let Some(Step::Propose(node, Verdict::Failed)) = detector.until_verdict(&[]) {
            detector.down.insert(node);
        }
    }
    assert_eq!(detector.down.len(), 2);
}

#[test]
fn late_timeout_is_ignored() {
    let mut detector = FailureDetector::new(3);
    detector.confirmer.hint(detector.now, NODE);
    for _ in 0..100 {
        for step in detector.confirmer.step(detector.now, &detector.census, &detector.down) {
            let Step::Ask(probe) = step else { panic!("{step:?}") };
            detector.confirmer.silent(detector.now + Duration::from_secs(5), probe);
        }
        detector.now += Duration::from_secs(5);
    }
}

#[test]
fn new_confirmer_resumes_from_committed_state() {
    let mut detector = FailureDetector::new(3);
    detector.down.insert(NODE);
    assert_eq!(detector.until_verdict(&[NODE]), Some(Step::Propose(NODE, Verdict::Alive)));
}

#[test]
fn forgotten_node_is_not_probed() {
    let mut detector = FailureDetector::new(3);
    detector.confirmer.hint(detector.now, NODE);
    detector.confirmer.forget(NODE);
    assert_eq!(detector.confirmer.step_at(), None);
}

#[test]
fn graceful_leave_needs_no_confirmation() {
    let mut detector = FailureDetector::new(1);
    detector.confirmer.left(detector.now, NODE);
    assert_eq!(detector.until_verdict(&[NODE]), Some(Step::Propose(NODE, Verdict::Left)));
}

#[test]
fn flapping_node_stays_down_longer() {
    let mut detector = FailureDetector::new(3);
    let flap = |detector: &mut FailureDetector| {
        detector.confirmer.hint(detector.now, NODE);
        assert_eq!(detector.until_verdict(&[]), Some(Step::Propose(NODE, Verdict::Failed)));
        detector.down.insert(NODE);
        let failed_at = detector.now;
        while detector.until_verdict(&[NODE]) != Some(Step::Propose(NODE, Verdict::Alive)) {}
        detector.down.clear();
        detector.confirmer.step(detector.now, &detector.census, &detector.down);
        detector.now - failed_at
    };
    let downtimes = (0..4).map(|_| flap(&mut detector)).collect::<Vec<_>>();
    assert!(downtimes[2] < Duration::from_secs(2) && downtimes[3] > Duration::from_secs(20), "{downtimes:?}");
}
