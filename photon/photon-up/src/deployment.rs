//! Prepares a deployment before its processes start: directories, program links, credentials, configuration
//! and the CLI context.

use std::{
    fs::{self, File},
    mem,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use photon_cluster::CredentialStore;
use photon_runtime::output::remark;

use crate::{
    binaries::{Binaries, Servers},
    files::{ConfigWriter, PUBLIC_MODE, SECRET_MODE, create_private_dir},
    layout::{AGENT_ID, Layout},
    membership,
    paths::Paths,
    plan::plan,
};

/// Name of the CLI context for the local cloud.
const CONTEXT: &str = "local";

/// A node whose files have been prepared. Holds a lock, so that no other command prepares or runs it
/// concurrently.
#[derive(Debug)]
pub(crate) struct Deployment {
    pub(crate) layout: Layout,
    pub(crate) binaries: Binaries,
    paths: Paths,
    configs: ConfigWriter,
    _lock: File,
}

impl Deployment {
    /// Creates any missing files and directories. `photon` is the path of the main executable.
    pub(crate) fn prepare(
        paths: &Paths,
        nodes: Option<u16>,
        photon: &Path,
        servers: Servers,
    ) -> Result<Self> {
        let error_context =
            || format!("{} cannot be created; choose another directory with --data", paths.data.display());
        fs::create_dir_all(&paths.data).with_context(error_context)?;
        let lock = lock(&paths.data)?;
        let binaries = Binaries::link(&paths.data, photon, servers)?;
        let configs = ConfigWriter::new(&paths.data, &paths.configs);
        reissue_invalid_certificates(&paths.credential_store());
        let layout = register_and_plan(paths, nodes, &binaries)?;
        let deployment = Self { layout, binaries, paths: paths.clone(), configs, _lock: lock };
        deployment.generate_files()?;
        Ok(deployment)
    }

    /// Keeps LightningSTOR from adding disks, by the edit that an operator would make.
    pub(crate) fn refuse_object_disks(&self) -> Result<()> {
        for storage in &self.layout.storage {
            let file = self.layout.config(&storage.name());
            let error_context = || format!("{} cannot be changed", file.display());
            let text = fs::read_to_string(&file).with_context(error_context)?;
            let mut config: toml_edit::DocumentMut = text.parse().with_context(error_context)?;
            let disks = config.entry("disks").or_insert_with(toml_edit::table).as_table_like_mut();
            disks.with_context(error_context)?.insert("accept", toml_edit::value("none"));
            crate::files::write(&file, &config.to_string(), PUBLIC_MODE)?;
        }
        Ok(())
    }

    /// Returns true if this node has been promoted to voter but still has a worker's layout.
    pub(crate) fn is_promoted(&self) -> bool {
        self.layout.agent.is_some() && self.paths.credential_store().authority_key().exists()
    }

    /// Recomputes the layout and regenerates the files for the node's current role. Keeps the old layout on
    /// failure.
    pub(crate) fn regenerate(&mut self) -> Result<()> {
        let new = register_and_plan(&self.paths, None, &self.binaries)?;
        let old = mem::replace(&mut self.layout, new);
        self.generate_files().inspect_err(|_error| self.layout = old)
    }

    fn generate_files(&self) -> Result<()> {
        self.layout.mark_new_clusters().context("a database's directory cannot be created")?;
        for arguments in self.layout.credential_commands() {
            self.binaries.run("photon", &arguments)?;
        }
        if let Some(name) = &self.layout.machine {
            self.paths.credential_store().add_own_keys_to_roster(name, self.layout.address)?;
        }
        let node_name = self.layout.machine.as_deref().unwrap_or_default();
        // A full disk must not keep the node from starting.
        if let Err(error) = self.paths.credential_store().complete_names(node_name, self.layout.address) {
            remark(&format!(
                "could not add the new names to the certificates: {:#}",
                anyhow::Error::from(error)
            ));
        }
        if let Err(error) = self.layout.write_endpoints() {
            remark(&format!("{error:#}"));
        }
        self.layout.make_folders().context("a configuration directory cannot be created")?;
        create_private_dir(&self.layout.logs())?;
        for process in self.layout.processes() {
            // Continue: the service reports a failed disk itself.
            if let Err(error) = create_private_dir(&self.layout.folder.join(process.name)) {
                remark(&format!("{error:#}"));
            }
        }
        self.create_gossip_keys()?;
        self.write(self.layout.configs(), PUBLIC_MODE)?;
        // Workers have no admin token, so they get no CLI context.
        if self.layout.admin_token().exists() {
            self.binaries.run("photon", &self.layout.context_command(CONTEXT))?;
            let mut set_api_context = Command::new(self.binaries.path("photon"));
            set_api_context
                .args(self.layout.context_command(CONTEXT))
                .env("PHOTON_CONFIG", self.paths.data.join(photon_cluster::CONTEXT_FILE));
            if let Err(error) = self.binaries.output("photon", &mut set_api_context) {
                remark(&format!("{error:#}"));
            }
        }
        Ok(())
    }

    /// Adds the running local FlareDB node to the cluster and promotes it to voter, if it is new.
    pub(crate) fn add_database(&self) -> Result<()> {
        membership::add_database(&self.paths, &self.binaries)
    }

    /// Creates PlasmaVMC's image store key and configuration. LightningSTOR, which stores the images, must be
    /// ready.
    pub(crate) fn prepare_plasmavmc(&self) -> Result<()> {
        let photon = |args: &[&str]| self.binaries.run("photon", &[&["--context", CONTEXT], args].concat());
        // Enable default networks only in a new cloud. The key already exists after a join, a restore or an
        // earlier start.
        if !self.layout.images_key().exists() && !self.layout.joins {
            photon(&["net", "defaults", "--networks", "true"])?;
        }
        self.layout.make_images_key(photon)?;
        self.write(self.layout.host_configs()?, SECRET_MODE)
    }

    fn write(&self, files: Vec<(PathBuf, String)>, mode: u32) -> Result<()> {
        for (file, text) in files {
            if !self.configs.put(&file, &text, mode)? {
                remark(&format!("{} was changed by hand, and keeps these changes", file.display()));
            }
        }
        Ok(())
    }

    /// Creates the missing gossip key files. Existing ones are left alone, because their keys may have been
    /// rotated.
    fn create_gossip_keys(&self) -> Result<()> {
        let initial_key = self.layout.gossip_key();
        if !initial_key.exists() {
            let file = initial_key.display().to_string();
            self.binaries.run("chainfire", &["gossip", "keys", "generate", "--out", &file])?;
        }
        for node in self.layout.gossip_ids() {
            let node_keys = self.layout.gossip_keys(node);
            // The location used by earlier versions.
            let legacy_keys = self.layout.pki().join(format!("gossip-{node}.keys"));
            // A promoted worker keeps its agent's keys.
            let agent_keys = self.layout.gossip_keys(AGENT_ID);
            let keys =
                [&legacy_keys, &agent_keys].into_iter().find(|file| file.exists()).unwrap_or(&initial_key);
            if !node_keys.exists() {
                fs::copy(keys, &node_keys)
                    .with_context(|| format!("{} cannot be written", node_keys.display()))?;
            }
        }
        Ok(())
    }
}

/// Replaces certificates that downtime or a clock change has made invalid. A failure is only reported,
/// because the affected processes explain it when they start.
pub(crate) fn reissue_invalid_certificates(credential_store: &CredentialStore) {
    match credential_store.reissue_invalid() {
        Ok(names) if names.is_empty() => {}
        Ok(names) => {
            remark(&format!("reissued certificates that were expired or not valid yet: {}", names.join(", ")))
        }
        Err(error) => {
            remark(&format!("could not reissue the certificates: {:#}", anyhow::Error::from(error)))
        }
    }
}

/// Computes this node's layout. A new voter is first registered with ChainFire, because the layout needs its
/// member ID.
fn register_and_plan(paths: &Paths, nodes: Option<u16>, binaries: &Binaries) -> Result<Layout> {
    membership::register(paths, binaries)?;
    plan(paths, nodes)
}

/// Locks the data directory against a second `photon up`.
pub(crate) fn lock(dir: &Path) -> Result<File> {
    let lock = File::create(dir.join("lock"))?;
    ensure!(
        lock.try_lock().is_ok(),
        "another `photon up` runs in {}; stop it with Ctrl-C, or choose another directory with --data",
        dir.display()
    );
    Ok(lock)
}
