//! Tests against a scripted agent.

use std::{collections::VecDeque, future::pending, sync::Arc};

use photon_runtime::advice::Reason;
use serde_json::{Value, json};
use tokio::{io::AsyncWriteExt as _, sync::Mutex, task::JoinSet};
use tonic::{Code, Status};

use super::*;

/// The agent's behaviour on one connection.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// The guest has not opened the channel.
    Absent,
    /// QEMU has exited, as after a live migration.
    Exited,
    IgnoreHandshake,
    IgnoreCommand,
    CloseAfterCommand,
    Reply(&'static str),
}

const STARTED: Step = Step::Reply(r#"{"return": {"pid": 9}}"#);
const RUNNING: Step = Step::Reply(r#"{"return": {"exited": false}}"#);
const FINISHED: Step = Step::Reply(r#"{"return": {"exited": true, "exitcode": 3}}"#);
const REFUSED: Step = Step::Reply(r#"{"error": {"class": "GenericError", "desc": "refused"}}"#);

type Commands = Arc<parking_lot::Mutex<Vec<String>>>;

async fn read_command(wire: &mut LineSocket) -> Value {
    serde_json::from_slice(&wire.read_line().await.unwrap()).unwrap()
}

/// Waits until the caller's timeout ends, with the clock paused only from now on.
async fn stay_silent() {
    tokio::time::pause();
    pending().await
}

async fn serve(mut socket: UnixStream, step: Step, commands: Commands) {
    // Replies to the commands of earlier connections come first.
    socket.write_all(b"{\"return\": {\"pid\": 1}}\n{\"return\": -1}\n").await.unwrap();
    let mut wire = LineSocket::new(socket, LINE_BYTES_MAX);
    let handshake = read_command(&mut wire).await;
    if matches!(step, Step::IgnoreHandshake) {
        stay_silent().await;
    }
    let reply = json!({ "return": handshake["arguments"]["id"] });
    wire.send(format!("{reply}\n").as_bytes(), None).await.unwrap();
    let command = read_command(&mut wire).await;
    commands.lock().push(command["execute"].as_str().unwrap().to_owned());
    match step {
        Step::Reply(reply) => wire.send(format!("{reply}\n").as_bytes(), None).await.unwrap(),
        Step::IgnoreCommand => stay_silent().await,
        _ => {}
    }
}

/// Runs a program. Also returns how many `guest-exec` commands the agent has received.
fn run_script(steps: &[Step], timeout: Duration) -> (Result<ProgramOutput, HypervisorError>, usize) {
    let steps = parking_lot::Mutex::new(VecDeque::from(steps.to_vec()));
    let commands = Commands::default();
    let lock = Mutex::new(());
    let agents = parking_lot::Mutex::new(JoinSet::new());
    let connect = || async {
        let step = steps.lock().pop_front().unwrap();
        match step {
            Step::Absent => return Err(HypervisorError::NoAgent),
            Step::Exited => return Err(HypervisorError::Exited),
            _ => {}
        }
        let (client, agent) = UnixStream::pair().unwrap();
        agents.lock().spawn(serve(agent, step, Arc::clone(&commands)));
        Connection::synchronize(client, lock.lock().await).await
    };
    let program = Program { argv: vec!["migrate".to_owned()], input: Vec::new(), timeout };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let result = runtime.block_on(run_program(connect, &program));
    let starts = commands.lock().iter().filter(|name| *name == GuestExec::NAME).count();
    (result, starts)
}

#[test]
fn stale_replies_are_skipped() {
    let (result, starts) = run_script(&[STARTED, RUNNING, FINISHED], Duration::MAX);

    assert_eq!((result.unwrap().exit_code, starts), (3, 1));
}

#[test]
fn agent_is_reported_missing_only_before_the_program_is_sent() {
    for step in [Step::Absent, Step::IgnoreHandshake] {
        let (result, starts) = run_script(&[step], Duration::MAX);

        assert!(Reason::AgentNotResponding.explains(&result.unwrap_err().into()), "{step:?}");
        assert_eq!(starts, 0, "{step:?}");
    }
}

#[test]
fn refused_program_has_a_known_outcome() {
    let (result, _) = run_script(&[REFUSED], Duration::MAX);

    assert_eq!(Status::from(result.unwrap_err()).code(), Code::FailedPrecondition);
}

#[test]
fn failure_after_the_program_is_sent_is_an_unknown_outcome() {
    let scripts: [&[Step]; 9] = [
        &[Step::IgnoreCommand],
        &[Step::CloseAfterCommand],
        &[Step::Reply("garbage")],
        &[STARTED, Step::Absent],
        &[STARTED, Step::Exited],
        &[STARTED, Step::IgnoreHandshake],
        &[STARTED, Step::IgnoreCommand],
        // A restarted agent does not know the process.
        &[STARTED, REFUSED],
        // The program outlasts its timeout.
        &[STARTED, RUNNING],
    ];
    for steps in scripts {
        let (result, starts) = run_script(steps, Duration::ZERO);

        let status = Status::from(result.unwrap_err());
        assert_eq!((status.code(), starts), (Code::Unknown, 1), "{steps:?}");
        assert!(status.message().starts_with("the program may have run"), "{status}");
        assert!(!status.message().contains("install"), "{status}");
        assert!(!Reason::AgentNotResponding.explains(&status), "{steps:?}");
    }
}

#[test]
fn missing_hwclock_is_not_a_failure_to_set_the_clock() {
    for (description, expected) in [
        ("child process has failed to set hardware clock to system time: failed to exec", true),
        ("Failed to set time to guest: Operation not permitted", false),
    ] {
        let error =
            serde_json::from_value(json!({ "error": { "class": "GenericError", "desc": description } }));
        let error = HypervisorError::AgentCommandFailed(GuestSetTime::NAME, error.unwrap());

        assert_eq!(is_hardware_clock_error(&error), expected, "{description}");
    }
}

#[test]
fn exit_code_follows_shell_convention() {
    for (reply, expected) in [
        (
            r#"{"exited": true, "exitcode": 3, "out-data": "aGFsbG8K", "out-truncated": true}"#,
            (3, "hallo\n", true),
        ),
        (r#"{"exited": true, "signal": 9, "out-truncated": false}"#, (137, "", false)),
    ] {
        let ProgramOutput { exit_code, output, is_truncated, .. } =
            to_program_output(serde_json::from_str(reply).unwrap());
        assert_eq!(
            (exit_code, output.as_ref(), is_truncated),
            (expected.0, expected.1.as_bytes(), expected.2)
        );
    }
}
