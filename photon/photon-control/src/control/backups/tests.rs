//! Tests runs, timers and the secrets of targets.

use metadata_store::EmbeddedStore;
use photon_join_proto::cloud::{BackupCheck, BackupResult, BackupRetention};
use tonic::Code;

use super::*;

/// 08:00 UTC.
const NOW_MS: u64 = 1_800_000_000_000;
const YEAR_MS: u64 = 365 * 86_400_000;

fn target() -> BackupTarget {
    BackupTarget {
        name: "nas".to_owned(),
        location: "/mnt/nas".to_owned(),
        repository_id: "1234".to_owned(),
        passphrase: "correct horse".to_owned(),
        secret_key: "another horse".to_owned(),
        ..BackupTarget::default()
    }
}

fn run(id: &str) -> BeginBackupRunRequest {
    BeginBackupRunRequest {
        id: id.to_owned(),
        target: "nas".to_owned(),
        schedule: "hourly".to_owned(),
        new_schedule: None,
    }
}

fn first_run(every_s: u64) -> BeginBackupRunRequest {
    let schedule = BackupSchedule {
        name: "hourly".to_owned(),
        target: "nas".to_owned(),
        every_s,
        retention: Some(BackupRetention { last: 1, ..BackupRetention::default() }),
        ..BackupSchedule::default()
    };
    let new_schedule = PutBackupScheduleRequest { schedule: Some(schedule), target: Some(target()) };
    BeginBackupRunRequest { new_schedule: Some(new_schedule), ..run("first") }
}

fn finish(id: &str, error: &str) -> UpdateBackupRunRequest {
    let result = BackupResult { error: error.to_owned(), ..BackupResult::default() };
    UpdateBackupRunRequest { id: id.to_owned(), result: Some(result), finished: true }
}

/// An hourly schedule whose first backup n1 has just written.
struct Fixture {
    state: State,
    timers: Timers,
    now: Instant,
}

impl Fixture {
    fn new(written_ms: u64) -> Self {
        let mut fixture = Self { state: State::default(), timers: Timers::default(), now: Instant::now() };
        fixture.state.begin_run(&first_run(3_600), "n1", written_ms).unwrap();
        fixture.state.update_run(&finish("first", ""), written_ms).unwrap();
        fixture.advance(0);
        fixture
    }

    fn advance(&mut self, seconds: u64) {
        self.timers.observe(&self.state, self.now, NOW_MS);
        self.now += Duration::from_secs(seconds);
    }

    fn due_in_s(&self) -> [u64; 2] {
        ["n1", "n2"].map(|node| self.timers.due_in(&self.state.schedules["hourly"], node, self.now).as_secs())
    }

    fn problems(&self) -> Vec<String> {
        self.timers.problems(&self.state, self.now).into_iter().map(|problem| problem.kind).collect()
    }
}

#[test]
fn wrong_clock_causes_one_early_backup_and_no_stall() {
    for wrong_ms in [NOW_MS + YEAR_MS, NOW_MS - YEAR_MS] {
        let mut fixture = Fixture::new(wrong_ms);
        assert_eq!(fixture.due_in_s(), [0, 5]);
        assert!(fixture.problems().is_empty());

        fixture.state.begin_run(&run("second"), "n1", wrong_ms).unwrap();
        fixture.state.update_run(&finish("second", ""), wrong_ms).unwrap();
        fixture.advance(600);
        assert_eq!(fixture.due_in_s(), [3_000, 3_005]);
    }
}

#[test]
fn dead_runner_is_reported_and_replaced() {
    let mut fixture = Fixture::new(NOW_MS);
    fixture.state.begin_run(&run("dead"), "n1", NOW_MS).unwrap();
    assert_eq!(fixture.state.begin_run(&run("next"), "n2", NOW_MS).unwrap_err().code(), Code::Aborted);
    fixture.advance(20);
    let renewal = UpdateBackupRunRequest { id: "dead".to_owned(), ..UpdateBackupRunRequest::default() };
    fixture.state.update_run(&renewal, NOW_MS).unwrap();
    fixture.advance(20);
    assert!(!fixture.timers.is_run_expired(&fixture.state, fixture.now));
    fixture.advance(11);
    assert!(fixture.timers.is_run_expired(&fixture.state, fixture.now));

    fixture.state.interrupt_run(NOW_MS);
    fixture.advance(10);
    assert_eq!(fixture.problems(), ["backup-failed"]);
    assert_eq!(fixture.due_in_s(), [5, 0]);
    fixture.state.begin_run(&run("next"), "n2", NOW_MS).unwrap();
    assert_eq!(fixture.state.update_run(&renewal, NOW_MS).unwrap_err().code(), Code::Aborted);
    fixture.state.update_run(&finish("next", ""), NOW_MS).unwrap();
    assert!(fixture.problems().is_empty());
}

