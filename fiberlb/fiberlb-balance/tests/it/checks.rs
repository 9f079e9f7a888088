//! When members are checked.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use fiberlb_balance::{Algorithm, Checker, Monitor, Pool, Rules, State};

use crate::{
    numbers::Numbers,
    pools::{checker, pool, rules, seats, seats_of},
};

const SECOND: Duration = Duration::from_secs(1);

/// Runs all checks up to a time, with the outcome that `see` gives, and notes when each member was checked.
fn run(
    checker: &mut Checker<()>,
    until: Duration,
    see: impl Fn(Duration, u128) -> Result<(), String>,
) -> BTreeMap<u128, Vec<Duration>> {
    let mut times = BTreeMap::<u128, Vec<Duration>>::new();
    while let Some(now) = checker.step_at().filter(|at| *at <= until) {
        for member in checker.step(now) {
            times.entry(member.id).or_default().push(now);
            checker.checked(member.id, see(now, member.id));
        }
        checker.step(now);
    }
    times
}

#[test]
fn members_are_checked_at_once_and_then_in_each_interval_but_not_together() {
    let pool =
        Arc::new(Pool::new(Rules { monitor: Some(Monitor::default()), ..Rules::default() }, seats(&[1; 50])));
    let mut checker = Checker::new(SECOND, pool, 1);
    let times = run(&mut checker, SECOND * 101, |_, _| Ok(()));
    assert_eq!(times.len(), 50);
    for times in times.values() {
        assert!(times[0] <= SECOND + Duration::from_millis(50));
        let mut intervals = times.windows(2).map(|pair| pair[1] - pair[0]);
        assert!(intervals.all(|interval| (SECOND * 9 / 2..=SECOND * 5).contains(&interval)));
    }
    let mut last: Vec<_> = times.values().filter_map(|times| times.last()).collect();
    last.sort_unstable();
    assert!(*last[49] - *last[0] > SECOND, "they do not stay together");
    let mut later = times.values().flat_map(|times| &times[1..]);
    assert!(
        later.all(|at| at.as_nanos() % 50_000_000 == 0),
        "a checker wakes 100 times in an interval at most"
    );
}

#[test]
fn a_member_that_fails_is_down_after_as_many_intervals_as_the_rules_say() {
    let pool =
        Arc::new(Pool::new(Rules { monitor: Some(Monitor::default()), ..Rules::default() }, seats(&[1; 5])));
    let mut checker = Checker::new(Duration::ZERO, pool, 1);
    let see = |now, id| if id == 3 && now > SECOND * 30 { Err("took too long".to_owned()) } else { Ok(()) };
    run(&mut checker, SECOND * 39, see);
    assert!(checker.reports().all(|report| report.state == State::Up));
    run(&mut checker, SECOND * 45, see);
    let reports: Vec<String> = checker.reports().map(|report| report.to_string()).collect();
    assert_eq!(reports, ["up", "up", "down: took too long", "up", "up"]);
}

#[test]
fn a_member_that_hangs_is_down_within_as_many_intervals() {
    for seed in 0..200 {
        let mut numbers = Numbers::new(seed);
        let (fall, timeout) = (2 + numbers.below(4) as u32, SECOND / 10 * (1 + numbers.below(25) as u32));
        let monitor = Monitor { fall, ..Monitor::default() };
        let within = monitor.interval * fall;
        let rules = Rules { monitor: Some(monitor), ..Rules::default() };
        let mut checker = Checker::new(Duration::ZERO, Arc::new(Pool::new(rules, seats(&[1]))), seed);
        let mut now = Duration::ZERO;
        assert_eq!(checker.step(now).len(), 1);
        // It hangs right after a check that has succeeded.
        checker.checked(1, Ok(()));
        while checker.reports().all(|report| report.state == State::Up) {
            now = now.max(checker.step_at().unwrap());
            for member in checker.step(now) {
                now += timeout;
                checker.checked(member.id, Err("took too long".to_owned()));
                checker.make_up(now, member.id, timeout);
            }
        }
        assert!(now <= within, "seed {seed}: {now:?} with fall {fall} and {timeout:?} for a check");
    }
}

#[test]
fn members_that_stay_keep_their_health_and_the_times_of_their_checks() {
    let before = pool(Algorithm::RoundRobin, &[1; 3]);
    let mut checker = Checker::new(Duration::ZERO, Arc::clone(&before), 1);
    let see = |_, id| if id == 2 { Err("refused".to_owned()) } else { Ok(()) };
    run(&mut checker, SECOND, see);
    let after = Arc::new(Pool::new(rules(Algorithm::RoundRobin), seats_of(&before, &[0, 2, 3])));
    checker.follow(SECOND * 2, Arc::clone(&after));
    let times = run(&mut checker, SECOND * 3, see);
    assert_eq!(times, BTreeMap::from([(0, vec![SECOND * 2])]));
    let states: Vec<State> = checker.reports().map(|report| report.state).collect();
    assert_eq!(states, [State::Up, State::Down, State::Up]);

    let mut seats = seats_of(&after, &[0, 2, 3]);
    seats[2].is_enabled = false;
    seats[0].weight = 0;
    checker.follow(SECOND * 3, Arc::new(Pool::new(rules(Algorithm::RoundRobin), seats)));
    let times = run(&mut checker, SECOND * 30, see);
    assert_eq!(times.into_keys().collect::<Vec<_>>(), [0, 2]);
    let states: Vec<State> = checker.reports().map(|report| report.state).collect();
    assert_eq!(states, [State::Drained, State::Down, State::Disabled]);

    checker.follow(SECOND * 30, Arc::new(Pool::new(Rules::default(), seats_of(&after, &[0, 2, 3]))));
    assert_eq!(checker.step_at(), None, "without a monitor there is nothing to do");
    checker.step(SECOND * 30);
    assert!(checker.reports().all(|report| report.state == State::Unchecked && report.is_in_turn));
}

#[test]
fn checker_says_whether_there_is_anything_new_to_report() {
    let pool = pool(Algorithm::RoundRobin, &[1; 2]);
    let mut checker = checker(&pool, 2);
    let mut see = |seen: Result<(), &str>| {
        let before = checker.news();
        checker.checked(1, seen.map_err(str::to_owned));
        checker.step(Duration::ZERO);
        checker.news() != before
    };
    let news = [Ok(()), Err("refused"), Err("refused"), Err("reset"), Ok(()), Ok(())].map(&mut see);
    assert_eq!(news, [false, true, false, true, true, false]);
}
