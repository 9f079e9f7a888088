//! L7 policies and session persistence, tested with curl and its cookie jar: routing by path, redirects,
//! rejections, and sticky sessions that survive a restart.

use std::{collections::BTreeSet, path::Path, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};

use super::{NAME, Run, create, print_note, start_members, wait_for_member_status};
use crate::{
    cloud::{Backend, Cloud, Layout},
    process::output,
    wait::wait_for,
};

/// The index of the only process, which uses the embedded store.
const BALANCER: usize = 0;
const SERVE_TIMEOUT: Duration = Duration::from_secs(15);
/// Enough to reach both members when there is no persistence.
const REQUESTS: usize = 20;

/// Requests `path` with curl and returns its output.
fn get(port: u16, path: &str, extra_args: &[&str]) -> Result<String> {
    let url = format!("http://127.0.0.1:{port}{path}");
    output(
        Command::new("curl").args(["--silent", "--show-error", "--max-time", "10"]).args(extra_args).arg(url),
    )
}

/// Returns the status code and the redirect URL.
pub(super) fn status_and_location(port: u16, path: &str) -> Result<String> {
    get(port, path, &["--output", "/dev/null", "--write-out", "%{http_code} %{redirect_url}"])
}

/// Returns the members that respond to repeated requests with this cookie jar.
pub(super) fn responding_members(port: u16, jar: &Path) -> Result<BTreeSet<String>> {
    let jar = jar.display().to_string();
    (0..REQUESTS).map(|_| get(port, "/", &["--cookie", &jar, "--cookie-jar", &jar])).collect()
}

/// Checks that all requests with this cookie jar reach one member, and returns its name.
pub(super) fn sticky_member(port: u16, jar: &Path) -> Result<String> {
    let responders = responding_members(port, jar)?;
    ensure!(responders.len() == 1, "a client that is bound to one server was answered by {responders:?}");
    responders.into_iter().next().context("no member responded")
}

/// Tests policies first, then persistence across a restart, a drain and the member's death.
pub(in crate::scenarios) async fn policies_route_requests_and_sessions_persist(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, dns: false, balancers: 1, ..Layout::default() };
    let mut cloud = Cloud::start(&run.dir, layout).await?;
    let mut members = start_members(&run.dir, &["one", "two", "three"]).await?;
    let third = members.pop().context("there is no third server")?;
    let port = create(&cloud, &members)?;

    cloud.photon(&["lb", "pool", "create", NAME, "api", "--member", &third.address])?;
    let policy = ["lb", "policy", "create", NAME, "--if"];
    let add = |args: &[&str]| cloud.photon(&[&policy[..], args].concat());
    add(&["path starts with /api", "--to-pool", "api", "--name", "api"])?;
    add(&["path starts with /old/", "--to-prefix", "https://{host}/archive", "--code", "308"])?;
    let policies =
        add(&["path matches ^/api/v[0-9]+/internal", "--if", "header X-Token != secret", "--reject"])?;
    ensure!(policies.contains("header X-Token != secret"), "{policies}");
    ensure!(get(port, "/api/v1", &[])? == "three", "another pool answers for /api");
    ensure!(get(port, "/", &[])? != "three", "the pool of /api answers for all");
    let redirect = status_and_location(port, "/old/a?b=c")?;
    let rejection = status_and_location(port, "/api/v1/internal")?;
    ensure!(redirect == "308 https://127.0.0.1/archive/old/a?b=c", "{redirect}");
    ensure!(rejection.starts_with("403 "), "{rejection}");
    let allowed = get(port, "/api/v1/internal", &["--header", "X-Token: secret"])?;
    ensure!(allowed == "three", "{allowed}");

    let jar = |name: &str| run.dir.join(format!("{name}.cookies"));
    let responders = responding_members(port, &jar("nobody"))?;
    ensure!(responders.len() == 2, "without persistence, only {responders:?} has answered");
    cloud.photon(&["lb", "pool", "update", NAME, "--persistence", "cookie"])?;
    let pinned = sticky_member(port, &jar("first"))?;
    cloud.stop_node(BALANCER)?;
    cloud.restart(BALANCER).await?;
    let probe = async || get(port, "/", &[]).ok();
    wait_for("an answer after the restart", SERVE_TIMEOUT, probe).await?;
    ensure!(sticky_member(port, &jar("first"))? == pinned, "after a restart, another server answers");
    let index =
        members.iter().position(|member| member.name == pinned).context("an unknown member responded")?;
    let address = members[index].address.clone();
    cloud.photon(&["lb", "member", "drain", NAME, &address])?;
    ensure!(
        sticky_member(port, &jar("first"))? == pinned,
        "a client has lost its server, which is only drained"
    );
    ensure!(sticky_member(port, &jar("second"))? != pinned, "a server that is drained has got a new client");
    cloud.photon(&["lb", "member", "update", NAME, &address, "--weight", "1"])?;
    members[index].process.kill_9()?;
    wait_for_member_status(&cloud, &members[index], "no", "down").await?;
    ensure!(sticky_member(port, &jar("first"))? != pinned, "a server that is dead has answered");
    print_note(
        "a client kept its server while FiberLB was restarted and the server drained, and left it when it died",
    );
    Ok(())
}
