//! A member's health state machine. The caller supplies the results of checks and requests, and the time.

use std::time::Duration;

use crate::{
    member::State,
    rules::{Ejection, Monitor},
};

/// A member's health. The default is unchecked.
#[derive(Debug)]
pub(crate) struct Health {
    /// The state according to active checks: unchecked, up or down.
    check_state: State,
    /// The number of consecutive results that contradict `check_state`.
    opposing_results: u32,
    /// When the next check is due, if the member is checked.
    pub(crate) check_at: Option<Duration>,
    is_ejected: bool,
    /// The end of the current or most recent ejection.
    ejected_until: Duration,
    /// The number of recent ejections, which determines the backoff.
    ejections: u32,
    /// The most recent failure.
    pub(crate) reason: String,
}

impl Default for Health {
    fn default() -> Self {
        Self {
            check_state: State::Unchecked,
            opposing_results: 0,
            check_at: None,
            is_ejected: false,
            ejected_until: Duration::ZERO,
            ejections: 0,
            reason: String::new(),
        }
    }
}

impl Health {
    /// `Down` takes precedence over `Ejected`.
    pub(crate) fn state(&self) -> State {
        if self.is_ejected && self.check_state != State::Down { State::Ejected } else { self.check_state }
    }

    /// Applies the result of a check. The first result sets the state regardless of `rise` and `fall`.
    pub(crate) fn record_check(&mut self, monitor: &Monitor, result: Result<(), String>) {
        let (observed, threshold) = match result {
            Ok(()) => (State::Up, monitor.rise),
            Err(reason) => {
                self.reason = reason;
                (State::Down, monitor.fall)
            }
        };
        if observed == self.check_state {
            self.opposing_results = 0;
            return;
        }
        self.opposing_results += 1;
        if self.opposing_results >= threshold || self.check_state == State::Unchecked {
            self.check_state = observed;
            self.opposing_results = 0;
        }
    }

    /// Whether the member is up but failed its last check.
    pub(crate) fn is_falling(&self) -> bool {
        self.check_state == State::Up && self.opposing_results > 0
    }

    /// Stops checking the member and discards earlier results.
    pub(crate) fn stop_checks(&mut self) {
        self.check_state = State::Unchecked;
        self.opposing_results = 0;
        self.check_at = None;
    }

    /// Ejects the member, with exponential backoff.
    pub(crate) fn eject(&mut self, now: Duration, rules: &Ejection, reason: String) {
        if now.saturating_sub(self.ejected_until) >= rules.time_max {
            self.ejections = 0;
        }
        let time = rules.time.saturating_mul(2_u32.saturating_pow(self.ejections)).min(rules.time_max);
        self.ejections += 1;
        self.is_ejected = true;
        self.ejected_until = now + time;
        self.reason = reason;
    }

    /// Ends the ejection if it has expired. Returns whether it did.
    pub(crate) fn readmit(&mut self, now: Duration) -> bool {
        let has_expired = self.is_ejected && self.ejected_until <= now;
        self.is_ejected &= !has_expired;
        has_expired
    }

    pub(crate) fn is_ejected(&self) -> bool {
        self.is_ejected
    }

    /// The times of the next check and of the ejection's end.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = Duration> {
        [self.check_at, self.is_ejected.then_some(self.ejected_until)].into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::{Random, below};

    /// A reference model: whether the member is up after `results`, computed from the history instead of a
    /// counter.
    fn expected(monitor: &Monitor, results: &[bool]) -> Option<bool> {
        let mut is_up = *results.first()?;
        let mut since = 1;
        for end in 1..=results.len() {
            let threshold = if is_up { monitor.fall } else { monitor.rise } as usize;
            if results[since..end].ends_with(&vec![!is_up; threshold]) {
                is_up = !is_up;
                since = end;
            }
        }
        Some(is_up)
    }

    #[test]
    fn state_changes_after_rise_or_fall_consecutive_checks() {
        for seed in 0..200 {
            let mut random = Random::new(seed);
            let mut draw = || [1_u32, 2, 3, 4][below(random.draw(), 4)];
            let rise = draw();
            let fall = draw();
            let success_fifths = draw();
            let monitor = Monitor { rise, fall, ..Monitor::default() };
            let mut health = Health::default();
            let mut results = Vec::new();
            for _ in 0..60 {
                results.push(random.draw() % 5 < success_fifths.into());
                let last = results[results.len() - 1];
                health.record_check(&monitor, if last { Ok(()) } else { Err("refused".to_owned()) });
                let expected =
                    expected(&monitor, &results).map(|is_up| if is_up { State::Up } else { State::Down });
                assert_eq!(
                    Some(health.state()),
                    expected,
                    "seed {seed}: rise {rise}, fall {fall}, {results:?}"
                );
            }
        }
    }

    #[test]
    fn ejection_backoff_doubles_and_resets() {
        let second = Duration::from_secs(1);
        let rules = Ejection { time: second, time_max: second * 5, ..Ejection::default() };
        let mut health = Health::default();
        let mut now = second * 100;
        for seconds in [1, 2, 4, 5, 5] {
            health.eject(now, &rules, "reset".to_owned());
            assert_eq!(health.state(), State::Ejected);
            assert!(!health.readmit(now + second * seconds - Duration::from_nanos(1)));
            now += second * seconds;
            assert!(health.readmit(now) && !health.readmit(now));
            assert_eq!(health.state(), State::Unchecked);
            now += second;
        }
        now += second * 4;
        health.eject(now, &rules, "reset".to_owned());
        assert!(health.readmit(now + second));
    }

    #[test]
    fn down_member_stays_down_after_ejection_expires() {
        let now = Duration::from_secs(1);
        let rules = Ejection::default();
        let mut health = Health::default();
        health.eject(now, &rules, "reset".to_owned());
        health.record_check(&Monitor::default(), Err("refused".to_owned()));
        assert_eq!((health.state(), health.reason.as_str()), (State::Down, "refused"));
        assert!(health.readmit(now + rules.time));
        assert_eq!(health.state(), State::Down);
    }
}
