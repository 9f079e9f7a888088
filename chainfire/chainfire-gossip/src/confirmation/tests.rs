//! A judge before a registry of one service.

use super::*;

const NODE: NodeId = NodeId(1);

/// A judge, what is committed, and the time.
struct FailureDetector {
    judge: FailureConfirmer,
    census: Census,
    down: BTreeSet<NodeId>,
    now: Duration,
}

impl FailureDetector {
    fn new(instances: u64) -> Self {
        let census = Census::from([("flashdns".to_owned(), (1..=instances).map(NodeId).collect())]);
        Self {
            judge: FailureConfirmer::new(Rules::default()),
            census,
            down: BTreeSet::new(),
            now: Duration::ZERO,
        }
    }

    /// Goes on until something other than a question comes up, while `node`s that `live` names answer at once.
    fn until_verdict(&mut self, live: &[NodeId]) -> Option<Step> {
        for _ in 0..2000 {
            for step in self.judge.step(self.now, &self.census, &self.down) {
                match step {
                    Step::Ask(question) if live.contains(&question.node) => {
                        self.judge.answered(self.now, question)
                    }
                    Step::Ask(question) => self.judge.silent(self.now, question),
                    verdict => return Some(verdict),
                }
            }
            self.now += Duration::from_millis(10);
        }
        None
    }
}

#[test]
fn node_that_answers_once_is_not_condemned_and_is_looked_at_again() {
    let mut detector = FailureDetector::new(3);
    detector.judge.hint(detector.now, NODE);
    assert_eq!(detector.until_verdict(&[NODE]), None);
    assert_eq!(
        detector.until_verdict(&[]),
        Some(Step::Propose(NODE, Verdict::Failed)),
        "gossip still doubts it"
    );
}

#[test]
fn proposal_is_made_again_until_it_is_committed_and_taken_back_when_the_node_answers() {
    let mut detector = FailureDetector::new(3);
    detector.judge.hint(detector.now, NODE);
    assert_eq!(detector.until_verdict(&[]), Some(Step::Propose(NODE, Verdict::Failed)));
    detector.now += Duration::from_millis(1);
    assert_eq!(detector.until_verdict(&[]), Some(Step::Propose(NODE, Verdict::Failed)));
    detector.down.insert(NODE);
    assert_eq!(detector.until_verdict(&[]), None);
    assert_eq!(detector.until_verdict(&[NODE]), Some(Step::Propose(NODE, Verdict::Alive)));
    detector.down.clear();
    assert_eq!(detector.until_verdict(&[]), None);
    assert!(detector.judge.cases.is_empty());
}

#[test]
fn node_that_returns_before_its_verdict_is_committed_is_not_condemned_again() {
    let mut detector = FailureDetector::new(3);
    detector.judge.hint(detector.now, NODE);
    assert_eq!(detector.until_verdict(&[]), Some(Step::Propose(NODE, Verdict::Failed)));
    detector.judge.returned(detector.now, NODE);
    assert_eq!(detector.until_verdict(&[]), None);
    detector.down.insert(NODE);
    assert_eq!(
        detector.until_verdict(&[NODE]),
        Some(Step::Propose(NODE, Verdict::Alive)),
        "the proposal came through"
    );
}

#[test]
fn nobody_is_condemned_unasked_whatever_the_rules() {
    let mut detector = FailureDetector::new(3);
    detector.judge =
        FailureConfirmer::new(Rules { questions: 0, again_after: Duration::ZERO, ..Rules::default() });
    detector.judge.hint(detector.now, NODE);
    assert_eq!(detector.until_verdict(&[NODE]), None);
    assert_eq!(detector.until_verdict(&[]), Some(Step::Propose(NODE, Verdict::Failed)));
}

#[test]
fn half_of_a_service_stays_however_many_are_silent() {
    let mut detector = FailureDetector::new(4);
    (1..=4).for_each(|node| detector.judge.hint(detector.now, NodeId(node)));
    for _ in 0..30 {
        if let Some(Step::Propose(node, Verdict::Failed)) = detector.until_verdict(&[]) {
            detector.down.insert(node);
        }
    }
    assert_eq!(detector.down.len(), 2);
}

#[test]
fn question_whose_end_was_noticed_late_does_not_count() {
    let mut detector = FailureDetector::new(3);
    detector.judge.hint(detector.now, NODE);
    for _ in 0..100 {
        for step in detector.judge.step(detector.now, &detector.census, &detector.down) {
            let Step::Ask(question) = step else { panic!("{step:?}") };
            detector.judge.silent(detector.now + Duration::from_secs(5), question);
        }
        detector.now += Duration::from_secs(5);
    }
}

#[test]
fn new_judge_takes_over_what_is_committed() {
    let mut detector = FailureDetector::new(3);
    detector.down.insert(NODE);
    assert_eq!(detector.until_verdict(&[NODE]), Some(Step::Propose(NODE, Verdict::Alive)));
}

#[test]
fn nobody_asks_after_a_node_that_is_of_no_interest() {
    let mut detector = FailureDetector::new(3);
    detector.judge.hint(detector.now, NODE);
    detector.judge.forget(NODE);
    assert_eq!(detector.judge.step_at(), None);
}

#[test]
fn farewell_needs_no_proof() {
    let mut detector = FailureDetector::new(1);
    detector.judge.left(detector.now, NODE);
    assert_eq!(detector.until_verdict(&[NODE]), Some(Step::Propose(NODE, Verdict::Left)));
}

#[test]
fn node_that_flaps_is_kept_down_for_longer() {
    let mut detector = FailureDetector::new(3);
    let flap = |detector: &mut FailureDetector| {
        detector.judge.hint(detector.now, NODE);
        assert_eq!(detector.until_verdict(&[]), Some(Step::Propose(NODE, Verdict::Failed)));
        detector.down.insert(NODE);
        let failed_at = detector.now;
        while detector.until_verdict(&[NODE]) != Some(Step::Propose(NODE, Verdict::Alive)) {}
        detector.down.clear();
        detector.judge.step(detector.now, &detector.census, &detector.down);
        detector.now - failed_at
    };
    let times = (0..4).map(|_| flap(&mut detector)).collect::<Vec<_>>();
    assert!(times[2] < Duration::from_secs(2) && times[3] > Duration::from_secs(20), "{times:?}");
}
