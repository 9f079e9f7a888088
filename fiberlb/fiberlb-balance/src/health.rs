//! A member's health state machine. The caller supplies the results of checks and requests, and the time.

use std::time::Duration;

use crate::{
    member::State,
    rules::{Ejection, Monitor},
};

/// A member that nobody has checked yet is the default.
#[derive(Debug)]
pub(crate) struct Health {
    /// What checks say: unchecked, up or down.
    checks: State,
    /// Checks in a row that say the contrary.
    contrary: u32,
    /// When the next check is due, if the member is checked.
    pub(crate) check_at: Option<Duration>,
    is_ejected: bool,
    /// When the last ejection ends, or has ended.
    ejected_until: Duration,
    /// How many there were in short order.
    ejections: u32,
    /// What went wrong last.
    pub(crate) reason: String,
}

impl Default for Health {
    fn default() -> Self {
        Self {
            checks: State::Unchecked,
            contrary: 0,
            check_at: None,
            is_ejected: false,
            ejected_until: Duration::ZERO,
            ejections: 0,
            reason: String::new(),
        }
    }
}

impl Health {
    /// Failing checks count for more than failing requests.
    pub(crate) fn state(&self) -> State {
        if self.is_ejected && self.checks != State::Down { State::Ejected } else { self.checks }
    }

    /// A check has ended: the member is well, or a reason why not. The first check decides alone.
    pub(crate) fn checked(&mut self, monitor: &Monitor, seen: Result<(), String>) {
        let (says, needed) = match seen {
            Ok(()) => (State::Up, monitor.rise),
            Err(reason) => {
                self.reason = reason;
                (State::Down, monitor.fall)
            }
        };
        if says == self.checks {
            self.contrary = 0;
            return;
        }
        self.contrary += 1;
        if self.contrary >= needed || self.checks == State::Unchecked {
            (self.checks, self.contrary) = (says, 0);
        }
    }

    /// Whether the last check has failed and it takes more of them until the member is down.
    pub(crate) fn may_fall(&self) -> bool {
        self.checks == State::Up && self.contrary > 0
    }

    /// The member is not checked any more, and what checks have said is forgotten.
    pub(crate) fn uncheck(&mut self) {
        (self.checks, self.contrary, self.check_at) = (State::Unchecked, 0, None);
    }

    /// Leaves the member out for a while.
    pub(crate) fn eject(&mut self, now: Duration, rules: &Ejection, reason: String) {
        if now.saturating_sub(self.ejected_until) >= rules.time_max {
            self.ejections = 0;
        }
        let time = rules.time.saturating_mul(2_u32.saturating_pow(self.ejections)).min(rules.time_max);
        self.ejections += 1;
        (self.is_ejected, self.ejected_until, self.reason) = (true, now + time, reason);
    }

    /// Ends the ejection if its time is over, and says whether it did.
    pub(crate) fn readmit(&mut self, now: Duration) -> bool {
        let is_over = self.is_ejected && self.ejected_until <= now;
        self.is_ejected &= !is_over;
        is_over
    }

    pub(crate) fn is_ejected(&self) -> bool {
        self.is_ejected
    }

    /// When something is to be done about it.
    pub(crate) fn dates(&self) -> impl Iterator<Item = Duration> {
        [self.check_at, self.is_ejected.then_some(self.ejected_until)].into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::{Random, below};

    /// What checks say after the last of `seen`, found by looking back instead of counting.
    fn expected(monitor: &Monitor, seen: &[bool]) -> Option<bool> {
        let (mut is_up, mut since) = (*seen.first()?, 1);
        for end in 1..=seen.len() {
            let needed = if is_up { monitor.fall } else { monitor.rise } as usize;
            if seen[since..end].ends_with(&vec![!is_up; needed]) {
                (is_up, since) = (!is_up, end);
            }
        }
        Some(is_up)
    }

    #[test]
    fn it_takes_as_many_checks_in_a_row_as_the_rules_say() {
        for seed in 0..200 {
            let mut random = Random::new(seed);
            let [rise, fall, luck] = [(); 3].map(|()| [1, 2, 3, 4][below(random.draw(), 4)]);
            let monitor = Monitor { rise, fall, ..Monitor::default() };
            let mut health = Health::default();
            let mut seen = Vec::new();
            for _ in 0..60 {
                seen.push(random.draw() % 5 < luck.into());
                let last = seen[seen.len() - 1];
                health.checked(&monitor, if last { Ok(()) } else { Err("refused".to_owned()) });
                let expected =
                    expected(&monitor, &seen).map(|is_up| if is_up { State::Up } else { State::Down });
                assert_eq!(Some(health.state()), expected, "seed {seed}: rise {rise}, fall {fall}, {seen:?}");
            }
        }
    }

    #[test]
    fn ejections_grow_longer_and_are_forgotten() {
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
    fn a_member_that_is_down_does_not_return_with_the_end_of_its_ejection() {
        let (now, rules) = (Duration::from_secs(1), Ejection::default());
        let mut health = Health::default();
        health.eject(now, &rules, "reset".to_owned());
        health.checked(&Monitor::default(), Err("refused".to_owned()));
        assert_eq!((health.state(), health.reason.as_str()), (State::Down, "refused"));
        assert!(health.readmit(now + rules.time));
        assert_eq!(health.state(), State::Down);
    }
}
