//! The file of a backup: an encrypted tar archive with a manifest, which has the keys, a snapshot of each database,
//! and a dump of each service that uses neither.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufReader},
    net::IpAddr,
    path::{Path, PathBuf},
    thread,
};

use anyhow::{Context as _, Result, ensure};
use metadata_store::{Namespace, SERVICES};
use photon_join::{CredentialStore, backends::StoreSettings};
use photon_records::unix_ms;
use photon_up::{admin::Workspace, layout::Layout, recovery::ConfigEdits};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::{
    Access, age, dump,
    location::Location,
    shown_time,
    stores::{Store, StoreMap, Stores},
};

pub(super) const EXTENSION: &str = ".tar.age";
/// All records are in FlareDB.
const FORMAT: u64 = 1;
/// Some are elsewhere. Releases that would restore only FlareDB refuse this format.
const FORMAT_ANY_BACKEND: u64 = 2;
const MANIFEST: &str = "manifest.json";
const FLAREDB: &str = "flaredb.snapshot";
const CHAINFIRE: &str = "chainfire.snapshot";
const MEMBERS: [&str; 3] = [MANIFEST, FLAREDB, CHAINFIRE];

/// What a backup has beside the snapshots.
#[derive(Serialize, Deserialize)]
pub(crate) struct Manifest {
    format: u64,
    pub(crate) name: String,
    pub(crate) created_unix_ms: u64,
    /// The node that took it; `None`: the cloud had only that host.
    pub(crate) node: Option<String>,
    pub(crate) address: IpAddr,
    /// Files of the folder `pki`.
    pub(crate) keys: BTreeMap<String, String>,
    pub(crate) edits: ConfigEdits,
    /// Empty in backups of earlier releases.
    #[serde(default)]
    stores: StoreMap,
}

/// A backup that was decrypted and found intact.
pub(crate) struct Archive {
    pub(crate) manifest: Manifest,
    pub(crate) flaredb: PathBuf,
    pub(crate) chainfire: PathBuf,
}

/// What the names of a cloud's backups of one kind begin with. Several clouds can share a destination.
pub(super) fn name_prefix(layout: &Layout, kind: &str) -> Result<String> {
    let cloud = digest(&SHA256, &fs::read(layout.ca())?)
        .as_ref()
        .first_chunk()
        .map_or(0, |bytes| u32::from_be_bytes(*bytes));
    Ok(format!("photon-{cloud:08x}-{kind}-"))
}

impl Manifest {
    pub(super) fn new(layout: &Layout, kind: &str, stores: StoreMap) -> Result<Self> {
        let (keys, now) = (CredentialStore::new(layout.pki()).cloud_keys()?.into_iter(), unix_ms());
        let time = shown_time(now).replace(['-', ':', 'Z'], "");
        let is_flaredb_only = stores.values().all(|store| *store == Store::Flaredb);
        Ok(Self {
            format: if is_flaredb_only { FORMAT } else { FORMAT_ANY_BACKEND },
            stores,
            name: format!("{}{time}.{:03}Z", name_prefix(layout, kind)?, now % 1_000),
            created_unix_ms: now,
            node: layout.machine.clone(),
            address: layout.address,
            keys: keys
                .map(|file| (file.name, String::from_utf8_lossy(&file.contents).into_owned()))
                .collect(),
            edits: ConfigEdits::read(layout),
        })
    }
}

/// Takes the snapshots, and returns the finished file in the workspace.
pub(super) async fn pack(
    workspace: &Workspace,
    stores: &Stores<'_>,
    manifest: &Manifest,
    passphrase: &str,
) -> Result<PathBuf> {
    let admin = stores.admin;
    admin.snapshot("flaredb", "save", &workspace.path(FLAREDB))?;
    admin.snapshot("chainfire", "save", &workspace.path(CHAINFIRE))?;
    let mut members = MEMBERS.map(str::to_owned).to_vec();
    for service in SERVICES.into_iter().filter(|service| stores.of(*service).needs_dump()) {
        let name = dump::file_name(service);
        dump::save(&*stores.open(service.prefix).await?, service, &workspace.path(&name)).await?;
        members.push(name);
    }
    // After a cutover between the two snapshots, neither may have the records.
    ensure!(Stores::locate(admin).await?.map == stores.map, "a service was migrated meanwhile; try again");
    photon_runtime::pki::write_private(&workspace.path(MANIFEST), &serde_json::to_vec_pretty(manifest)?)?;
    let ((plain, into), packed) = (io::pipe()?, workspace.path("packed"));
    let (tarred, encrypted) = beside(
        || {
            let mut archive = tar::Builder::new(into);
            for name in &members {
                archive.append_path_with_name(workspace.path(name), name)?;
                fs::remove_file(workspace.path(name))?;
            }
            Ok(archive.finish()?)
        },
        || age::encrypt(BufReader::new(plain), File::create(&packed)?, passphrase, age::COST),
    );
    encrypted.and(tarred).map(|()| packed)
}

