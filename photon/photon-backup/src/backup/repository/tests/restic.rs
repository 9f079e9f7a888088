//! Tests that share a repository with the program restic.

mod seeded;

use std::{
    io::Write as _,
    process::{Child, Stdio},
    thread,
    time::{Duration, Instant},
};

use super::*;

const PASSPHRASE: &str = "passphrase";

fn restic(dir: &TempDir, arguments: &[&str]) -> Command {
    let mut command = Command::new("restic");
    command.arg("--no-cache").arg("--repo").arg(dir.path()).args(arguments);
    command.env("RESTIC_PASSWORD", PASSPHRASE).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn run(dir: &TempDir, arguments: &[&str]) -> Result<Vec<u8>> {
    finish(restic(dir, arguments).spawn()?)
}

fn finish(child: Child) -> Result<Vec<u8>> {
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "restic: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}

/// Starts a backup of the file `name`, which holds its lock until [`finish`].
fn start_backup(dir: &TempDir, name: &str, data: &[u8]) -> Child {
    let mut command = restic(dir, &["backup", "--stdin", "--stdin-filename", name, "--tag", name]);
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.as_mut().unwrap().write_all(data).unwrap();
    let files = Files::Local(dir.path().to_owned());
    let started = Instant::now();
    while !files.list("locks").unwrap().iter().any(|(name, _)| name.parse::<Id>().is_ok()) {
        assert!(started.elapsed() < Duration::from_secs(60) && child.try_wait().unwrap().is_none());
        thread::sleep(Duration::from_millis(5));
    }
    child
}

#[tokio::test]
#[ignore = "needs restic"]
async fn locks_work_in_both_directions() {
    let (dir, repository) = repository();
    add_cheap_key(&repository, PASSPHRASE);
    let is_locked = |command| run(&dir, &[command]).unwrap_err().to_string().contains("already locked");
    let exclusive = repository.lock(Purpose::Prune).unwrap();
    assert!(is_locked("snapshots"));
    drop(exclusive);

    let mut writer = repository.begin(label("unlocked")).await.unwrap();
    writer.add_bytes("file", noise(1, 64)).await.unwrap();
    run(&dir, &["unlock"]).unwrap();
    assert!(is_locked("prune"));
    run(&dir, &["unlock", "--remove-all"]).unwrap();
    assert!(writer.finish(true).await.unwrap_err().to_string().contains("was lost"));

    let child = start_backup(&dir, "laptop", b"data");
    assert!(repository.prune().await.unwrap_err().is::<InUse>());
    let mut writer =
        repository.begin(Label { cloud: "0a0b0c0d".to_owned(), ..label("beside") }).await.unwrap();
    writer.add_bytes("file", "ours".into()).await.unwrap();
    writer.finish(true).await.unwrap();
    finish(child).unwrap();
    assert_eq!(run(&dir, &["dump", "--no-lock", "--host", "0a0b0c0d", "latest", "/file"]).unwrap(), b"ours");
}
