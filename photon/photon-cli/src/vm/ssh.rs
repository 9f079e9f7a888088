//! `photon vm ssh`: OpenSSH through a tunnel of the control API, and the key that it logs in with.

use std::{
    env, fs,
    io::{BufRead as _, BufReader},
    os::unix::{fs::DirBuilderExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use futures::stream;
use photon_runtime::{
    operator::{Contexts, told},
    output::remark,
};
use prismnet_proto::v1::GetDefaultsRequest;
use tokio::time::sleep;
use tonic::Code;

use super::{Session, instance};
use crate::{connect::PrismNet, failure::Misuse, net::tunnel::Connect};

const KEY_FILE: &str = "id_ed25519";
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// ssh hands this to a shell, so the values come by the environment.
const PROXY: &str =
    r#"ProxyCommand="$TUNNEL_PROGRAM" net connect --project "$TUNNEL_PROJECT" "$TUNNEL_PORT" %p"#;
const NO_OPENSSH: &str = "OpenSSH cannot be started; install its client, such as the package openssh-client";

/// Who logs in where.
#[derive(Debug, Args)]
pub(super) struct Login {
    /// Instance name or ID. Default user: the one created by cloud-init, or root.
    #[arg(value_name = "[USER@]INSTANCE")]
    destination: String,
    /// SSH port in the guest.
    #[arg(long, default_value_t = 22, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Seconds to wait for a guest that is still booting.
    #[arg(long, value_name = "SECONDS", default_value_t = 120)]
    wait_s: u16,
    /// Additional ssh options and a remote command.
    #[arg(last = true, value_name = "ARGUMENT")]
    arguments: Vec<String>,
}

/// The folder beside the contexts with the key and the known hosts.
fn folder() -> Result<PathBuf> {
    let folder = Contexts::path()?.with_file_name("ssh");
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
    made.with_context(|| format!("{} cannot be created", folder.display()))?;
    Ok(folder)
}

/// The public key for a launch that names none, if the cloud has default networks.
pub(super) async fn default_key(networks: &PrismNet) -> Option<String> {
    let defaults = networks.hosts().get_defaults(networks.request(GetDefaultsRequest {})).await;
    let key = defaults.ok()?.into_inner().default_networks.then(public_key)?;
    key.inspect_err(|error| remark(&format!("the instance gets no key for `photon vm ssh`: {error:#}"))).ok()
}

/// Generates the key at its first use.
fn public_key() -> Result<String> {
    let folder = folder()?;
    // Launches may run side by side.
    let lock = fs::File::open(&folder)?;
    lock.lock()?;
    let private = folder.join(KEY_FILE);
    if !private.exists() {
        let mut keygen = Command::new("ssh-keygen");
        let made = keygen
            .args(["-q", "-t", "ed25519", "-N", "", "-C", "photon", "-f"])
            .arg(&private)
            .output()
            .context(NO_OPENSSH)?;
        ensure!(made.status.success(), "ssh-keygen: {}", String::from_utf8_lossy(&made.stderr).trim());
    }
    let public = private.with_extension("pub");
    Ok(fs::read_to_string(&public)
        .with_context(|| format!("{} cannot be read", public.display()))?
        .trim()
        .to_owned())
}

/// Replaces this process with ssh.
pub(super) async fn run(
    login: Login,
    session: &Session,
    networks: &PrismNet,
    context: Option<&str>,
) -> Result<()> {
    let (user, name) = login.destination.rsplit_once('@').unwrap_or(("", &login.destination));
    let instance = instance::find(name, session).await?;
    let Some(interface) = instance.interfaces.first() else {
        return Err(Misuse(format!(
            "instance {name} is in no network; try: {}",
            session.command(&["console", name])
        ))
        .into());
    };
    let target = Connect { port: interface.port_id.clone(), number: login.port };
    let deadline = Instant::now() + Duration::from_secs(login.wait_s.into());
    let listening = async {
        loop {
            match target.open(networks, &instance.project_id, stream::empty()).await {
                Err(status) if status.code() == Code::Unavailable && Instant::now() < deadline => {
                    sleep(RETRY_INTERVAL).await
                }
                opened => return opened.map(drop),
            }
        }
    };
    let reached = told(listening, || format!("waiting for the SSH server of {name}")).await;
    reached.with_context(|| format!("instance {name} cannot be reached"))?;

    let (folder, program) = (folder()?, env::current_exe()?);
    let ssh = |user: &str| {
        let mut ssh = Command::new("ssh");
        ssh.env("TUNNEL_PROGRAM", &program)
            .env("TUNNEL_PROJECT", &instance.project_id)
            .env("TUNNEL_PORT", &target.port);
        ssh.envs(context.map(|name| ("PHOTON_CONTEXT", name)));
        // Names and addresses are used again, ids never. The tunnel itself is authenticated by TLS.
        let mut options = vec![
            PROXY.to_owned(),
            "StrictHostKeyChecking=accept-new".to_owned(),
            "LogLevel=ERROR".to_owned(),
        ];
        options.push(format!("UserKnownHostsFile={}", option_path(&folder.join("known_hosts"))));
        // With one IdentityFile, ssh no longer tries the usual ones.
        options.push(format!("IdentityFile={}", option_path(&folder.join(KEY_FILE))));
        options.extend(["ed25519", "ecdsa", "rsa"].map(|kind| format!("IdentityFile=~/.ssh/id_{kind}")));
        ssh.args(options.iter().flat_map(|option| ["-o", option]));
        ssh.args(["-p", &login.port.to_string(), "-l", user, &format!("photon-{}", instance.id)]);
        ssh
    };
    let user = if user.is_empty() { default_user(ssh("root"))? } else { user.to_owned() };
    Err(ssh(&user).args(&login.arguments).exec()).context(NO_OPENSSH)
}

/// A path as the value of an option of ssh.
fn option_path(path: &Path) -> String {
    format!("\"{}\"", path.to_string_lossy().replace('\\', r"\\").replace('"', "\\\"").replace('%', "%%"))
}

/// Asks the guest: cloud-init answers a login of root with the name of the user that it has made.
fn default_user(mut as_root: Command) -> Result<String> {
    as_root
        .args(["-o", "BatchMode=yes", "true"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut probe = as_root.spawn().context(NO_OPENSSH)?;
    let lines = BufReader::new(probe.stdout.take().context("ssh has no output")?).lines();
    let user = lines.map_while(Result::ok).find_map(|line| suggested_user(&line));
    // It would sleep for ten seconds.
    probe.kill()?;
    probe.wait()?;
    Ok(user.unwrap_or_else(|| "root".to_owned()))
}

fn suggested_user(line: &str) -> Option<String> {
    let (user, _) = line.strip_prefix("Please login as the user \"")?.split_once('"')?;
    user.chars()
        .all(|character| character.is_ascii_alphanumeric() || "-_.".contains(character))
        .then(|| user.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_name_is_taken_from_the_guest() {
        let line = |user: &str| format!(r#"Please login as the user "{user}" rather than the user "root"."#);
        assert_eq!(suggested_user(&line("cloud-user")).unwrap(), "cloud-user");
        assert_eq!(suggested_user(&line("$(id)")), None);
        assert_eq!(suggested_user("Welcome"), None);
    }
}