impl Archive {
    /// Fetches and unpacks a backup in the workspace.
    pub(crate) async fn open(workspace: &Workspace, backup: &str, access: &Access) -> Result<Self> {
        let passphrase = age::read_passphrase(&access.passphrase_file)?;
        let opened = async {
            let file = Location::parse(backup, &access.s3)?.open(&workspace.path("fetched")).await?;
            Self::unpack(file, &workspace.path("unpacked"), &passphrase)
        };
        opened.await.with_context(|| format!("{backup} cannot be used, and nothing was changed"))
    }

    /// Where a service's records were. `restored` is a FlareDB with the backup's snapshot.
    pub(crate) async fn store_of(&self, service: Namespace, restored: &Stores<'_>) -> Result<Store> {
        if let Some(store) = self.manifest.stores.get(service.name) {
            return Ok(store.clone());
        }
        // In earlier releases, only an edit of the configuration could choose another backend.
        let settings = self.manifest.edits.edited(service.name).map(StoreSettings::parse).transpose()?;
        Ok(Store::resolve(settings.as_ref(), restored.migration(service).await?.as_ref()))
    }

    /// The path of a service's dump, which may not exist.
    pub(crate) fn dump(&self, service: Namespace) -> PathBuf {
        self.flaredb.with_file_name(dump::file_name(service))
    }

    fn unpack(file: File, folder: &Path, passphrase: &str) -> Result<Self> {
        fs::create_dir(folder)?;
        let (mut plain, into) = io::pipe()?;
        let (decrypted, extracted) = beside(
            || age::decrypt(BufReader::new(file), into, passphrase),
            || {
                let extracted = extract(&mut plain, folder);
                // The file is known to be intact only at its end.
                io::copy(&mut plain, &mut io::sink())?;
                extracted
            },
        );
        decrypted.and(extracted)?;
        let manifest: serde_json::Value = serde_json::from_slice(
            &fs::read(folder.join(MANIFEST)).context("it is not a PhotonCloud backup")?,
        )?;
        ensure!(
            manifest["format"] == FORMAT || manifest["format"] == FORMAT_ANY_BACKEND,
            "it has format {}; use the release that wrote it",
            manifest["format"]
        );
        ensure!(MEMBERS.iter().all(|name| folder.join(name).exists()), "it lacks a snapshot");
        Ok(Self {
            manifest: serde_json::from_value(manifest)?,
            flaredb: folder.join(FLAREDB),
            chainfire: folder.join(CHAINFIRE),
        })
    }
}

/// Writes the members that a backup has, and no other path.
fn extract(archive: impl io::Read, folder: &Path) -> Result<()> {
    let mut members = MEMBERS.map(str::to_owned).to_vec();
    members.extend(SERVICES.map(dump::file_name));
    for entry in tar::Archive::new(archive).entries()? {
        let mut entry = entry?;
        if let Some(name) = members.iter().find(|name| *entry.path_bytes() == *name.as_bytes()) {
            io::copy(&mut entry, &mut File::create(folder.join(name))?)?;
        }
    }
    Ok(())
}

/// Runs the two ends of a pipe at the same time.
fn beside(
    writer: impl FnOnce() -> Result<()> + Send,
    reader: impl FnOnce() -> Result<()>,
) -> (Result<()>, Result<()>) {
    thread::scope(|scope| {
        let (writing, read) = (scope.spawn(writer), reader());
        (writing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), read)
    })
}
