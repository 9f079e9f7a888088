//! Rules and sessions as curl and its cookie jar see them: pools by path, redirects, refusals, and clients that come back to their server,
//! also after a restart.

use std::{collections::BTreeSet, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};

use super::{NAME, Run, create, members, say, until_told};
use crate::{
    cloud::{Backend, Cloud, Layout},
    process::output,
    wait::wait_for,
};

/// The only process, which has the records itself.
const BALANCER: usize = 0;
const SERVED_AT_MOST: Duration = Duration::from_secs(15);
/// Enough for two servers to have both answered, if clients are not bound.
const REQUESTS: usize = 20;

/// What curl gets from a path.
fn get(port: u16, path: &str, more: &[&str]) -> Result<String> {
    let url = format!("http://127.0.0.1:{port}{path}");
    output(Command::new("curl").args(["--silent", "--show-error", "--max-time", "10"]).args(more).arg(url))
}

/// The status and where the client is sent to.
pub(super) fn outcome(port: u16, path: &str) -> Result<String> {
    get(port, path, &["--output", "/dev/null", "--write-out", "%{http_code} %{redirect_url}"])
}

/// Who answers a client with this cookie jar, however often it asks.
pub(super) fn answers(port: u16, jar: &Path) -> Result<BTreeSet<String>> {
    let jar = jar.display().to_string();
    (0..REQUESTS).map(|_| get(port, "/", &["--cookie", &jar, "--cookie-jar", &jar])).collect()
}

/// The one who answers.
pub(super) fn only(port: u16, jar: &Path) -> Result<String> {
    let answers = answers(port, jar)?;
    ensure!(answers.len() == 1, "a client that is bound to one server was answered by {answers:?}");
    answers.into_iter().next().context("nobody has answered")
}

/// From a pool for one path to a client whose server has died.
pub(in crate::scenarios) async fn requests_go_by_rules_and_clients_back_to_their_server(
    run: Run,
) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let mut cloud = Cloud::start(&run.folder, layout).await?;
    let mut members = members(&run.folder, &["one", "two", "three"]).await?;
    let third = members.pop().context("there is no third server")?;
    let port = create(&cloud, &members)?;

    cloud.photon(&["lb", "pool", "create", NAME, "api", "--member", &third.address])?;
    let policy = ["lb", "policy", "create", NAME, "--if"];
    let add = |words: &[&str]| cloud.photon(&[&policy[..], words].concat());
    add(&["path starts with /api", "--to-pool", "api", "--name", "api"])?;
    add(&["path starts with /old/", "--to-prefix", "https://{host}/archive", "--code", "308"])?;
    let listed =
        add(&["path matches ^/api/v[0-9]+/internal", "--if", "header X-Token != secret", "--reject"])?;
    ensure!(listed.contains("header X-Token != secret"), "{listed}");
    ensure!(get(port, "/api/v1", &[])? == "three", "another pool answers for /api");
    ensure!(get(port, "/", &[])? != "three", "the pool of /api answers for all");
    let (moved, refused) = (outcome(port, "/old/a?b=c")?, outcome(port, "/api/v1/internal")?);
    ensure!(moved == "308 https://127.0.0.1/archive/old/a?b=c", "{moved}");
    ensure!(refused.starts_with("403 "), "{refused}");
    let allowed = get(port, "/api/v1/internal", &["--header", "X-Token: secret"])?;
    ensure!(allowed == "three", "{allowed}");

    let jar = |name: &str| run.folder.join(format!("{name}.cookies"));
    let seen = answers(port, &jar("nobody"))?;
    ensure!(seen.len() == 2, "without persistence, only {seen:?} has answered");
    cloud.photon(&["lb", "pool", "update", NAME, "--persistence", "cookie"])?;
    let own = only(port, &jar("first"))?;
    cloud.stop_node(BALANCER)?;
    cloud.restart(BALANCER).await?;
    let served = async || get(port, "/", &[]).ok();
    wait_for("an answer after the restart", SERVED_AT_MOST, served).await?;
    ensure!(only(port, &jar("first"))? == own, "after a restart, another server answers");
    let known = members.iter().position(|member| member.name == own).context("a stranger has answered")?;
    let address = members[known].address.clone();
    cloud.photon(&["lb", "member", "drain", NAME, &address])?;
    ensure!(only(port, &jar("first"))? == own, "a client has lost its server, which is only drained");
    ensure!(only(port, &jar("second"))? != own, "a server that is drained has got a new client");
    cloud.photon(&["lb", "member", "update", NAME, &address, "--weight", "1"])?;
    members[known].process.kill_9()?;
    until_told(&cloud, &members[known], "no", "down").await?;
    ensure!(only(port, &jar("first"))? != own, "a server that is dead has answered");
    say(
        "a client kept its server while FiberLB was restarted and the server drained, and left it when it died",
    );
    Ok(())
}
