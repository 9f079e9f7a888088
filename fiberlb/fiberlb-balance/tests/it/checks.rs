//! Health check scheduling.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use fiberlb_balance::{Algorithm, Checker, Monitor, Pool, Rules, State};

use crate::{
    pools::{checker, pool, reused_slots, rules, weighted_slots},
    random::XorShift,
};

const SECOND: Duration = Duration::from_secs(1);

/// Runs all checks up to `until`, with results from `probe`. Returns the times at which each member was
/// checked.
fn run(
    checker: &mut Checker<()>,
    until: Duration,
    probe: impl Fn(Duration, u128) -> Result<(), String>,
) -> BTreeMap<u128, Vec<Duration>> {
    let mut times = BTreeMap::<u128, Vec<Duration>>::new();
    while let Some(now) = checker.step_at().filter(|at| *at <= until) {
        for member in checker.step(now) {
            times.entry(member.id).or_default().push(now);
            checker.checked(member.id, probe(now, member.id));
        }
        checker.step(now);
    }
    times
}

#[test]
fn checks_start_immediately_and_repeat_with_jitter() {
    let pool = Arc::new(Pool::new(
        Rules { monitor: Some(Monitor::default()), ..Rules::default() },
        weighted_slots(&[1; 50]),
    ));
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
    assert!(*last[49] - *last[0] > SECOND, "jitter should spread the checks");
    let mut later = times.values().flat_map(|times| &times[1..]);
    assert!(
        later.all(|at| at.as_nanos() % 50_000_000 == 0),
        "a checker wakes 100 times in an interval at most"
    );
}

#[test]
fn failing_member_is_down_after_fall_intervals() {
    let pool = Arc::new(Pool::new(
        Rules { monitor: Some(Monitor::default()), ..Rules::default() },
        weighted_slots(&[1; 5]),
    ));
    let mut checker = Checker::new(Duration::ZERO, pool, 1);
    let probe = |now, id| if id == 3 && now > SECOND * 30 { Err("took too long".to_owned()) } else { Ok(()) };
    run(&mut checker, SECOND * 39, probe);
    assert!(checker.reports().all(|report| report.state == State::Up));
    run(&mut checker, SECOND * 45, probe);
    let reports: Vec<String> = checker.reports().map(|report| report.to_string()).collect();
    assert_eq!(reports, ["up", "up", "down: took too long", "up", "up"]);
}

#[test]
fn hanging_member_is_down_within_fall_intervals() {
    for seed in 0..200 {
        let mut rng = XorShift::new(seed);
        let fall = 2 + rng.below(4) as u32;
        let timeout = SECOND / 10 * (1 + rng.below(25) as u32);
        let monitor = Monitor { fall, ..Monitor::default() };
        let deadline = monitor.interval * fall;
        let rules = Rules { monitor: Some(monitor), ..Rules::default() };
        let mut checker =
            Checker::new(Duration::ZERO, Arc::new(Pool::new(rules, weighted_slots(&[1]))), seed);
        let mut now = Duration::ZERO;
        assert_eq!(checker.step(now).len(), 1);
        // The member starts to hang right after a successful check.
        checker.checked(1, Ok(()));
        while checker.reports().all(|report| report.state == State::Up) {
            now = now.max(checker.step_at().unwrap());
            for member in checker.step(now) {
                now += timeout;
                checker.checked(member.id, Err("took too long".to_owned()));
                checker.expedite_next_check(now, member.id, timeout);
            }
        }
        assert!(now <= deadline, "seed {seed}: {now:?} with fall {fall} and {timeout:?} for a check");
    }
}

#[test]
fn pool_replacement_preserves_health_and_schedule() {
    let before = pool(Algorithm::RoundRobin, &[1; 3]);
    let mut checker = Checker::new(Duration::ZERO, Arc::clone(&before), 1);
    let probe = |_, id| if id == 2 { Err("refused".to_owned()) } else { Ok(()) };
    run(&mut checker, SECOND, probe);
    let after = Arc::new(Pool::new(rules(Algorithm::RoundRobin), reused_slots(&before, &[0, 2, 3])));
    checker.follow(SECOND * 2, Arc::clone(&after));
    let times = run(&mut checker, SECOND * 3, probe);
    assert_eq!(times, BTreeMap::from([(0, vec![SECOND * 2])]));
    let states: Vec<State> = checker.reports().map(|report| report.state).collect();
    assert_eq!(states, [State::Up, State::Down, State::Up]);

    let mut slots = reused_slots(&after, &[0, 2, 3]);
    slots[2].is_enabled = false;
    slots[0].weight = 0;
    checker.follow(SECOND * 3, Arc::new(Pool::new(rules(Algorithm::RoundRobin), slots)));
    let times = run(&mut checker, SECOND * 30, probe);
    assert_eq!(times.into_keys().collect::<Vec<_>>(), [0, 2]);
    let states: Vec<State> = checker.reports().map(|report| report.state).collect();
    assert_eq!(states, [State::Drained, State::Down, State::Disabled]);

    checker.follow(SECOND * 30, Arc::new(Pool::new(Rules::default(), reused_slots(&after, &[0, 2, 3]))));
    assert_eq!(checker.step_at(), None, "without a monitor there is nothing to do");
    checker.step(SECOND * 30);
    assert!(checker.reports().all(|report| report.state == State::Unchecked && report.is_in_turn));
}

#[test]
fn generation_changes_only_with_reports() {
    let pool = pool(Algorithm::RoundRobin, &[1; 2]);
    let mut checker = checker(&pool, 2);
    let mut probe = |result: Result<(), &str>| {
        let before = checker.generation();
        checker.checked(1, result.map_err(str::to_owned));
        checker.step(Duration::ZERO);
        checker.generation() != before
    };
    let changes = [Ok(()), Err("refused"), Err("refused"), Err("reset"), Ok(()), Ok(())].map(&mut probe);
    assert_eq!(changes, [false, true, false, true, true, false]);
}
