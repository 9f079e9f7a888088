//! `photon vm ssh`: runs OpenSSH through a control API tunnel and manages the default login key.
//!
//! OpenSSH penalizes a source that disconnects without logging in, so nothing probes the port. The tunnel of the
//! login itself waits for a guest that is booting.

use std::{
    env, fs,
    io::{BufRead as _, BufReader},
    os::unix::{fs::DirBuilderExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use photon_runtime::{
    operator::{Contexts, with_progress},
    output::remark,
};
use plasmavmc_proto::v1::Instance;
use prismnet_proto::v1::GetDefaultsRequest;
use tokio::task::spawn_blocking;

use super::{Session, instance, name_or_id};
use crate::{connect::PrismNet, convention::duration, failure::Misuse};

const KEY_FILE: &str = "id_ed25519";
/// ssh runs this command in a shell, so the values are passed as environment variables.
const PROXY_COMMAND: &str = r#"ProxyCommand="$TUNNEL_PROGRAM" net connect --project "$TUNNEL_PROJECT" --wait "$TUNNEL_WAIT" "$TUNNEL_PORT" %p"#;
/// The start of the line that the proxy command prints when it fails.
const TUNNEL_ERROR: &str = "error: ";
/// The name that cloud-init suggests if it has created no default user.
const NO_USER: &str = "NONE";
const SSH_FAILURE: i32 = 255;
pub(crate) const NO_OPENSSH: &str =
    "OpenSSH cannot be started; install its client, such as the package openssh-client";

/// Arguments of `photon vm ssh`.
#[derive(Debug, Args)]
pub(super) struct Login {
    /// Instance name or ID. Default user: the one created by cloud-init, or root.
    #[arg(value_name = "[USER@]INSTANCE")]
    destination: String,
    /// SSH port in the guest.
    #[arg(long, default_value_t = 22, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// How long to wait for a guest that is still booting.
    #[arg(long = "wait", alias = "wait-s", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds::<u16>, default_value = "2m")]
    wait_s: u16,
    /// Private key to try first.
    #[arg(long, short, value_name = "FILE")]
    identity: Option<PathBuf>,
    /// Additional ssh options and a remote command.
    #[arg(last = true, value_name = "ARGUMENT")]
    arguments: Vec<String>,
}

/// Returns the directory for the key and `known_hosts`, next to the contexts file. Creates it if needed.
fn ssh_dir() -> Result<PathBuf> {
    let dir = Contexts::path()?.with_file_name("ssh");
    let result = fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
    result.with_context(|| format!("{} cannot be created", dir.display()))?;
    Ok(dir)
}

/// Returns the public key for a launch without `--key`, if the cloud has default networks.
pub(crate) async fn default_key(networks: &PrismNet) -> Option<String> {
    let defaults = networks.hosts().get_defaults(networks.request(GetDefaultsRequest {})).await;
    let has_default_networks = defaults.ok()?.into_inner().default_networks;
    let key = has_default_networks.then(public_key)?;
    key.inspect_err(|error| {
        remark(&format!("could not give the instance a key for `photon vm ssh`: {error:#}"))
    })
    .ok()
}

/// Returns the default public key, generating the key pair on first use.
fn public_key() -> Result<String> {
    let dir = ssh_dir()?;
    // Lock the directory, because launches may run concurrently.
    let lock = fs::File::open(&dir)?;
    lock.lock()?;
    create_key(&dir.join(KEY_FILE))
}

/// Generates a key pair unless it exists, and returns its public key.
pub(crate) fn create_key(private_path: &Path) -> Result<String> {
    if !private_path.exists() {
        let mut keygen = Command::new("ssh-keygen");
        let output = keygen
            .args(["-q", "-t", "ed25519", "-N", "", "-C", "photon", "-f"])
            .arg(private_path)
            .output()
            .context(NO_OPENSSH)?;
        ensure!(output.status.success(), "ssh-keygen: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    let public_path = private_path.with_extension("pub");
    let key = fs::read_to_string(&public_path)
        .with_context(|| format!("{} cannot be read", public_path.display()))?;
    Ok(key.trim().to_owned())
}

/// Returns an ssh command that reaches the instance, whatever host it is given.
pub(crate) fn through_tunnel(
    instance: &Instance,
    wait_s: u16,
    session: &Session,
    context: Option<&str>,
) -> Result<Command> {
    let name = name_or_id(&instance.name, &instance.id);
    let Some(interface) = instance.interfaces.first() else {
        let console = session.command(&["console", &name]);
        return Err(Misuse(format!("instance {name} has no network interface; try: {console}")).into());
    };
    let mut ssh = Command::new("ssh");
    ssh.env("TUNNEL_PROGRAM", env::current_exe()?)
        .env("TUNNEL_PROJECT", &instance.project_id)
        .env("TUNNEL_WAIT", format!("{wait_s}s"))
        .env("TUNNEL_PORT", &interface.port_id);
    ssh.envs(context.map(|name| ("PHOTON_CONTEXT", name)));
    ssh.args(["-o", PROXY_COMMAND, "-o", "LogLevel=ERROR"]);
    Ok(ssh)
}

/// Replaces this process with ssh.
pub(super) async fn run(login: Login, session: &Session, context: Option<&str>) -> Result<()> {
    let (user, name) = login.destination.rsplit_once('@').unwrap_or(("", &login.destination));
    let instance = instance::find(name, session).await?;
    let host_id = if instance.cloud_init_id.is_empty() { &instance.id } else { &instance.cloud_init_id };
    let dir = ssh_dir()?;
    let ssh = |user: &str| {
        let mut ssh = through_tunnel(&instance, login.wait_s, session, context)?;
        // Host keys are stored by the ID of the boot disk's first boot, because names and addresses get reused, and a
        // rebuild makes new keys. TLS authenticates the tunnel itself.
        let mut options = vec!["StrictHostKeyChecking=accept-new".to_owned()];
        options.push(format!("UserKnownHostsFile={}", quote_option_path(&dir.join("known_hosts"))));
        options.extend(login.identity.iter().map(|key| format!("IdentityFile={}", quote_option_path(key))));
        // Setting IdentityFile disables ssh's default key files, so list those too.
        options.push(format!("IdentityFile={}", quote_option_path(&dir.join(KEY_FILE))));
        options.extend(["ed25519", "ecdsa", "rsa"].map(|kind| format!("IdentityFile=~/.ssh/id_{kind}")));
        ssh.args(options.iter().flat_map(|option| ["-o", option]));
        ssh.args(["-p", &login.port.to_string(), "-l", user, &format!("photon-{host_id}")]);
        anyhow::Ok(ssh)
    };
    let user = match user {
        "" => {
            let root_login = ssh("root")?;
            let instance = name.to_owned();
            let detection = spawn_blocking(move || default_user(root_login, &instance));
            with_progress(detection, || format!("waiting for the SSH server of {name}")).await??
        }
        user => user.to_owned(),
    };
    Err(ssh(&user)?.args(&login.arguments).exec()).context(NO_OPENSSH)
}

/// Quotes and escapes a path for use as an ssh option value.
pub(crate) fn quote_option_path(path: &Path) -> String {
    format!("\"{}\"", path.to_string_lossy().replace('\\', r"\\").replace('"', "\\\"").replace('%', "%%"))
}

/// Detects the guest's default user. cloud-init rejects a root login with a message that names the user it
/// created.
fn default_user(mut root_login: Command, instance: &str) -> Result<String> {
    root_login
        .args(["-o", "BatchMode=yes", "true"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut probe = root_login.spawn().context(NO_OPENSSH)?;
    let stderr = probe.stderr.take().context("ssh has no error output")?;
    let errors = thread::spawn(move || {
        let lines: Vec<String> = BufReader::new(stderr).lines().map_while(Result::ok).collect();
        tunnel_error(&lines)
    });
    let lines = BufReader::new(probe.stdout.take().context("ssh has no output")?).lines();
    let user = lines.map_while(Result::ok).find_map(|line| suggested_user(&line));
    // cloud-init's command sleeps for ten seconds after printing the message.
    probe.kill()?;
    let status = probe.wait()?;
    if status.code() == Some(SSH_FAILURE)
        && let Ok(Some(reason)) = errors.join()
    {
        bail!("instance {instance} cannot be reached: {reason}");
    }
    if user.as_deref() == Some(NO_USER) {
        let message = format!(
            "instance {instance} has no default user, because `users` in its user data lacks `default`, so the \
             keys of its launch reached no user; name a user that has a key in the user data: USER@{instance}"
        );
        return Err(Misuse(message).into());
    }
    Ok(user.unwrap_or_else(|| "root".to_owned()))
}

/// Returns the proxy command's error with its causes and advice, from the error output of ssh.
fn tunnel_error(lines: &[String]) -> Option<String> {
    let mut lines = lines.iter().skip_while(|line| !line.starts_with(TUNNEL_ERROR));
    let first = lines.next()?.strip_prefix(TUNNEL_ERROR)?;
    let details = lines.take_while(|line| line.starts_with(' ')).map(String::as_str);
    Some([first].into_iter().chain(details).collect::<Vec<_>>().join("\n"))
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
    fn suggested_user_accepts_only_safe_names() {
        let line = |user: &str| format!(r#"Please login as the user "{user}" rather than the user "root"."#);
        assert_eq!(suggested_user(&line("cloud-user")).unwrap(), "cloud-user");
        assert_eq!(suggested_user(&line("$(id)")), None);
        assert_eq!(suggested_user("Welcome"), None);
    }

    #[test]
    fn failed_tunnel_ends_the_login_but_a_refused_key_does_not() {
        let detect = |stderr: &str| {
            let mut login = Command::new("sh");
            login.args(["-c", &format!("echo '{stderr}' >&2; exit 255")]);
            default_user(login, "web").map_err(|error| error.to_string())
        };

        let message = detect("error: failed\n  because: no answer\nConnection closed").unwrap_err();
        assert_eq!(message, "instance web cannot be reached: failed\n  because: no answer");
        assert_eq!(detect("root@web: Permission denied (publickey).").unwrap(), "root");
    }

    #[test]
    fn missing_default_user_is_explained() {
        let detect = |user: &str| {
            let mut login = Command::new("sh");
            login.args(["-c", &format!(r#"echo 'Please login as the user "{user}" rather than root.'"#)]);
            default_user(login, "web")
        };

        assert_eq!(detect("debian").unwrap(), "debian");
        assert!(detect("NONE").unwrap_err().to_string().ends_with("USER@web"));
    }
}
