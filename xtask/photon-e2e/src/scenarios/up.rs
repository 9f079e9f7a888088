//! The cloud that a newcomer gets: `cargo xtask up` with its defaults, in a network namespace of its own.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use super::{
    Run,
    balancing::Member,
    installation::{crash_and_recover, resolves, shut_down, until_up},
    instances::{guest::Files, leaks::ProcessCleanup},
    networks::testbed::{keep_namespaces, keep_programs},
    suites::done,
};
use crate::{isolated::Isolated, namespace::Namespace, process::Process, wait::wait_for};

const SERVICES: [&str; 7] =
    ["flaredb", "chainfire", "flashdns", "lightningstor", "fiberlb", "prismnet", "plasmavmc"];
/// The guest's boot takes longest.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(40);
const ETCDCTL: &str = "etcdctl --endpoints https://127.0.0.1:2379 --command-timeout 30s --dial-timeout 30s \
    --cacert data/pki/ca.crt --cert data/pki/user-ada.crt --key data/pki/user-ada.key";
const SETUP: [&str; 13] = [
    "flaredb namespace create notes",
    "flaredb put notes greeting in-flaredb",
    "photon pki issue --dir data/pki --user ada",
    "photon dns zone create example.org",
    "photon dns record create example.org www A 192.0.2.1",
    "photon storage bucket create backups",
    "echo in-lightningstor > note && photon storage object put note backups/note",
    "photon lb create web --listen 8080 --member 127.0.0.1:8000",
    "photon net create shop --subnet 10.1.0.0/24",
    "ip netns add desk",
    "photon net plug --new shop --namespace desk",
    "photon image import guest/disk.qcow2 --name busybox",
    "photon vm launch busybox first --memory 256M --network shop,address=10.1.0.10",
];
/// Each service still takes changes after its crash.
const LATER_CHANGES: [&str; 6] = [
    "photon vm delete first",
    "photon net create second --subnet 10.2.0.0/24",
    "photon lb delete web --cascade",
    "photon storage bucket create second",
    "photon dns zone delete example.org",
    "flaredb put notes farewell bye",
];

/// Each service does its main job. Then each is killed once, and everything is as before, with the same boot of the guest.
pub(super) async fn xtask_up_serves_all_seven_services_and_restarts_each_after_a_crash(
    run: Run,
) -> Result<()> {
    Files::make(run.folder.join("guest"))?.disk()?;
    Isolated::start(move || use_cloud(run.folder)).outcome().await
}

async fn use_cloud(folder: PathBuf) -> Result<()> {
    let _guests = ProcessCleanup::new(vec![Namespace::here()?])?;
    keep_programs()?;
    keep_namespaces()?;
    let up = start(&folder).await?;
    let _member = Member::start(&folder, "behind-fiberlb", "127.0.0.1:8000".to_owned()).await?;
    for line in SETUP {
        shell(&folder, line)?;
    }
    shell(&folder, &format!("{ETCDCTL} put greeting in-chainfire"))?;
    let boot = check_services(&folder).await?;
    for service in SERVICES {
        crash_and_recover(&up, service, || shell(&folder, "photon --output json status")).await?;
    }
    ensure!(check_services(&folder).await? == boot, "the guest has rebooted");
    for line in LATER_CHANGES {
        shell(&folder, line)?;
    }
    shut_down(up).await
}

async fn start(folder: &Path) -> Result<Process> {
    let xtask = env::var("XTASK").context("`cargo xtask e2e` says where xtask is")?;
    let contexts = format!("PHOTON_CONFIG={}/contexts.toml", folder.display());
    let (data, log) = (format!("--data={}/data", folder.display()), folder.join("up.log"));
    until_up(Process::start("env", &[&contexts, &xtask, "up", &data], &log)?, &log).await
}

/// Reads everything back. Returns the guest's name and boot id.
async fn check_services(folder: &Path) -> Result<String> {
    resolves().await?;
    shell(folder, "rm -f copy && photon storage object get backups/note copy")?;
    ensure!(fs::read(folder.join("copy"))? == b"in-lightningstor\n", "the object has changed");
    for (line, expected) in [
        ("flaredb get notes greeting", "in-flaredb"),
        (&format!("{ETCDCTL} get greeting"), "in-chainfire"),
        ("curl --noproxy '*' -sSf -m 30 http://127.0.0.1:8080/", "behind-fiberlb"),
    ] {
        let printed = shell(folder, line)?;
        ensure!(printed.contains(expected), "`{line}` printed {printed:?}");
    }
    let ask = "ip netns exec desk curl --noproxy '*' -sSf -m 5 http://10.1.0.10/cgi-bin/who";
    let guest = wait_for("the guest to answer", ANSWER_TIMEOUT, async || shell(folder, ask).ok()).await?;
    ensure!(guest.starts_with("first "), "the guest answered {guest:?}");
    Ok(guest)
}

/// Runs a command line with the cloud's own programs and context.
fn shell(folder: &Path, line: &str) -> Result<String> {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("PATH=$PWD/data/bin:$PATH; {line}")]);
    done(folder, shell.env("PHOTON_CONFIG", folder.join("contexts.toml")))
}
