//! The retry policy: decides whether, where and when to retry a failed attempt. No I/O.

use std::time::Duration;

/// An error from one node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{endpoint}: {message}")]
pub struct NodeError {
    /// The node's endpoint.
    pub endpoint: String,
    /// The error message from the node or the transport.
    pub message: String,
}

impl NodeError {
    /// Creates the error for a node that did not respond in time.
    pub fn no_answer(endpoint: &str, elapsed: Duration) -> Self {
        let message = format!("no answer within {} ms", elapsed.as_millis());
        Self { endpoint: endpoint.to_owned(), message }
    }
}

/// The constructors that a client library's error type must provide.
pub trait CallError {
    /// The request was not applied: no node could serve it before the deadline.
    fn unavailable(source: NodeError) -> Self;
    /// The request may or may not have been applied.
    fn indeterminate(source: NodeError) -> Self;
}

/// The classification of a failed attempt.
#[derive(Debug)]
pub enum Outcome<E> {
    /// The request was rejected, and any other node would reject it too.
    Refused(E),
    /// Not applied: the request must go to the leader. Holds the leader's address if the node knew it.
    Redirected(Option<String>),
    /// Not applied: connecting to the node failed.
    Unreachable,
    /// Not applied: the node cannot serve the request now.
    Unavailable,
    /// Not applied: the node is overloaded.
    Busy,
    /// The request may or may not have been applied.
    Unknown,
}

/// Whether a request is safe to retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safety {
    /// Safe: the request is read-only.
    Read,
    /// Safe: the request carries an idempotency id or a timestamp.
    Idempotent,
    /// The request could take effect twice, so it is retried only if it was definitely not applied.
    Once,
}

/// The target of the next attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// The leader, at this address.
    Leader(String),
    /// Another node.
    Other,
    /// The same node.
    Same,
}

/// The decision after a failed attempt.
#[derive(Debug)]
pub enum Verdict<E> {
    /// Retry, either immediately (`None`) or after the backoff delay for the given round.
    Again(Next, Option<u32>),
    /// Stop retrying and return this error.
    End(E),
}

/// The retry state of one call.
#[derive(Debug)]
pub struct Attempts {
    safety: Safety,
    failures: u32,
    maybe_applied: bool,
    unreachable: Option<String>,
}

impl Attempts {
    /// Creates the state for a call with no attempts yet.
    pub fn new(safety: Safety) -> Self {
        Self { safety, failures: 0, maybe_applied: false, unreachable: None }
    }

    /// Records a failed attempt and decides whether and where to retry. `node_count` is the number of nodes
    /// that can be tried.
    pub fn judge<E: CallError>(
        &mut self,
        outcome: Outcome<E>,
        node_error: &NodeError,
        node_count: u32,
    ) -> Verdict<E> {
        let next = match outcome {
            Outcome::Refused(error) => return Verdict::End(self.rejection_error(error, node_error)),
            Outcome::Unknown => {
                self.maybe_applied |= self.safety != Safety::Read;
                if self.safety == Safety::Once {
                    return Verdict::End(self.given_up(node_error.clone()));
                }
                Next::Other
            }
            Outcome::Redirected(Some(leader)) if !self.is_unreachable(&leader) => Next::Leader(leader),
            Outcome::Unreachable => {
                self.unreachable = Some(node_error.endpoint.clone());
                Next::Other
            }
            Outcome::Redirected(_) | Outcome::Unavailable => Next::Other,
            Outcome::Busy => Next::Same,
        };
        let backs_off = next == Next::Same || self.failures >= node_count;
        // Try each node once without delay. After that, back off to give the cluster time to recover.
        let round = backs_off.then(|| self.failures.saturating_sub(node_count));
        self.failures = self.failures.saturating_add(1);
        Verdict::Again(next, round)
    }

    /// Returns the error to report when no time is left for another attempt.
    pub fn given_up<E: CallError>(&self, source: NodeError) -> E {
        if self.maybe_applied { E::indeterminate(source) } else { E::unavailable(source) }
    }

    /// Returns the error to report for a rejection, which does not prove that an earlier attempt without a
    /// response was not applied. (A conflict is a response, not a rejection: the server has taken the
    /// idempotency id into account.)
    fn rejection_error<E: CallError>(&self, error: E, node_error: &NodeError) -> E {
        if self.maybe_applied { E::indeterminate(node_error.clone()) } else { error }
    }

