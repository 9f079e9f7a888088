//! Names the fault on the path to another node, from the results of probes. Pure.

use std::collections::VecDeque;

/// A fault is reported, and ends, after this many rounds in a row.
const ROUNDS_MIN: usize = 3;
const HISTORY_MAX: usize = 5;

/// The state of a path.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Verdict {
    #[default]
    Healthy,
    /// Something has failed, and the next round tests more.
    Suspect,
    /// Nothing passes, or the peer is off.
    Cut,
    /// Only guests' packets do not pass.
    Overlay,
    LargePackets,
    Loss,
    /// Only the ports of moves and replicas are closed.
    Ports,
}

/// How many probes of one size were sent, and how many were echoed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Echoes {
    pub(super) sent: usize,
    pub(super) received: usize,
}

/// The results of one round for one peer.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Round {
    pub(super) small: Echoes,
    pub(super) large: Echoes,
    /// Whether its API accepted a connection, if that was tried.
    pub(super) reaches_api: Option<bool>,
    /// Likewise for an ephemeral port.
    pub(super) reaches_port: Option<bool>,
}

impl Round {
    fn sent(&self) -> usize {
        self.small.sent + self.large.sent
    }

    fn lost(&self) -> usize {
        self.sent() - self.small.received - self.large.received
    }

    fn verdict(&self) -> Verdict {
        let unless_api_fails = |verdict, otherwise| match self.reaches_api {
            Some(true) => verdict,
            Some(false) => otherwise,
            None => Verdict::Suspect,
        };
        if self.lost() == self.sent() {
            unless_api_fails(Verdict::Overlay, Verdict::Cut)
        } else if self.large.received == 0 && self.small.received * 10 >= self.small.sent * 8 {
            Verdict::LargePackets
        } else if self.lost() > 0 {
            Verdict::Loss
        } else if self.reaches_port == Some(false) {
            // The program still echoes while the peer's process restarts.
            unless_api_fails(Verdict::Ports, Verdict::Healthy)
        } else {
            Verdict::Healthy
        }
    }
}

/// The recent rounds of one path.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The latest is first.
    rounds: VecDeque<Round>,
    pub(super) verdict: Verdict,
}

impl History {
    pub(super) fn record(&mut self, round: Round) {
        self.rounds.push_front(round);
        self.rounds.truncate(HISTORY_MAX);
        let latest = round.verdict();
        let streak = self.verdicts().take_while(|verdict| *verdict == latest).count();
        let faults = self.verdicts().take_while(|verdict| *verdict != Verdict::Healthy);
        let losses = faults.filter(|verdict| *verdict == Verdict::Loss).count();
        let is_confirmed = match latest {
            Verdict::Suspect => false,
            // Only losses come and go by chance.
            Verdict::Healthy if self.verdict != Verdict::Loss => true,
            // Heavy losses make some rounds look like another fault.
            Verdict::Loss => losses >= ROUNDS_MIN,
            _ => streak >= ROUNDS_MIN,
        };
        if is_confirmed {
            self.verdict = latest;
        }
    }

    fn verdicts(&self) -> impl Iterator<Item = Verdict> {
        self.rounds.iter().map(Round::verdict)
    }

    /// Whether the latest round agrees with the verdict.
    pub(super) fn is_settled(&self) -> bool {
        self.verdicts().next().is_none_or(|latest| latest == self.verdict)
    }

    /// Whether the path needs all tests.
    pub(super) fn is_suspect(&self) -> bool {
        self.verdict != Verdict::Healthy || !self.is_settled()
    }

    /// The share of the recent probes that were lost.
    pub(super) fn loss_percent(&self) -> usize {
        let recent = || self.rounds.iter().take(ROUNDS_MIN);
        let lost: usize = recent().map(Round::lost).sum();
        (lost * 100).div_ceil(recent().map(Round::sent).sum::<usize>().max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};

    /// A round in which this many of ten small and ten large probes were echoed.
    fn round(small: usize, large: usize, reaches_api: bool, reaches_port: bool) -> Round {
        Round {
            small: Echoes { sent: 10, received: small },
            large: Echoes { sent: 10, received: large },
            reaches_api: Some(reaches_api),
            reaches_port: Some(reaches_port),
        }
    }

    fn verdicts(rounds: &[Round]) -> Vec<Verdict> {
        let mut history = History::default();
        let record = |round: &Round| {
            history.record(*round);
            history.verdict
        };
        rounds.iter().map(record).collect()
    }

    #[test]
    fn each_fault_is_named_after_three_rounds() {
        for (round, expected) in [
            (round(0, 0, false, false), Cut),
            (round(0, 0, true, true), Overlay),
            (round(10, 0, true, true), LargePackets),
            (round(9, 8, false, false), Loss),
            (round(10, 10, true, false), Ports),
            (round(10, 10, false, false), Healthy),
        ] {
            assert_eq!(verdicts(&[round; 3]), [Healthy, Healthy, expected]);
        }
    }

    #[test]
    fn reboot_of_a_peer_is_no_loss() {
        let cut = round(0, 0, false, false);
        let partial = round(4, 3, true, true);
        let rounds = [partial, cut, cut, cut, round(0, 0, true, false), partial, round(10, 10, true, true)];

        assert_eq!(verdicts(&rounds), [Healthy, Healthy, Healthy, Cut, Cut, Cut, Healthy]);
    }

    #[test]
    fn loss_outlasts_lucky_and_unlucky_rounds() {
        let lossy = round(2, 1, true, true);
        let silent = round(0, 0, true, true);
        let clean = round(10, 10, true, true);
        let rounds = [lossy, silent, lossy, lossy, clean, lossy, clean, clean, clean];

        assert_eq!(verdicts(&rounds), [Healthy, Healthy, Healthy, Loss, Loss, Loss, Loss, Loss, Healthy]);
    }
}
