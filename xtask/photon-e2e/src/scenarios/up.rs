//! Runs `cargo xtask up` with its defaults, as a newcomer would, in a private network namespace.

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
    installation::{crash_and_recover, shut_down, wait_until_resolvable, wait_until_up},
    instances::{guest::GuestFiles, leaks::ProcessCleanup},
    networks::testbed::{mount_private_bpffs, mount_private_netns_dir},
    suites::run_in_dir,
};
use crate::{isolated::Isolated, namespace::Namespace, process::Process, wait::wait_for};

const SERVICES: [&str; 7] =
    ["flaredb", "chainfire", "flashdns", "lightningstor", "fiberlb", "prismnet", "plasmavmc"];
/// Long enough for the guest to boot.
const GUEST_TIMEOUT: Duration = Duration::from_secs(40);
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
/// Changes that each service must still accept after its crash.
const LATER_CHANGES: [&str; 6] = [
    "photon vm delete first",
    "photon net create second --subnet 10.2.0.0/24",
    "photon lb delete web --cascade",
    "photon storage bucket create second",
    "photon dns zone delete example.org",
    "flaredb put notes farewell bye",
];

/// Exercises each service, then kills each once. All data must survive, and the guest must not reboot.
pub(super) async fn xtask_up_serves_all_seven_services_and_restarts_each_after_a_crash(
    run: Run,
) -> Result<()> {
    GuestFiles::build(run.dir.join("guest"))?.build_disk()?;
    Isolated::start(move || use_cloud(run.dir)).outcome().await
}

async fn use_cloud(dir: PathBuf) -> Result<()> {
    let _guests = ProcessCleanup::new(vec![Namespace::current()?])?;
    mount_private_bpffs()?;
    mount_private_netns_dir()?;
    let up = start(&dir).await?;
    let _member = Member::start(&dir, "behind-fiberlb", "127.0.0.1:8000".to_owned()).await?;
    for line in SETUP {
        shell(&dir, line)?;
    }
    shell(&dir, &format!("{ETCDCTL} put greeting in-chainfire"))?;
    let boot = check_services(&dir).await?;
    for service in SERVICES {
        crash_and_recover(&up, service, || shell(&dir, "photon --output json status")).await?;
    }
    ensure!(check_services(&dir).await? == boot, "the guest has rebooted");
    for line in LATER_CHANGES {
        shell(&dir, line)?;
    }
    shut_down(up).await
}

async fn start(dir: &Path) -> Result<Process> {
    let xtask = env::var("XTASK").context("XTASK is not set; run `cargo xtask e2e`")?;
    let contexts = format!("PHOTON_CONFIG={}/contexts.toml", dir.display());
    let data = format!("--data={}/data", dir.display());
    let log = dir.join("up.log");
    wait_until_up(Process::start("env", &[&contexts, &xtask, "up", &data], &log)?, &log).await
}

/// Reads everything back. Returns the guest's name and boot id.
async fn check_services(dir: &Path) -> Result<String> {
    wait_until_resolvable().await?;
    shell(dir, "rm -f copy && photon storage object get backups/note copy")?;
    ensure!(fs::read(dir.join("copy"))? == b"in-lightningstor\n", "the object has changed");
    for (line, expected) in [
        ("flaredb get notes greeting", "in-flaredb"),
        (&format!("{ETCDCTL} get greeting"), "in-chainfire"),
        ("curl --noproxy '*' -sSf -m 30 http://127.0.0.1:8080/", "behind-fiberlb"),
    ] {
        let output = shell(dir, line)?;
        ensure!(output.contains(expected), "`{line}` printed {output:?}");
    }
    let command = "ip netns exec desk curl --noproxy '*' -sSf -m 5 http://10.1.0.10/cgi-bin/who";
    let guest = wait_for("the guest to respond", GUEST_TIMEOUT, async || shell(dir, command).ok()).await?;
    ensure!(guest.starts_with("first "), "the guest returned {guest:?}");
    Ok(guest)
}

/// Runs a command line with the cloud's own programs and context.
fn shell(dir: &Path, line: &str) -> Result<String> {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("PATH=$PWD/data/bin:$PATH; {line}")]);
    run_in_dir(dir, shell.env("PHOTON_CONFIG", dir.join("contexts.toml")))
}
