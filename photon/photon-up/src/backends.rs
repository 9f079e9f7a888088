//! Chooses the services' metadata backend, and changes it in their configuration after a migration.

#[cfg(test)]
mod tests;

use std::{
    fs::{self, File},
    os::unix::fs::{MetadataExt as _, chown},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;
use metadata_store::{ACCEPT_EMPTY_FILE, Backend, SERVICES};
use photon_cluster::backends::{CHAINFIRE_SERVICES_FILE, MIGRATED_SERVICES_FILE, StoreSettings, config_file};
use photon_runtime::output::remark;
use toml_edit::{Array, DocumentMut, Item, value};

use crate::{
    files::{PUBLIC_MODE, read, write},
    layout::Layout,
    paths::Paths,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// One of the cloud's two databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum Cluster {
    /// FlareDB, the metadata database.
    Flaredb,
    /// ChainFire, the etcd-compatible store.
    Chainfire,
}

/// The backend settings of a node that `photon up` manages.
#[derive(Clone, Debug)]
pub struct Backends(Paths);

impl Backends {
    /// Returns the backend settings of the node that `layout` describes.
    pub fn of(layout: &Layout) -> Self {
        Self(Paths { data: layout.folder.clone(), configs: layout.config_folder.clone() })
    }

    pub(crate) fn from_paths(paths: &Paths) -> Self {
        Self(paths.clone())
    }

    /// Finds the node that has this file, such as the CA certificate, in its credential directory.
    pub fn beside(credential: &Path) -> Option<Self> {
        Paths::of_node(credential.parent()?.parent()?).map(Self)
    }

    /// A service's current settings, if it has a configuration file.
    pub fn settings(&self, service: &str) -> Result<Option<StoreSettings>> {
        Ok(StoreSettings::read(&self.0.configs, service)?)
    }

    /// Refuses a `--metadata` that contradicts an existing cloud.
    pub(crate) fn check(&self, requested: Cluster) -> Result<()> {
        if self.is_new() {
            return Ok(());
        }
        for service in SERVICES.map(|service| service.name) {
            let Some(settings) = self.settings(service)? else { continue };
            match (requested, settings.metadata.backend) {
                (Cluster::Flaredb, Backend::Flaredb) | (Cluster::Chainfire, Backend::Chainfire) => {}
                // The command line that created the cloud must still start it.
                (Cluster::Chainfire, Backend::Flaredb) if self.list_file().exists() => {
                    remark(&format!("{service} was migrated to FlareDB, and stays there"));
                }
                (Cluster::Flaredb, Backend::Chainfire) => bail!(
                    "{service} has its records in ChainFire; start without --metadata, \
                     then run: photon migrate all"
                ),
                _ => bail!(
                    "{service} has its records in another backend; start without --metadata, \
                     or see: photon migrate copy --help"
                ),
            }
        }
        Ok(())
    }

    /// Chooses the backend of a new cloud. An existing cloud keeps its own.
    pub fn choose(&self, cluster: Cluster) -> Result<()> {
        if self.is_new() {
            fs::create_dir_all(self.0.pki())?;
            SERVICES.iter().try_for_each(|service| self.record_backend(service.name, cluster))?;
        }
        Ok(())
    }

    /// Points a service's configuration at a cluster. The running process is not affected.
    pub fn set(&self, service: &str, cluster: Cluster) -> Result<()> {
        let lock = File::open(&self.0.configs)?;
        lock.lock()?;
        self.record_backend(service, cluster)?;
        // Update the merge base too, or the next start would treat this change as an operator's edit.
        for dir in [&self.0.data.join("written"), &self.0.configs] {
            let file = config_file(dir, service);
            let Some(text) = read(&file)? else { continue };
            let text =
                with_backend(&text, cluster).with_context(|| format!("cannot edit {}", file.display()))?;
            let old_metadata = fs::metadata(&file)?;
            write(&file, &text, old_metadata.mode())?;
            chown(&file, Some(old_metadata.uid()), Some(old_metadata.gid()))?;
        }
        Ok(())
    }

    /// The services whose generated configuration names ChainFire.
    pub(crate) fn chainfire_services(&self) -> Result<Vec<String>> {
        let text = read(&self.list_file())?.unwrap_or_default();
        Ok(text.lines().map(str::to_owned).collect())
    }

    /// Returns the file in which `photon-join` reports completed migrations.
    pub(crate) fn request_file(&self) -> PathBuf {
        self.0.pki().join(MIGRATED_SERVICES_FILE)
    }

    /// Reads and deletes the request file. `photon-join` rewrites it for as long as the request applies.
    pub(crate) fn take_request(&self) -> Result<String> {
        let Some(request) = read(&self.request_file())? else { return Ok(String::new()) };
        fs::remove_file(self.request_file())?;
        Ok(request)
    }

    pub(crate) fn apply_request(&self) -> Result<()> {
        let request = self.take_request()?;
        for service in SERVICES.iter().filter(|service| request.lines().any(|name| name == service.name)) {
            self.set(service.name, Cluster::Flaredb)?;
            remark(&format!("{} was migrated; its metadata.backend is now flaredb", service.name));
        }
        Ok(())
    }

    /// Applies requests until this process exits. Under systemd, a path unit does that.
    pub(crate) fn follow_migrations(self) -> Result<()> {
        thread::Builder::new().name("backends".to_owned()).spawn(move || {
            loop {
                if let Err(error) = self.apply_request() {
                    remark(&format!("metadata.backend was not updated: {error:#}"));
                }
                thread::sleep(POLL_INTERVAL);
            }
        })?;
        Ok(())
    }

    /// Returns true if the cloud has not been set up yet, including after a first start that failed before
    /// writing any configuration.
    fn is_new(&self) -> bool {
        let has_config = SERVICES.iter().any(|service| config_file(&self.0.configs, service.name).exists());
        let has_keys = self.0.pki().join("ca.crt").exists();
        let has_run = self.0.pki().join("images-key.json").exists();
        !(has_keys && (has_config || has_run))
    }

    fn list_file(&self) -> PathBuf {
        self.0.pki().join(CHAINFIRE_SERVICES_FILE)
    }

    fn record_backend(&self, service: &str, cluster: Cluster) -> Result<()> {
        let mut services = self.chainfire_services()?;
        let is_listed = services.iter().any(|name| name == service);
        match cluster {
            Cluster::Chainfire if !is_listed => services.push(service.to_owned()),
            Cluster::Flaredb if is_listed => services.retain(|name| name != service),
            _ => return Ok(()),
        }
        write(&self.list_file(), &services.join("\n"), PUBLIC_MODE)
    }
}

/// Marks the databases' address change as expected. Otherwise a service without resources would wait for the
/// old address, to check that it left no records there. One that knows its database's identity needs no help.
pub(crate) fn accept_new_address(layout: &Layout) -> Result<()> {
    for service in SERVICES {
        let metadata = |dir: &Path| Some(StoreSettings::read(dir, service.name).ok()??.metadata);
        let is_generated = metadata(&layout.config_folder) == metadata(&layout.folder.join("written"));
        let (data_dir, _) = layout.data_dirs(service.name);
        if is_generated && data_dir.exists() && !metadata_store::remembers_identity(&data_dir) {
            write(&data_dir.join(ACCEPT_EMPTY_FILE), "", PUBLIC_MODE)?;
        }
    }
    Ok(())
}

/// Returns the configuration `text` with its backend changed, preserving other settings and comments.
fn with_backend(text: &str, cluster: Cluster) -> Result<String> {
    let settings = StoreSettings::parse(text)?;
    ensure!(!settings.chainfire_urls().is_empty(), "it has no registry.endpoints");
    let mut document: DocumentMut = text.parse()?;
    let section = document.get_mut("metadata").and_then(Item::as_table_like_mut);
    let section = section.context("it has no [metadata] section")?;
    let (backend, key, obsolete): (_, _, &[&str]) = match cluster {
        Cluster::Flaredb => ("flaredb", "registry", &["endpoints", "data_dir", "user", "tls"]),
        Cluster::Chainfire => ("chainfire", "endpoints", &["registry", "data_dir"]),
    };
    for key in obsolete {
        section.remove(key);
    }
    let urls: Array = settings.chainfire_urls().iter().collect();
    *section.entry("backend").or_insert(Item::None) = value(backend);
    *section.entry(key).or_insert(Item::None) = value(urls);
    Ok(document.to_string())
}
