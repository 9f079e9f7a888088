//! The hosts on which `photon node add`, `node replace` and `upgrade` work, as root.
//!
//! A [`Host`] is first probed with a shell script, which tells by the node key who it is. It may then get a
//! package. All further work is done by `photon host` ([`photon_up::host`]), from that package or as installed.

pub(crate) mod cloud;
pub(crate) mod memory;
pub(crate) mod package;
mod shell;

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, stream};
use indicatif::HumanBytes;
use photon_runtime::pki::Certified;
use photon_up::host::{EVENT_PREFIX, Event, Facts, PACKAGES_DIR, Request, STEP_UNIT};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

pub(crate) use self::shell::Shell;
use self::{
    package::Package,
    shell::{Disconnected, Input},
};
use crate::output::remark;

const CONCURRENT_HOSTS_MAX: usize = 6;
/// How long a host may be unreachable during its change.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(300);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(2);
/// The space that an upload must leave, and how many times its size it takes once unpacked.
const RESERVE_BYTES: u64 = 256 << 20;
const UNPACKED_FACTOR: u64 = 6;
const PROBE_PREFIX: &str = "photon-probe: ";

/// Prints `NAME=VALUE` lines, and changes nothing. The data directory is that of the units.
const PROBE: &str = r#"say() { echo "photon-probe: $1=$2"; }
data=$(sed -n "s|^ExecStopPost=+-||p" /etc/systemd/system/flashdns.service 2> /dev/null | sed -n "s|/bin/photon unit ended .*||p")
say certificate "$(cat "${data:-/var/lib/photon}/pki/photon-join-1.crt" 2> /dev/null | xargs)"
[ ! -d /run/systemd/system ] || say systemd yes
[ ! -d "$1" ] || say uploaded yes
say free_kib "$(df -Pk /var/cache | sed -n 2p | tr -s " " | cut -d " " -f 4)"
for program in /usr/local/bin/photon /usr/bin/photon; do
    [ -x $program ] || continue
    say program $program
    say version "$($program --version 2> /dev/null)"
    break
done"#;

/// Unpacks the package on stdin into the directory `$1`, which exists only once it is complete. The other
/// arguments are its file name, its SHA-256, and the position and size of the tar file in a Debian package.
const UNPACK: &str = r#"umask 022
mkdir -p "${1%/*}"
chmod 700 "${1%/*}"
work=$(mktemp -d "$1.XXXXXX")
trap "rm -rf $work" EXIT
cd "$work"
cat > "$2"
echo "$3  $2" | sha256sum -c > /dev/null
mkdir root
if [ "$2" = package.tar ]; then
    tar -xf "$2" -C root --no-same-owner
    mv root/photon-* tree
elif command -v dpkg-deb > /dev/null; then
    dpkg-deb -x "$2" root
    mv root/usr tree
else
    tail -c "+$4" "$2" | head -c "$5" > data
    tar -xf data -C root --no-same-owner
    mv root/usr tree
fi
rm -rf root data
sync -f .
[ -d "$1" ] || mv -T "$work" "$1""#;

/// A host that has answered the probe.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) shell: Shell,
    /// The hash of its node key, if it has one.
    pub(crate) key_sha256: Option<String>,
    /// The version and commit of its installed program, such as `0.4.0 (1c11d440)`.
    pub(crate) build: Option<String>,
    /// Runs `photon host`.
    program: Option<PathBuf>,
    /// The directory of the package, once the host has it.
    package_dir: Option<PathBuf>,
    has_package: bool,
    free_bytes: Option<u64>,
}

impl Host {
    /// Connects, and checks that the host can be a node.
    pub(crate) async fn probe(shell: Shell, package: Option<&Package>) -> Result<Self> {
        let package_dir = package.map(Package::remote_dir).unwrap_or_default();
        let mut values = BTreeMap::new();
        let collect = |line: &str| {
            let pair = line.split_once(PROBE_PREFIX).and_then(|(_, pair)| pair.split_once('='));
            values.extend(pair.map(|(name, value)| (name.to_owned(), value.to_owned())));
        };
        shell.run(PROBE, &[&package_dir], Input::None, collect).await?;
        ensure!(!values.is_empty(), "its login shell runs no commands");
        ensure!(values.contains_key("systemd"), "systemd does not run there, so follow the manual by hand");
        let free_kib = values.get("free_kib").and_then(|kib| kib.parse::<u64>().ok());
        Ok(Self {
            shell,
            key_sha256: values.get("certificate").and_then(|line| key_of_joined_pem(line)),
            build: values.get("version").and_then(|text| text.strip_prefix("photon ")).map(str::to_owned),
            program: values.get("program").map(PathBuf::from),
            package_dir: None,
            has_package: values.contains_key("uploaded"),
            free_bytes: free_kib.map(|kib| kib.saturating_mul(1024)),
        })
    }

    /// Copies and unpacks the package, unless an earlier command has. It is not installed yet.
    pub(crate) async fn upload(&mut self, package: &Package) -> Result<()> {
        let dir = package.remote_dir();
        if !self.has_package {
            let needed_bytes = package.bytes * UNPACKED_FACTOR + RESERVE_BYTES;
            if let Some(free_bytes) = self.free_bytes.filter(|free_bytes| *free_bytes < needed_bytes) {
                let [free, needed] = [free_bytes, needed_bytes].map(HumanBytes);
                bail!("/var/cache is too full: it has {free} free, and needs {needed}");
            }
            let [position, bytes] = [package.tar.start + 1, package.tar.end - package.tar.start];
            let args =
                [&dir, package.remote_name, &package.sha256, &position.to_string(), &bytes.to_string()];
            let uploaded = self.shell.run(UNPACK, &args, Input::File(package.open()?), |_line| ()).await;
            uploaded.context("the package was not copied")?;
        }
        self.program = Some(PathBuf::from(&dir).join("tree/bin/photon"));
        self.package_dir = Some(dir.into());
        Ok(())
    }