/// Quick retries would replace all retained backups within hours.
#[test]
fn interrupted_pruning_does_not_repeat_the_backup() {
    let mut fixture = Fixture::new(NOW_MS);
    fixture.state.begin_run(&run("second"), "n1", NOW_MS).unwrap();
    let written = UpdateBackupRunRequest { finished: false, ..finish("second", "") };
    fixture.state.update_run(&written, NOW_MS).unwrap();
    fixture.state.interrupt_run(NOW_MS);
    fixture.advance(0);
    assert_eq!(fixture.problems(), ["backup-failed"]);
    assert_eq!(fixture.due_in_s(), [3_600, 3_605]);
}

#[test]
fn unstarted_or_stuck_backup_is_overdue() {
    let mut fixture = Fixture::new(NOW_MS);
    fixture.advance(3_631);
    assert_eq!(fixture.problems(), ["backup-overdue"]);
    fixture.state.begin_run(&run("second"), "n1", NOW_MS).unwrap();
    fixture.advance(3_600);
    assert!(fixture.problems().is_empty());
    fixture.advance(5 * 3_600);
    assert_eq!(fixture.problems(), ["backup-overdue"]);
}

#[test]
fn backup_inside_the_cloud_does_not_count_until_one_is_outside() {
    let mut state = State::default();
    let mut inside = finish("first", "");
    inside.result.iter_mut().for_each(|result| result.hazard = "the same drive".to_owned());
    state.begin_run(&first_run(60), "n1", NOW_MS).unwrap();
    state.update_run(&inside, NOW_MS).unwrap();
    assert_eq!(state.last_success_unix_ms, 0);

    state.begin_run(&run("second"), "n1", NOW_MS).unwrap();
    state.update_run(&finish("second", "the disk is full"), NOW_MS).unwrap();
    assert!(state.hazard().unwrap().ends_with("the same drive"));

    state.begin_run(&run("third"), "n1", NOW_MS).unwrap();
    state.update_run(&finish("third", ""), NOW_MS).unwrap();
    assert_eq!((state.hazard(), state.last_success_unix_ms), (None, NOW_MS));
}

#[test]
fn failed_new_settings_leave_the_schedule_unchanged() {
    let mut state = Fixture::new(NOW_MS).state;
    let before = state.schedules.clone();
    assert_eq!(state.begin_run(&first_run(0), "n1", NOW_MS).unwrap_err().code(), Code::InvalidArgument);
    state.begin_run(&first_run(60), "n1", NOW_MS).unwrap();
    state.update_run(&finish("first", "the disk is full"), NOW_MS).unwrap();
    assert_eq!(state.schedules, before);
    assert_eq!(state.delete_target("nas").unwrap_err().code(), Code::FailedPrecondition);
}

#[test]
fn first_backup_restores_its_own_schedule() {
    let mut state = State::default();
    state.begin_run(&first_run(3_600), "n1", NOW_MS - YEAR_MS).unwrap();
    state.resume_after_restore(NOW_MS);
    assert!(state.run.is_none());
    let mut fixture = Fixture { state, timers: Timers::default(), now: Instant::now() };
    fixture.advance(5);
    assert_eq!(fixture.due_in_s(), [3_600, 3_600]);
}

#[test]
fn time_of_day_follows_the_clock_and_makes_up_a_missed_run() {
    const HOUR_MS: u64 = 3_600_000;
    let mut fixture = Fixture::new(NOW_MS);
    let schedule = fixture.state.schedule_mut("hourly").unwrap();
    schedule.every_s = 86_400;
    schedule.at = "08:00".to_owned();
    for (clock_ms, is_restarted, expected_s) in [
        (NOW_MS, false, 86_400),
        (NOW_MS - 30_000, false, 86_430),
        (NOW_MS + 3 * HOUR_MS, false, 21 * 3_600),
        (NOW_MS + YEAR_MS, false, 86_400),
        (NOW_MS - YEAR_MS - 2 * HOUR_MS, false, 2 * 3_600),
        (NOW_MS + 23 * HOUR_MS, true, 3_600),
        (NOW_MS + 75 * HOUR_MS, true, 0),
        (NOW_MS - YEAR_MS, true, 0),
    ] {
        if is_restarted {
            fixture.timers = Timers::default();
        }
        fixture.timers.observe(&fixture.state, fixture.now, clock_ms);
        assert_eq!(fixture.due_in_s(), [expected_s, expected_s + 5], "{clock_ms}");
        assert!(fixture.problems().is_empty());
    }
}

