//! Recovers a stopped node as the only voter of its cloud, either from a backup or from its own replicas
//! after quorum loss.
//!
//! Replaced files are moved to a `replaced-*` directory, not deleted. `photon up` refuses to start the node
//! until the recovery is finished.

mod edits;

use std::{
    env, fs,
    net::{IpAddr, SocketAddr, TcpStream},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use photon_runtime::output::remark;

pub use self::edits::ConfigEdits;
use crate::{
    admin::{Admin, Workspace},
    backends, databases,
    deployment::{self, Deployment},
    exits::now_s,
    files::{PUBLIC_MODE, create_private_dir, write},
    layout::Layout,
    node::{self, LocalNode},
    paths::Paths,
    plan::layout,
    preflight, renumbering,
};

/// Marks a recovery in progress. Contains the command that resumes it.
const RECOVERY_MARKER_FILE: &str = "unfinished-recovery";
const REBUILD_COMMAND: &str = "photon restore";
/// The journal of a restore in place, which exists while the records are incomplete.
pub const RESTORE_JOURNAL: &str = "unfinished-restore.json";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The inputs for rebuilding a node from a backup.
#[derive(Debug)]
pub struct Rebuild<'a> {
    /// The node's name and address, or `None` for a standalone cloud.
    pub node: Option<(&'a str, IpAddr)>,
    /// See [`photon_cluster::CredentialStore::cloud_keys`].
    pub keys: &'a [photon_cluster::File],
    /// The operator's configuration edits.
    pub edits: &'a ConfigEdits,
    /// FlareDB's snapshot.
    pub flaredb: &'a Path,
    /// ChainFire's snapshot.
    pub chainfire: &'a Path,
}

/// A recovery in progress. Only the node's databases run, so that records can be corrected before any service
/// sees them.
#[derive(Debug)]
pub struct Recovery {
    /// Runs admin commands against the recovered databases.
    pub admin: Admin,
    deployment: Deployment,
}

/// Refuses a node whose recovery was interrupted.
pub(crate) fn ensure_finished(paths: &Paths) -> Result<()> {
    let command = fs::read_to_string(paths.data.join(RECOVERY_MARKER_FILE)).unwrap_or_default();
    ensure!(command.is_empty(), "a recovery of this node was interrupted; run `{command}` again");
    ensure!(
        !paths.data.join(RESTORE_JOURNAL).exists(),
        "a restore of this cloud was interrupted; run `photon restore` again"
    );
    Ok(())
}

impl Workspace {
    /// Returns true if a rebuild of this node was interrupted.
    pub fn is_rebuilding(&self) -> bool {
        let command = fs::read_to_string(self.data().join(RECOVERY_MARKER_FILE));
        command.is_ok_and(|command| command.starts_with(REBUILD_COMMAND))
    }
}

impl Recovery {
    /// Rebuilds a node from a backup. Objects, volumes and images are left in place.
    ///
    /// # Errors
    /// If the cloud is running, the address does not belong to this host, or a snapshot is rejected.
    pub fn rebuild(workspace: &Workspace, backup: &Rebuild<'_>) -> Result<Self> {
        let paths = &workspace.paths;
        let node = backup.node.map(|(name, address)| {
            let name = node::resolve_node_name(Some(name))?;
            let address = node::validate_address(address)?;
            anyhow::Ok(LocalNode::first(name, address))
        });
        let node = node.transpose()?;
        begin(paths, node.as_ref(), REBUILD_COMMAND)?;
        set_aside(paths)?;
        create_private_dir(&paths.pki())?;
        paths.credential_store().write_files(backup.keys)?;
        node.iter().try_for_each(|node| node.write(paths))?;
        let deployment = Deployment::prepare(paths, None, &env::current_exe()?, workspace.servers)?;
        deployment.prepare_plasmavmc()?;
        backup.edits.apply(&deployment.layout)?;
        let admin = workspace.admin()?;
        admin.restore_chainfire(backup.chainfire)?;
        let admin = admin.with_chainfire()?.with_database(&[])?;
        admin.snapshot("flaredb", "restore", backup.flaredb)?;
        Ok(Self { admin, deployment })
    }

    /// Turns a surviving voter's FlareDB and ChainFire replicas into single-member clusters.
    ///
    /// # Errors
    /// If this node is running or is not a voter, or if another voter is reachable.
    pub fn force_quorum(workspace: &Workspace) -> Result<Self> {
        Self::force_quorum_at(workspace, None)
    }

    /// Like [`Self::force_quorum`], and also gives the node a new address.
    ///
    /// # Errors
    /// Those of [`Self::force_quorum`], or if the address does not belong to this host.
    pub fn force_quorum_at(workspace: &Workspace, address: Option<IpAddr>) -> Result<Self> {
        let paths = &workspace.paths;
        node::ensure_not_removed(paths)?;
        let old_layout = workspace.admin()?.layout;
        let node =
            LocalNode::read(paths)?.context("this cloud has only one host, and so no quorum to lose")?;
        let old_address = node.address;
        let node = LocalNode { address: node::validate_address(address.unwrap_or(old_address))?, ..node };
        ensure!(
            preflight::bind(&[SocketAddr::new(node.address, 0)]).is_ok(),
            "{} is not an address of this node; give the right one: photon node recover --address IP",
            node.address
        );
        for (voter, database) in node.voters.iter().zip(old_layout.databases.iter().cycle()) {
            let is_reachable =
                TcpStream::connect_timeout(&SocketAddr::new(*voter, database.port), CONNECT_TIMEOUT).is_ok();
            ensure!(
                !is_reachable,
                "the voter at {voter} still answers; recover only when all other voters are stopped for good"
            );
        }
        renumbering::ensure_stopped(&old_layout)?;
        if let Some(dir) = databases::lost_dir(&old_layout, "flaredb") {
            bail!(
                "{} is missing or empty; recover on a voter that has its data, or restore a backup",
                dir.display()
            );
        }
        begin(paths, Some(&node), "photon node recover")?;
        let mut roster = paths.credential_store().roster()?;
        roster.machines.retain(|other| !other.voter || other.name == node.name);
        write(&old_layout.roster(), &roster.text(), PUBLIC_MODE)?;
        let layout = Layout { address: node.address, ..old_layout };
        paths.credential_store().claim_address(
            old_address,
            node.address,
            renumbering::member_ids(&layout),
        )?;
        node.write(paths)?;
        force_new_clusters(&layout)?;
        let deployment = Deployment::prepare(paths, None, &env::current_exe()?, workspace.servers)?;
        let admin = workspace.admin()?.with_chainfire()?.with_database(&[])?;
        // Services on other nodes may have seen revisions that this replica lacks. Restoring a snapshot
        // forces them to reload all records.
        let snapshot = survivor_snapshot(&paths.data);
        if !snapshot.exists() {
            admin.snapshot("flaredb", "save", &snapshot)?;
        }
        admin.replace_records(&snapshot)?;
        Ok(Self { admin, deployment })
    }

    /// Stops the processes and removes the recovery marker, so that `photon up` can start the node.
    ///
    /// # Errors
    /// If the data directory cannot be written.
    pub fn finish(mut self) -> Result<()> {
        self.admin.stop_services()?;
        drop(self.admin);
        backends::accept_new_address(&self.deployment.layout)?;
        let data = &self.deployment.layout.folder;
        if survivor_snapshot(data).exists() {
            fs::remove_file(survivor_snapshot(data))?;
        }
        fs::remove_file(data.join(RECOVERY_MARKER_FILE))?;
        Ok(fs::File::open(data)?.sync_all()?)
    }
}

/// Marks both stores to restart as single-member clusters at the layout's address.
pub(crate) fn force_new_clusters(layout: &Layout) -> Result<()> {
    let members = layout.members.iter().map(|member| (member.name(), member.port));
    let databases = layout.databases.iter().map(|database| (database.name(), database.port));
    for (name, port) in members.chain(databases) {
        let raft_dir = layout.data_dirs(&name).0.join("raft");
        if raft_dir.exists() {
            write(
                &raft_dir.join("force-new-cluster"),
                &format!("https://{}", SocketAddr::new(layout.address, port)),
                PUBLIC_MODE,
            )?;
        }
    }
    Ok(())
}

fn survivor_snapshot(data: &Path) -> PathBuf {
    data.join("flaredb-survivor.snapshot")
}

/// Checks that the node is stopped and the address is local, then writes the marker that blocks `photon up`.
fn begin(paths: &Paths, node: Option<&LocalNode>, command: &str) -> Result<()> {
    let _lock = deployment::lock(&paths.data)?;
    let standalone = layout(paths, 1, false, false);
    let address = node.map_or(standalone.address, |node| node.address);
    let ports: Vec<_> =
        standalone.databases.iter().map(|database| SocketAddr::new(address, database.port)).collect();
    preflight::bind(&ports)
        .context("this node must be stopped (systemctl stop photon.target), and have its address")?;
    write(&paths.data.join(RECOVERY_MARKER_FILE), command, PUBLIC_MODE)
}

/// Moves the node's databases, keys, configuration and cached records out of the way.
pub(crate) fn set_aside(paths: &Paths) -> Result<()> {
    let list_dir = |dir: PathBuf| {
        fs::read_dir(dir)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
    };
    let archive_dir = paths.data.join(format!("replaced-{}", now_s()));
    for name in list_dir(paths.data.join("written")).filter(|name| paths.configs.join(name).exists()) {
        create_private_dir(&archive_dir)?;
        // Copy instead of renaming, because the configuration may be on another file system.
        fs::copy(paths.configs.join(&name), archive_dir.join(&name))?;
        fs::remove_file(paths.configs.join(name))?;
    }
    let mut to_move = Vec::new();
    for name in list_dir(paths.data.clone()).filter(|name| !name.starts_with("replaced-")) {
        let path = paths.data.join(&name);
        if ["flaredb-", "chainfire-"].iter().any(|store| name.starts_with(store))
            || ["pki", "written", "machine.json", "nodes"].contains(&name.as_str())
        {
            to_move.push((path, name));
        } else {
            to_move.extend(
                list_dir(path.clone())
                    .filter(|name| name.ends_with(".checkpoint"))
                    .map(|name| (path.join(&name), name)),
            );
        }
    }
    for (path, name) in to_move {
        create_private_dir(&archive_dir)?;
        let result = fs::rename(&path, archive_dir.join(&name));
        let result = result
            .or_else(|_other_disk| fs::rename(&path, path.with_extension(format!("replaced-{}", now_s()))));
        result.with_context(|| format!("{} cannot be moved out of the way", path.display()))?;
    }
    if archive_dir.exists() {
        remark(&format!("this node's previous files were moved to {}", archive_dir.display()));
    }
    Ok(())
}
