//! Prepares a deployment before its processes start: folders, program links, credentials, configuration and the CLI context.

use std::{
    fs::{self, File},
    mem,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use photon_runtime::output::remark;

use crate::{
    binaries::{Binaries, Servers},
    files::{Configs, PLAIN, SECRET, private_folder},
    layout::{AGENT, Layout},
    membership,
    paths::Paths,
    plan::plan,
};

/// The context in which `photon` works with the cloud of this machine.
const CONTEXT: &str = "local";

/// A cloud whose files are there. No other command prepares or runs it at the same time.
#[derive(Debug)]
pub(crate) struct Deployment {
    pub(crate) layout: Layout,
    pub(crate) binaries: Binaries,
    place: Paths,
    configs: Configs,
    _lock: File,
}

impl Deployment {
    /// Makes what is missing. `photon` is the file that the servers are in, or beside.
    ///
    /// # Errors
    /// When the folders cannot be written, or hold something else.
    pub(crate) fn prepare(
        place: &Paths,
        nodes: Option<u16>,
        photon: &Path,
        servers: Servers,
    ) -> Result<Self> {
        let cannot = || format!("{} cannot be made; --data chooses another folder", place.data.display());
        fs::create_dir_all(&place.data).with_context(cannot)?;
        let lock = lock(&place.data)?;
        let binaries = Binaries::link(&place.data, photon, servers)?;
        let configs = Configs::of(&place.data, &place.configs);
        let layout = laid_out(place, nodes, &binaries)?;
        let site = Self { layout, binaries, place: place.clone(), configs, _lock: lock };
        site.furnish()?;
        Ok(site)
    }

    /// Whether this node was completely set up by an earlier start.
    pub(crate) fn has_run(&self) -> bool {
        self.layout.config("plasmavmc").exists()
    }

    /// Whether the cloud wants this machine to be a voter, and its processes are still those of a worker.
    pub(crate) fn is_promoted(&self) -> bool {
        self.layout.agent.is_some() && self.place.papers().authority_key().exists()
    }

    /// Makes the files anew, for the part that this machine has now.
    ///
    /// # Errors
    /// As [`Deployment::prepare`]; the layout is the old one then.
    pub(crate) fn renew(&mut self) -> Result<()> {
        let new = laid_out(&self.place, None, &self.binaries)?;
        let old = mem::replace(&mut self.layout, new);
        self.furnish().inspect_err(|_error| self.layout = old)
    }

    fn furnish(&self) -> Result<()> {
        for arguments in self.layout.credential_commands() {
            self.binaries.run("photon", &arguments)?;
        }
        if let Some(name) = &self.layout.machine {
            self.place.papers().name_own_keys(name, self.layout.address)?;
        }
        // A full disk must not keep the node from starting.
        if let Err(error) = self
            .place
            .papers()
            .complete_names(self.layout.machine.as_deref().unwrap_or_default(), self.layout.address)
        {
            remark(&format!(
                "the certificates did not get their new names: {:#}",
                anyhow::Error::from(error)
            ));
        }
        if let Err(error) = self.layout.write_endpoints() {
            remark(&format!("{error:#}"));
        }
        self.layout.make_folders().context("a folder of the configuration cannot be made")?;
        private_folder(&self.layout.logs())?;
        for process in self.layout.processes() {
            // A broken disk is for its service to report.
            if let Err(error) = private_folder(&self.layout.folder.join(process.name)) {
                remark(&format!("{error:#}"));
            }
        }
        self.make_gossip_keys()?;
        self.write(self.layout.configs(), PLAIN)?;
        // Of a machine that was only let in, nobody is an operator.
        if self.layout.admin_token().exists() {
            self.binaries.run("photon", &self.layout.context_command(CONTEXT))?;
            let mut for_api = Command::new(self.binaries.path("photon"));
            for_api
                .args(self.layout.context_command(CONTEXT))
                .env("PHOTON_CONFIG", self.place.data.join(photon_join::CONTEXT_FILE));
            if let Err(error) = self.binaries.output("photon", &mut for_api) {
                remark(&format!("{error:#}"));
            }
        }
        Ok(())
    }

    /// Has a new node of FlareDB, which runs, get the data and a vote.
    ///
    /// # Errors
    /// When the others do not take it.
    pub(crate) fn add_database(&self) -> Result<()> {
        membership::add_database(&self.place, &self.binaries)
    }

    /// Prepares PlasmaVMC's processes, which have their images in LightningSTOR. That has to be ready.
    ///
    /// # Errors
    /// When it gives no key, or a file cannot be written.
    pub(crate) fn prepare_hosts(&self) -> Result<()> {
        let photon = |words: &[&str]| self.binaries.run("photon", &[&["--context", CONTEXT], words].concat());
        // Nodes that join, and clouds that were restored or have run before, have that key.
        if !self.layout.images_key().exists() && !self.layout.joins {
            photon(&["net", "defaults", "--networks", "true"])?;
        }
        self.layout.make_images_key(photon)?;
        self.write(self.layout.host_configs()?, SECRET)
    }

    fn write(&self, files: Vec<(PathBuf, String)>, mode: u32) -> Result<()> {
        for (file, text) in files {
            if !self.configs.put(&file, &text, mode)? {
                remark(&format!("{} was changed by hand, and keeps these changes", file.display()));
            }
        }
        Ok(())
    }

    /// Nodes that are there already go on with their own, which may have been changed.
    fn make_gossip_keys(&self) -> Result<()> {
        let first = self.layout.gossip_key();
        if !first.exists() {
            let file = first.display().to_string();
            self.binaries.run("chainfire", &["gossip", "keys", "generate", "--out", &file])?;
        }
        for node in self.layout.gossips() {
            let own = self.layout.gossip_keys(node);
            // Where earlier versions have kept them.
            let earlier = self.layout.pki().join(format!("gossip-{node}.keys"));
            // A machine that becomes a voter goes on with those of its agent.
            let agents = self.layout.gossip_keys(AGENT);
            let keys = [&earlier, &agents].into_iter().find(|file| file.exists()).unwrap_or(&first);
            if !own.exists() {
                fs::copy(keys, &own).with_context(|| format!("{} cannot be written", own.display()))?;
            }
        }
        Ok(())
    }
}

/// What runs here. A new voter needs its number in ChainFire for that.
fn laid_out(place: &Paths, nodes: Option<u16>, binaries: &Binaries) -> Result<Layout> {
    membership::register(place, binaries)?;
    plan(place, nodes)
}

/// One cloud at a time in one folder.
pub(crate) fn lock(folder: &Path) -> Result<File> {
    let lock = File::create(folder.join("lock"))?;
    ensure!(
        lock.try_lock().is_ok(),
        "another `photon up` runs in {}; end it with Ctrl-C, or choose another folder with --data",
        folder.display()
    );
    Ok(lock)
}
