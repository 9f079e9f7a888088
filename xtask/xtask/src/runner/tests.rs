//! The runner, with shell scripts as jobs.

use tempfile::TempDir;

use super::*;

fn job(folder: &TempDir, name: &str, script: &str) -> Job {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(folder);
    Job {
        name: name.to_owned(),
        command,
        needs: Vec::new(),
        deadline: Duration::from_secs(60),
        exclusive: false,
        log: folder.path().join(format!("{name}.log")),
        repeat: String::new(),
    }
}

fn statuses(jobs: Vec<Job>, slots: u16) -> Vec<Status> {
    run(jobs, slots, |_, _| ()).into_iter().map(|outcome| outcome.status).collect()
}

#[test]
fn failed_job_runs_once_keeps_its_log_and_does_not_stop_the_others() {
    let folder = TempDir::new().unwrap();
    let jobs = vec![job(&folder, "bad", "echo lost | tee -a runs >&2; exit 3"), job(&folder, "good", "true")];
    let statuses = statuses(jobs, 1);
    assert!(
        matches!(&statuses[..], [Status::Failed(text), Status::Passed] if text.contains("lost")),
        "{statuses:?}"
    );
    for file in ["bad.log", "runs"] {
        assert_eq!(fs::read_to_string(folder.path().join(file)).unwrap(), "lost\n");
    }
    assert!(!folder.path().join("good.log").exists());
}

#[test]
fn job_past_its_deadline_fails_and_leaves_no_process() {
    let folder = TempDir::new().unwrap();
    let lock = File::create(folder.path().join("lock")).unwrap();
    // The grandchild holds the lock while it lives, in a process group of its own.
    let hanging = job(&folder, "hanging", "trap 'exit 0' TERM; setsid flock lock sleep 600 & wait");
    let statuses = statuses(vec![Job { deadline: Duration::from_secs(2), ..hanging }], 1);
    assert!(matches!(&statuses[..], [Status::Failed(text)] if text.contains("deadline")), "{statuses:?}");
    lock.lock().unwrap();
}

#[test]
fn shared_jobs_overlap_in_different_slots_and_an_exclusive_one_waits_for_them() {
    let folder = TempDir::new().unwrap();
    let meet = "touch $TEST_SLOT; until [ -e 0 ] && [ -e 1 ]; do sleep 0.01; done; touch done$TEST_SLOT";
    let alone = Job { exclusive: true, ..job(&folder, "alone", "ls done0 done1") };
    let jobs = vec![alone, job(&folder, "a", meet), job(&folder, "b", meet)];
    assert_eq!(statuses(jobs, 2), vec![Status::Passed; 3]);
}
