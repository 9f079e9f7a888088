//! Makes a stopped node the only voter of its cloud: from a backup, or from its own replicas after the quorum was lost.
//!
//! Nothing is deleted: what is replaced moves to a folder beside it. Until a recovery is finished, `photon up` refuses the node.

mod edits;

use std::{
    env, fs,
    net::{IpAddr, SocketAddr, TcpStream},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use photon_runtime::output::remark;

pub use self::edits::ConfigEdits;
use crate::{
    admin::{Admin, Workspace},
    backends,
    deployment::{self, Deployment},
    exits::now_s,
    files::{PLAIN, private_folder, write},
    layout::Layout,
    machine::{self, Machine},
    paths::Paths,
    plan::layout,
    preflight,
};

/// Holds the command that finishes the recovery.
const UNFINISHED: &str = "unfinished-recovery";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// What a node is rebuilt of.
#[derive(Debug)]
pub struct Rebuild<'a> {
    /// The node's name and address; `None`: a cloud for this host alone.
    pub node: Option<(&'a str, IpAddr)>,
    /// See [`photon_join::CredentialStore::cloud_keys`].
    pub keys: &'a [photon_join::File],
    /// What was changed by hand in the configuration.
    pub edits: &'a ConfigEdits,
    /// FlareDB's snapshot.
    pub flaredb: &'a Path,
    /// ChainFire's snapshot.
    pub chainfire: &'a Path,
}

/// A node whose databases run alone, so that its records can be corrected before any service sees them.
#[derive(Debug)]
pub struct Recovery {
    /// Its operator.
    pub admin: Admin,
    site: Deployment,
}

/// Refuses a node whose recovery was interrupted.
pub(crate) fn ensure_finished(place: &Paths) -> Result<()> {
    let command = fs::read_to_string(place.data.join(UNFINISHED)).unwrap_or_default();
    ensure!(command.is_empty(), "a recovery of this node was interrupted; run `{command}` again");
    Ok(())
}

impl Recovery {
    /// Rebuilds a node from a backup. Objects, volumes and images stay where they are.
    ///
    /// # Errors
    /// When the cloud runs, the address is not this host's, or a snapshot is refused.
    pub fn rebuild(workspace: &Workspace, from: &Rebuild<'_>) -> Result<Self> {
        let place = &workspace.place;
        let node = from.node.map(|(name, address)| {
            let (name, address) = (machine::called(Some(name))?, machine::checked(address)?);
            anyhow::Ok(Machine::first(name, address))
        });
        let node = node.transpose()?;
        begin(place, node.as_ref(), "photon restore --rebuild")?;
        set_aside(place)?;
        private_folder(&place.pki())?;
        place.papers().keep(from.keys)?;
        node.iter().try_for_each(|node| node.write(place))?;
        let site = Deployment::prepare(place, None, &env::current_exe()?, workspace.servers)?;
        site.prepare_hosts()?;
        from.edits.apply(&site.layout)?;
        let admin = workspace.admin()?;
        admin.restore_chainfire(from.chainfire)?;
        let admin = admin.with_chainfire()?.with_database(&[])?;
        admin.snapshot("flaredb", "restore", from.flaredb)?;
        Ok(Self { admin, site })
    }

    /// Makes the replicas of a surviving voter clusters of their own.
    ///
    /// # Errors
    /// When this node runs or is no voter, or another voter answers.
    pub fn force_quorum(workspace: &Workspace) -> Result<Self> {
        let (place, old) = (&workspace.place, workspace.admin()?.layout);
        let node = Machine::read(place)?.context("this cloud has only one host, and so no quorum to lose")?;
        for (voter, database) in node.voters.iter().zip(old.databases.iter().cycle()) {
            let answers =
                TcpStream::connect_timeout(&SocketAddr::new(*voter, database.port), CONNECT_TIMEOUT).is_ok();
            ensure!(
                !answers,
                "the voter at {voter} still answers; recover only when all other voters are stopped for good"
            );
        }
        begin(place, Some(&node), "photon node recover")?;
        let mut roster = place.papers().roster()?;
        roster.machines.retain(|other| !other.voter || other.name == node.name);
        write(&old.roster(), &roster.text(), PLAIN)?;
        force_new_clusters(&old)?;
        let site = Deployment::prepare(place, None, &env::current_exe()?, workspace.servers)?;
        let admin = workspace.admin()?.with_chainfire()?.with_database(&[])?;
        // Services on other nodes may know revisions that this replica never got. After a restore, they read everything anew.
        let snapshot = survivor_snapshot(&place.data);
        if !snapshot.exists() {
            admin.snapshot("flaredb", "save", &snapshot)?;
        }
        admin.replace_records(&snapshot)?;
        Ok(Self { admin, site })
    }

    /// Stops the databases, and lets `photon up` start the node.
    ///
    /// # Errors
    /// When the folder cannot be written.
    pub fn finish(self) -> Result<()> {
        drop(self.admin);
        backends::accept_new_address(&self.site.layout)?;
        let data = &self.site.layout.folder;
        if survivor_snapshot(data).exists() {
            fs::remove_file(survivor_snapshot(data))?;
        }
        fs::remove_file(data.join(UNFINISHED))?;
        Ok(fs::File::open(data)?.sync_all()?)
    }
}

/// Has both stores continue as their clusters' only members, at the layout's address, when they start next.
pub(crate) fn force_new_clusters(layout: &Layout) -> Result<()> {
    let members = layout.members.iter().map(|member| (member.name(), member.port));
    for (name, port) in
        members.chain(layout.databases.iter().map(|database| (database.name(), database.port)))
    {
        let log = layout.data_folders(&name).0.join("raft");
        if log.exists() {
            write(
                &log.join("force-new-cluster"),
                &format!("https://{}", SocketAddr::new(layout.address, port)),
                PLAIN,
            )?;
        }
    }
    Ok(())
}

fn survivor_snapshot(data: &Path) -> PathBuf {
    data.join("flaredb-survivor.snapshot")
}

/// Makes sure that nothing runs and that the address is this host's, and then keeps `photon up` away.
fn begin(place: &Paths, node: Option<&Machine>, command: &str) -> Result<()> {
    let _lock = deployment::lock(&place.data)?;
    let alone = layout(place, 1, false, false);
    let address = node.map_or(alone.address, |node| node.address);
    let ports: Vec<_> =
        alone.databases.iter().map(|database| SocketAddr::new(address, database.port)).collect();
    preflight::bind(&ports)
        .context("this node must be stopped (systemctl stop photon.target), and have its address")?;
    write(&place.data.join(UNFINISHED), command, PLAIN)
}

/// Moves the node's databases, keys, configuration and cached records out of the way.
pub(crate) fn set_aside(place: &Paths) -> Result<()> {
    let names = |folder: PathBuf| {
        fs::read_dir(folder)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
    };
    let aside = place.data.join(format!("replaced-{}", now_s()));
    for name in names(place.data.join("written")).filter(|name| place.configs.join(name).exists()) {
        private_folder(&aside)?;
        // It may be on another file system.
        fs::copy(place.configs.join(&name), aside.join(&name))?;
        fs::remove_file(place.configs.join(name))?;
    }
    let mut moved = Vec::new();
    for name in names(place.data.clone()).filter(|name| !name.starts_with("replaced-")) {
        let path = place.data.join(&name);
        if ["flaredb-", "chainfire-"].iter().any(|store| name.starts_with(store))
            || ["pki", "written", "machine.json", "nodes"].contains(&name.as_str())
        {
            moved.push((path, name));
        } else {
            moved.extend(
                names(path.clone())
                    .filter(|name| name.ends_with(".checkpoint"))
                    .map(|name| (path.join(&name), name)),
            );
        }
    }
    for (path, name) in moved {
        private_folder(&aside)?;
        let renamed = fs::rename(&path, aside.join(&name));
        let renamed = renamed
            .or_else(|_other_disk| fs::rename(&path, path.with_extension(format!("replaced-{}", now_s()))));
        renamed.with_context(|| format!("{} cannot be moved out of the way", path.display()))?;
    }
    if aside.exists() {
        remark(&format!("what this node had before is in {}", aside.display()));
    }
    Ok(())
}