    /// Whether a change installs the package.
    pub(crate) fn gets_package(&self) -> bool {
        self.package_dir.is_some()
    }

    /// Has the host check a request, once no earlier change runs there.
    pub(crate) async fn inspect(&self, request: &Request) -> Result<Facts> {
        let mut facts = None;
        let collect = |event| {
            if let Event::Facts(found) = event {
                facts = Some(found);
            }
        };
        self.send("inspect", request, collect).await?;
        facts.context("the program gave no answer")
    }

    /// Has the host make a change, and prints its progress under `name`. It reconnects if SSH drops.
    pub(crate) async fn change(&self, name: &str, mut request: Request) -> Result<()> {
        request.id = Uuid::new_v4().to_string();
        let mut printed_count = 0;
        let mut answered_at = Instant::now();
        let mut is_connected = true;
        loop {
            let mut count = 0;
            let mut outcome = None;
            let follow = |event| {
                answered_at = Instant::now();
                is_connected = true;
                match event {
                    Event::Progress(line) => {
                        count += 1;
                        if count > printed_count {
                            printed_count = count;
                            remark(&format!("{name}: {line}"));
                        }
                    }
                    Event::Done => outcome = Some(Ok(())),
                    Event::Failed(message) => outcome = Some(Err(anyhow::Error::msg(message))),
                    _ => {}
                }
            };
            let result = self.send("run", &request, follow).await;
            if let Some(outcome) = outcome {
                return outcome;
            }
            let error = result.err().context("the program gave no answer")?;
            if !error.is::<Disconnected>() {
                return Err(error);
            }
            if is_connected {
                remark(&format!("{name}: the connection was lost, and the host continues; reconnecting"));
                answered_at = Instant::now();
                is_connected = false;
            }
            if answered_at.elapsed() > RECONNECT_TIMEOUT {
                return Err(error.context("the outcome is unknown; repeat the command when the host answers"));
            }
            sleep(RECONNECT_INTERVAL).await;
        }
    }

    async fn send(&self, action: &str, request: &Request, mut on_event: impl FnMut(Event)) -> Result<()> {
        let program = self.program.as_ref().context("PhotonCloud is not installed")?;
        let mut request = request.clone();
        request.package.clone_from(&self.package_dir);
        let parse = |line: &str| {
            let json = line.split_once(EVENT_PREFIX).map(|(_, json)| json);
            // A later release may have more events.
            json.and_then(|json| serde_json::from_str(json).ok()).into_iter().for_each(&mut on_event);
        };
        let input = Input::Bytes(serde_json::to_vec(&request)?);
        let program = program.display().to_string();
        let result = self.shell.run(r#"exec "$1" host "$2""#, &[&program, action], input, parse).await;
        match result {
            Err(error) if error.to_string().contains("unrecognized subcommand") => {
                bail!("its program is too old for this command, which needs release 0.5 or later")
            }
            result => result,
        }
    }

    /// Deletes the uploaded packages, unless a change still uses them.
    async fn clean(&self) {
        let script = r#"systemctl is-active --quiet "$1" || rm -rf "$2""#;
        self.shell.run(script, &[STEP_UNIT, PACKAGES_DIR], Input::None, |_line| ()).await.ok();
    }
}

/// Deletes the uploaded packages from the hosts that answer.
pub(crate) async fn clean<'a>(hosts: impl IntoIterator<Item = &'a Host>) {
    let hosts = stream::iter(hosts.into_iter().filter(|host| host.gets_package()));
    hosts.for_each_concurrent(CONCURRENT_HOSTS_MAX, Host::clean).await;
}

/// Runs checks on several hosts at a time. The error names every host that fails.
pub(crate) async fn check_all<T>(
    checks: impl IntoIterator<Item = (String, impl Future<Output = Result<T>>)>,
) -> Result<Vec<T>> {
    let checks = stream::iter(checks).map(|(name, check)| async move { (name, Box::pin(check).await) });
    let mut values = Vec::new();
    let mut failures = String::new();
    for (name, result) in checks.buffered(CONCURRENT_HOSTS_MAX).collect::<Vec<_>>().await {
        match result {
            Ok(value) => values.push(value),
            Err(error) => failures += &format!("\n  {name}: {error:#}"),
        }
    }
    ensure!(failures.is_empty(), "no node was changed, because of these hosts:{failures}");
    Ok(values)
}

/// Returns the key of a certificate whose lines were joined by spaces.
fn key_of_joined_pem(line: &str) -> Option<String> {
    let pem = line.replace(' ', "\n").replace("\nCERTIFICATE-", " CERTIFICATE-");
    Some(Certified::of_pem(&pem).ok()?.key_sha256)
}

#[cfg(test)]
mod tests {
    use photon_runtime::pki::{Validity, create_ca};

    use super::*;

    #[test]
    fn key_is_read_from_a_certificate_on_one_line() {
        let pem = create_ca("photon", Validity::days(1).unwrap()).unwrap().cert_pem;
        let line = pem.lines().collect::<Vec<_>>().join(" ");

        assert_eq!(key_of_joined_pem(&line), Some(Certified::of_pem(&pem).unwrap().key_sha256));
        assert_eq!(key_of_joined_pem(""), None);
    }

    #[test]
    fn scripts_need_no_escapes_in_any_login_shell() {
        for script in [PROBE, UNPACK] {
            assert!(!script.contains(['\'', '\\']), "{script}");
        }
    }
}