#[test]
fn paused_schedule_is_reported_and_never_due() {
    let mut fixture = Fixture::new(NOW_MS - YEAR_MS);
    fixture.state.schedule_mut("hourly").unwrap().paused = true;
    fixture.advance(86_400);
    assert_eq!(fixture.due_in_s(), [3_600, 3_600]);
    assert_eq!(fixture.problems(), ["backup-paused"]);

    fixture.state.schedule_mut("hourly").unwrap().paused = false;
    fixture.advance(0);
    assert_eq!(fixture.due_in_s(), [0, 5]);
    assert!(fixture.problems().is_empty());
}

#[test]
fn stalled_run_leaves_time_for_other_schedules() {
    let mut fixture = Fixture::new(NOW_MS);
    fixture.state.begin_run(&run("stalled"), "n1", NOW_MS).unwrap();
    let mut stall = finish("stalled", "no progress");
    stall.result.as_mut().unwrap().duration_ms = 60_000;
    fixture.state.update_run(&stall, NOW_MS).unwrap();
    fixture.advance(0);
    assert_eq!(fixture.due_in_s(), [185, 180]);
}

async fn open_backups(dir: &Path) -> Backups {
    fs::write(dir.join("sealing.toml"), photon_runtime::add_sealing_key("", "test").unwrap()).unwrap();
    let path = dir.join("store");
    let store = EmbeddedStore::open(&path, crate::CONTROL_NAMESPACE, Duration::from_secs(60)).await.unwrap();
    Backups::new(Arc::new(store), "n1", dir, FeatureGate::closed())
}

#[tokio::test]
async fn new_settings_and_checks_wait_for_all_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let backups = open_backups(dir.path()).await;
    backups.gate.force_open();
    let mut request = first_run(60).new_schedule.unwrap();
    backups.put_schedule(request.clone()).await.unwrap();
    request.schedule.as_mut().unwrap().verify_percent = 5;
    let trial = BeginBackupRunRequest { new_schedule: Some(request.clone()), ..run("trial") };
    let check = backups.check("nas").await.unwrap();
    for expected in [Err(Code::FailedPrecondition), Ok(())] {
        let results = [
            backups.put_schedule(request.clone()).await,
            backups.begin_run(trial.clone()).await,
            backups.set_paused("hourly", true).await,
            backups.put_check(check.clone()).await,
        ];
        assert_eq!(results.map(|result| result.map_err(|status| status.code())), [expected; 4]);
        backups.upkeep_gate.force_open();
    }
}

#[tokio::test]
async fn findings_are_problems_of_their_repository() {
    let dir = tempfile::tempdir().unwrap();
    let backups = open_backups(dir.path()).await;
    backups.gate.force_open();
    backups.upkeep_gate.force_open();
    backups.put_target(target()).await.unwrap();
    let empty = backups.check("nas").await.unwrap();
    let check = BackupCheck { missing: vec!["a".to_owned()], damage: "b".to_owned(), ..empty.clone() };
    backups.put_check(check).await.unwrap();
    let problems = backups.check_problems(&backups.read().await.unwrap()).await.unwrap();
    let kinds: Vec<_> = problems.iter().map(|problem| &problem.kind).collect();
    assert_eq!(kinds, ["backup-missing", "backup-damaged"]);

    backups.put_target(BackupTarget { repository_id: "5678".to_owned(), ..target() }).await.unwrap();
    assert_eq!(backups.check("nas").await.unwrap(), empty);
    backups.delete_target("nas").await.unwrap();
    backups.put_target(target()).await.unwrap();
    assert_eq!(backups.check("nas").await.unwrap(), empty);
}

#[tokio::test]
async fn targets_are_gated_sealed_and_limited() {
    let dir = tempfile::tempdir().unwrap();
    let backups = open_backups(dir.path()).await;
    assert_eq!(backups.put_target(target()).await.unwrap_err().code(), Code::FailedPrecondition);
    backups.gate.force_open();
    backups.put_target(target()).await.unwrap();

    assert_eq!(backups.target("nas").await.unwrap(), target());
    let listed = backups.status().await.unwrap().targets.remove(0);
    assert_eq!([listed.passphrase, listed.secret_key], ["", ""]);
    let stored = backups.store.fetch(KEY).await.unwrap().value;
    assert!(!String::from_utf8_lossy(&stored).contains(" horse"));

    for count in 2..=17 {
        let large = BackupTarget { name: count.to_string(), ca_pem: "x".repeat(16 << 10), ..target() };
        assert_eq!(backups.put_target(large).await.is_ok(), count <= 16);
    }
}
