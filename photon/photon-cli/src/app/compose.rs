//! `photon app compose`: runs Compose through SSH, with a key that is made for this one command.

use std::{
    fs,
    io::{IsTerminal as _, stdin, stdout},
};

use anyhow::{Context as _, Result, ensure};
use photon_project_file::apps::{self, Guest};
use tonic::Status;

use crate::{
    connect::PlasmaVmc,
    failure::ProgramExit,
    service::Session,
    vm::{instance, ssh},
};

const HOST: &str = "photon-app";
const TUNNEL_WAIT_S: u16 = 30;

pub(super) async fn run(
    name: &str,
    arguments: &[String],
    session: &Session<PlasmaVmc>,
    context: Option<&str>,
) -> Result<()> {
    let instance = instance::find(name, session).await?;
    ensure!(apps::is_app(&instance), Status::not_found(format!("instance {name} runs no application")));
    let dir = tempfile::tempdir()?;
    let key = dir.path().join("key");
    let guest = Guest::new(session.client.clone(), &instance);
    let host_keys = guest.authorize(&ssh::create_key(&key)?).await;
    let host_keys = host_keys.with_context(|| format!("the guest of {name} did not take a key"))?;
    let known_hosts = dir.path().join("known_hosts");
    let entry = |key: &String| format!("{HOST} {}\n", key.replace(char::is_control, " "));
    fs::write(&known_hosts, host_keys.iter().map(entry).collect::<String>())?;

    let mut command = ssh::through_tunnel(&instance, TUNNEL_WAIT_S, session, context)?;
    let options = [
        "StrictHostKeyChecking=yes".to_owned(),
        "IdentitiesOnly=yes".to_owned(),
        "BatchMode=yes".to_owned(),
        format!("UserKnownHostsFile={}", ssh::quote_option_path(&known_hosts)),
        format!("IdentityFile={}", ssh::quote_option_path(&key)),
    ];
    // A connection that the user's configuration shares could lead to another application.
    command.args(["-F", "none"]).args(options.iter().flat_map(|option| ["-o", option]));
    command.arg(if stdin().is_terminal() && stdout().is_terminal() { "-t" } else { "-T" });
    command.args(["-l", "root", HOST, &serde_json::to_string(arguments)?]);
    let status = command.status().context(ssh::NO_OPENSSH)?;
    ensure!(status.success(), ProgramExit(status.code().unwrap_or(1)));
    Ok(())
}