    /// Followers may redirect to a dead leader until the next election, and trying it again is pointless.
    fn is_unreachable(&self, leader: &str) -> bool {
        let normalize = |address: &str| address.trim_end_matches('/').to_owned();
        self.unreachable.as_ref().is_some_and(|endpoint| normalize(endpoint) == normalize(leader))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    fn error_at(endpoint: &str) -> NodeError {
        NodeError { endpoint: endpoint.to_owned(), message: "words".to_owned() }
    }

    #[derive(Debug)]
    pub(crate) enum TestError {
        NotFound,
        Unavailable,
        Indeterminate,
    }

    impl CallError for TestError {
        fn unavailable(_source: NodeError) -> Self {
            Self::Unavailable
        }

        fn indeterminate(_source: NodeError) -> Self {
            Self::Indeterminate
        }
    }

    fn rejection() -> Outcome<TestError> {
        Outcome::Refused(TestError::NotFound)
    }

    fn outcome(number: u8) -> Outcome<TestError> {
        match number {
            0 => Outcome::Redirected(Some("http://l".to_owned())),
            1 => Outcome::Redirected(None),
            2 => Outcome::Unreachable,
            3 => Outcome::Unavailable,
            4 => Outcome::Busy,
            _ => Outcome::Unknown,
        }
    }

    #[test]
    fn redirect_is_followed_immediately() {
        let mut attempts = Attempts::new(Safety::Once);
        let verdict = attempts.judge::<TestError>(
            Outcome::Redirected(Some("http://b".to_owned())),
            &error_at("http://a"),
            3,
        );
        assert!(matches!(verdict, Verdict::Again(Next::Leader(leader), None) if leader == "http://b"));
    }

    #[test]
    fn redirect_to_unreachable_leader_is_ignored() {
        let mut attempts = Attempts::new(Safety::Once);
        attempts.judge::<TestError>(Outcome::Unreachable, &error_at("http://a"), 3);
        let verdict = attempts.judge::<TestError>(
            Outcome::Redirected(Some("http://a/".to_owned())),
            &error_at("http://b"),
            3,
        );
        assert!(matches!(verdict, Verdict::Again(Next::Other, None)), "{verdict:?}");
    }

    #[test]
    fn unknown_outcome_of_non_idempotent_write_is_indeterminate() {
        let verdict =
            Attempts::new(Safety::Once).judge::<TestError>(Outcome::Unknown, &error_at("http://a"), 3);
        assert!(matches!(verdict, Verdict::End(TestError::Indeterminate)), "{verdict:?}");
    }

    #[test]
    fn busy_node_is_retried_after_backoff() {
        let verdict = Attempts::new(Safety::Once).judge::<TestError>(Outcome::Busy, &error_at("http://a"), 3);
        assert!(matches!(verdict, Verdict::Again(Next::Same, Some(0))), "{verdict:?}");
    }

    #[test]
    fn each_node_is_tried_before_first_backoff() {
        let mut attempts = Attempts::new(Safety::Read);
        let rounds: Vec<Option<u32>> = (0..5)
            .map(|_| match attempts.judge::<TestError>(Outcome::Unavailable, &error_at("http://a"), 3) {
                Verdict::Again(_, round) => round,
                Verdict::End(error) => panic!("{error:?}"),
            })
            .collect();
        assert_eq!(rounds, [None, None, None, Some(0), Some(1)]);
    }

    proptest! {
        #[test]
        fn possibly_applied_write_is_always_indeterminate(
            steps in prop::collection::vec(0..6_u8, 0..20),
            refused in any::<bool>(),
        ) {
            let mut attempts = Attempts::new(Safety::Idempotent);
            let unknown = steps.contains(&5);
            for step in steps {
                prop_assert!(matches!(attempts.judge(outcome(step), &error_at("http://a"), 3), Verdict::Again(..)));
            }
            let error: TestError = match attempts.judge(rejection(), &error_at("http://a"), 3) {
                Verdict::End(error) if refused => error,
                _ => attempts.given_up(error_at("http://a")),
            };
            prop_assert_eq!(matches!(error, TestError::Indeterminate), unknown);
        }

        #[test]
        fn read_is_retried_unless_rejected(steps in prop::collection::vec(0..6_u8, 0..20)) {
            let mut attempts = Attempts::new(Safety::Read);
            for step in steps {
                prop_assert!(matches!(attempts.judge(outcome(step), &error_at("http://a"), 3), Verdict::Again(..)));
            }
            prop_assert!(matches!(attempts.judge(rejection(), &error_at("http://a"), 3), Verdict::End(TestError::NotFound)), "refusal");
        }
    }
}
