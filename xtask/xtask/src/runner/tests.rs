//! The runner, with shell scripts as jobs.

use tempfile::TempDir;

use super::*;

fn job(dir: &TempDir, name: &str, script: &str) -> Job {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(dir);
    Job {
        name: name.to_owned(),
        command,
        needs: Vec::new(),
        deadline: Duration::from_secs(60),
        exclusive: false,
        log: dir.path().join(format!("{name}.log")),
        repeat: String::new(),
    }
}

fn statuses(jobs: Vec<Job>, slots: u16) -> Vec<Status> {
    run(jobs, Slots::exactly(slots), |_, _| ()).into_iter().map(|outcome| outcome.status).collect()
}

#[test]
fn failed_job_keeps_log_and_is_not_retried() {
    let dir = TempDir::new().unwrap();
    let jobs = vec![job(&dir, "bad", "echo lost | tee -a runs >&2; exit 3"), job(&dir, "good", "true")];
    let statuses = statuses(jobs, 1);
    assert!(
        matches!(&statuses[..], [Status::Failed(text), Status::Passed] if text.contains("lost")),
        "{statuses:?}"
    );
    for file in ["bad.log", "runs"] {
        assert_eq!(fs::read_to_string(dir.path().join(file)).unwrap(), "lost\n");
    }
    assert!(!dir.path().join("good.log").exists());
}

#[test]
fn job_past_its_deadline_fails_and_leaves_no_process() {
    let dir = TempDir::new().unwrap();
    let lock = File::create(dir.path().join("lock")).unwrap();
    // The grandchild holds the lock while it lives, in a process group of its own.
    let hanging = job(&dir, "hanging", "trap 'exit 0' TERM; setsid flock lock sleep 600 & wait");
    let statuses = statuses(vec![Job { deadline: Duration::from_secs(2), ..hanging }], 1);
    assert!(matches!(&statuses[..], [Status::Failed(text)] if text.contains("deadline")), "{statuses:?}");
    lock.lock().unwrap();
}

#[test]
fn exclusive_job_waits_for_concurrent_jobs() {
    let dir = TempDir::new().unwrap();
    let rendezvous =
        "touch $TEST_SLOT; until [ -e 0 ] && [ -e 1 ]; do sleep 0.01; done; touch done$TEST_SLOT";
    let exclusive = Job { exclusive: true, ..job(&dir, "alone", "ls done0 done1") };
    let jobs = vec![exclusive, job(&dir, "a", rendezvous), job(&dir, "b", rendezvous)];
    assert_eq!(statuses(jobs, 2), vec![Status::Passed; 3]);
}

#[test]
fn spare_slot_takes_a_job_only_while_a_core_is_idle() {
    let dir = TempDir::new().unwrap();
    let slots = Slots { fixed: 1, spare: 1 };
    let passes = |script: &str, is_idle: bool| {
        let jobs = vec![job(&dir, "a", script), job(&dir, "b", script)];
        let probe = move || {
            thread::yield_now();
            is_idle
        };
        run_with_probe(jobs, slots, probe, |_, _| ()).iter().all(|outcome| outcome.status == Status::Passed)
    };

    assert!(passes("[ $TEST_SLOT = 0 ]", false));
    assert!(passes("touch $TEST_SLOT; until [ -e 0 ] && [ -e 1 ]; do sleep 0.01; done", true));
}
