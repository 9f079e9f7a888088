//! Checks that `photon up` or systemd would start this running node again. It changes nothing.

use std::path::Path;

use anyhow::Result;
use nix::unistd::User;
use photon_cluster::problems::RefusedStore;
use photon_runtime::output::line;

use crate::{
    databases,
    install::{UNIT_DIR, is_installed},
    layout::Layout,
    node::LocalNode,
    paths::Paths,
    plan::{read_node_count, stored_layout},
    units::{TARGET, USER},
};

const PUT_BACK: &str =
    "put the file back as it was; if there is no copy, replace the node before it restarts";

/// Why the node would not start, and the fix.
type Obstacle = (String, String);

/// Prints the first obstacle and its fix, each on a line.
pub(crate) fn run(data_dir: &Path) -> Result<()> {
    if let Some(paths) = Paths::of_node(data_dir)
        && let Err((cause, fix)) = check(&paths)
    {
        line(&format!("{cause}\n{fix}"))?;
    }
    Ok(())
}

fn check(paths: &Paths) -> Result<(), Obstacle> {
    let damaged = |error: anyhow::Error| (format!("{error:#}"), PUT_BACK.to_owned());
    let nodes = read_node_count(&paths.data.join("nodes")).map_err(damaged)?;
    let layout = stored_layout(paths, nodes.unwrap_or(1)).map_err(damaged)?;
    let credentials = paths.credential_store();
    let is_member = credentials.roster().is_ok_and(|roster| !roster.machines.is_empty());
    if is_member && LocalNode::read(paths).map_err(damaged)?.is_none() {
        return Err(missing(&paths.data.join("machine.json")));
    }
    if layout.agent.is_none() && !credentials.authority_key().exists() {
        return Err(missing(&credentials.authority_key()));
    }
    // Other voters would refill a store, and one that was refused is the problem `database`.
    let is_running = |binary: &&str| !RefusedStore::file(&layout.folder, binary).exists();
    let mut stores =
        ["flaredb", "chainfire"].into_iter().filter(|_| layout.voters.is_empty()).filter(is_running);
    if let Some(dir) = stores.find_map(|binary| databases::lost_dir(&layout, binary)) {
        let fix = "mount its disk or put it back; otherwise take a backup now, while the database still runs";
        return Err((
            format!("the database's directory {} is missing or empty", dir.display()),
            fix.to_owned(),
        ));
    }
    if is_installed(paths) { check_units(paths, &layout) } else { Ok(()) }
}

fn missing(file: &Path) -> Obstacle {
    (format!("{} is missing", file.display()), PUT_BACK.to_owned())
}

fn check_units(paths: &Paths, layout: &Layout) -> Result<(), Obstacle> {
    let install = ["photon up --install".to_owned()].into_iter().chain(paths.arguments());
    let install = Vec::from_iter(install).join(" ");
    let services =
        layout.processes().into_iter().map(|process| (format!("{}.service", process.name), TARGET));
    for (unit, target) in services.chain([(TARGET.to_owned(), "multi-user.target")]) {
        let dir = Path::new(UNIT_DIR);
        // A masked unit is a link to /dev/null.
        if !dir.join(&unit).is_file() {
            let fix = format!("on that node: systemctl unmask {unit}; {install}");
            return Err((format!("the unit {unit} is missing or masked"), fix));
        }
        if !dir.join(format!("{target}.wants")).join(&unit).exists() {
            let fix = format!("on that node: systemctl enable {unit}");
            return Err((format!("the unit {unit} is disabled"), fix));
        }
    }
    match User::from_name(USER) {
        Ok(None) => Err((format!("there is no user {USER}"), format!("on that node: {install}"))),
        _ => Ok(()),
    }
}
