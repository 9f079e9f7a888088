//! The metadata of a backup: an encrypted tar archive, or a directory in a repository.
//!
//! It contains a manifest (which includes the keys), a
//! snapshot of each database, and a dump of each service that uses neither database.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufReader},
    net::IpAddr,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    thread,
};

use anyhow::{Context as _, Result, bail, ensure};
use metadata_store::{Namespace, SERVICES};
use photon_cluster::{CredentialStore, backends::StoreSettings};
use photon_records::unix_ms;
use photon_up::{admin::Workspace, layout::Layout, recovery::ConfigEdits};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{
    age, dump, format_time,
    location::Location,
    namespaces::Namespaces,
    repository::{Reader, Writer},
    stores::{Store, StoreMap, Stores},
};

pub(super) const EXTENSION: &str = ".tar.age";
pub(super) const MANUAL: &str = "manual";
pub(crate) const BEFORE_RESTORE: &str = "before-restore";
pub(super) const SCHEDULED: &str = "scheduled";
/// The directory of the members in a repository's backup.
const TREE_DIR: &str = "cloud";
/// The format version used when all records are in FlareDB.
const FORMAT: u64 = 1;
/// The format version used when some records are in another backend. Releases that restore only FlareDB
/// reject it.
const FORMAT_ANY_BACKEND: u64 = 2;
/// The file in `pki` that has the cloud's ID once the CA certificate has changed.
const CLOUD_ID_FILE: &str = "cloud-id";
const MANIFEST: &str = "manifest.json";
const FLAREDB: &str = "flaredb.snapshot";
const CHAINFIRE: &str = "chainfire.snapshot";
const MEMBERS: [&str; 3] = [MANIFEST, FLAREDB, CHAINFIRE];

/// A backup's metadata, keys and configuration edits.
#[derive(Serialize, Deserialize)]
pub(crate) struct Manifest {
    format: u64,
    pub(crate) name: String,
    pub(crate) created_unix_ms: u64,
    /// The node that took the backup, or `None` in a single-host cloud.
    pub(crate) node: Option<String>,
    pub(crate) address: IpAddr,
    /// The files in the `pki` directory, by name.
    pub(crate) keys: BTreeMap<String, String>,
    pub(crate) edits: ConfigEdits,
    /// Empty in backups of earlier releases.
    #[serde(default)]
    stores: StoreMap,
}

/// A decrypted and verified backup.
pub(crate) struct Archive {
    pub(crate) manifest: Manifest,
    pub(crate) flaredb: PathBuf,
    pub(crate) chainfire: PathBuf,
}

/// Returns the ID that tells the clouds in one destination apart. It never changes.
pub(super) fn cloud_id(layout: &Layout) -> Result<String> {
    // The certificate is read first, because it changes only after the ID was stored.
    let ca = fs::read(layout.ca())?;
    let file = layout.pki().join(CLOUD_ID_FILE);
    let stored = file.try_exists()?.then(|| fs::read_to_string(&file)).transpose()?;
    resolve_cloud_id(stored.as_deref(), &ca)
}

fn resolve_cloud_id(stored: Option<&str>, ca: &[u8]) -> Result<String> {
    if let Some(id) = stored.map(str::trim) {
        let is_valid = id.len() == 8 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        ensure!(
            is_valid,
            "pki/{CLOUD_ID_FILE} must contain the 8 hex digits in the names of the cloud's backups"
        );
        return Ok(id.to_owned());
    }
    let ca_digest = digest(&SHA256, ca);
    let cloud = ca_digest.as_ref().first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes));
    Ok(format!("{cloud:08x}"))
}

/// Returns the name prefix of this cloud's backups of one kind.
pub(super) fn name_prefix(layout: &Layout, kind: &str) -> Result<String> {
    Ok(format!("photon-{}-{kind}-", cloud_id(layout)?))
}

/// Parses the time at the end of a backup's name, such as `20261228T043000.123Z`.
pub(super) fn time_of(name: &str) -> Option<u64> {
    let (_, text) = name.rsplit_once('-')?;
    let date = [text.get(..4)?, text.get(4..6)?, text.get(6..8)?].join("-");
    let time = [text.get(8..11)?, text.get(11..13)?, text.get(13..)?].join(":");
    let parsed = OffsetDateTime::parse(&(date + &time), &Rfc3339).ok()?;
    u64::try_from(parsed.unix_timestamp_nanos() / 1_000_000).ok()
}

/// Returns the names of the archives in a directory that start with `prefix`, ordered by their times.
pub(super) async fn list(dir: &Location, prefix: &str) -> Result<Vec<String>> {
    let files = dir.list(prefix).await.with_context(|| format!("{dir} cannot be listed"))?;
    let mut names: Vec<_> =
        files.iter().filter_map(|file| file.strip_suffix(EXTENSION)).map(str::to_owned).collect();
    names.sort_by_cached_key(|name| time_of(name));
    Ok(names)
}

impl Manifest {
    /// Whether this is a backup of the node's cloud, whichever secrets were replaced since.
    pub(crate) fn is_of_cloud(&self, layout: &Layout) -> Result<bool> {
        let stored = self.keys.get(CLOUD_ID_FILE).map(String::as_str);
        let ca = self.keys.get("ca.crt").context("the backup has no CA certificate")?;
        if resolve_cloud_id(stored, ca.as_bytes())? == cloud_id(layout)? {
            return Ok(true);
        }
        // In earlier releases, a renewal of the CA certificate changed the ID but kept the key.
        let key = fs::read_to_string(CredentialStore::new(layout.pki()).authority_key())?;
        Ok(self.keys.get("ca.key") == Some(&key))
    }

    pub(super) fn new(layout: &Layout, kind: &str, stores: StoreMap) -> Result<Self> {
        let credentials = CredentialStore::new(layout.pki());
        let keys = credentials.cloud_keys()?.into_iter().chain(credentials.user_files()?);
        let now = unix_ms();
        let time = format_time(now).replace(['-', ':', 'Z'], "");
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

/// Takes the snapshots, and returns the names of the members in the workspace.
async fn collect(workspace: &Workspace, stores: &Stores<'_>, manifest: &Manifest) -> Result<Vec<String>> {
    let _wait = super::pace::BoundedWait::begin();
    let admin = stores.admin;
    admin.snapshot("flaredb", "save", &workspace.path(FLAREDB))?;
    admin.snapshot("chainfire", "save", &workspace.path(CHAINFIRE))?;
    let mut members = MEMBERS.map(str::to_owned).to_vec();
    for service in SERVICES.into_iter().filter(|service| stores.store_for(*service).needs_dump()) {
        let name = dump::file_name(service);
        dump::save(&*stores.open(service.prefix).await?, service, &workspace.path(&name)).await?;
        members.push(name);
    }
    // After a cutover between the two snapshots, neither may have the records.
    ensure!(Stores::locate(admin).await?.map == stores.map, "a service was migrated meanwhile; try again");
    write_manifest(workspace, manifest)?;
    Ok(members)
}

fn write_manifest(workspace: &Workspace, manifest: &Manifest) -> Result<()> {
    Ok(photon_runtime::pki::write_private(&workspace.path(MANIFEST), &serde_json::to_vec_pretty(manifest)?)?)
}

/// Takes the snapshots, and returns the finished file in the workspace.
pub(super) async fn pack(
    workspace: &Workspace,
    stores: &Stores<'_>,
    manifest: &Manifest,
    passphrase: &str,
) -> Result<PathBuf> {
    let members = collect(workspace, stores, manifest).await?;
    encrypt_members(workspace, &members, passphrase)
}

/// Moves the members in the workspace into an encrypted file there.
fn encrypt_members(workspace: &Workspace, members: &[String], passphrase: &str) -> Result<PathBuf> {
    let (pipe_reader, pipe_writer) = io::pipe()?;
    let packed_file = workspace.path("packed");
    let (tar_result, encrypt_result) = run_pipeline(
        || {
            let mut archive = tar::Builder::new(pipe_writer);
            for name in members {
                archive.append_path_with_name(workspace.path(name), name)?;
                fs::remove_file(workspace.path(name))?;
            }
            Ok(archive.finish()?)
        },
        || age::encrypt(BufReader::new(pipe_reader), File::create(&packed_file)?, passphrase, age::COST),
    );
    encrypt_result.and(tar_result).map(|()| packed_file)
}

impl Archive {
    /// Packs existing snapshots, and returns the finished file in the workspace.
    pub(super) fn pack(&self, workspace: &Workspace, passphrase: &str) -> Result<PathBuf> {
        write_manifest(workspace, &self.manifest)?;
        for (snapshot, name) in [(&self.flaredb, FLAREDB), (&self.chainfire, CHAINFIRE)] {
            // The archive gets the contents of a link's target.
            symlink(snapshot, workspace.path(name))?;
        }
        encrypt_members(workspace, &MEMBERS.map(str::to_owned), passphrase)
    }

    /// Fetches and unpacks a backup in the workspace.
    pub(super) async fn open(
        workspace: &Workspace,
        file: &Location,
        passphrase: &str,
        namespaces: &Namespaces,
    ) -> Result<Self> {
        let file = file.open(&workspace.path("fetched")).await?;
        Self::unpack(file, &workspace.path("unpacked"), passphrase, namespaces)
    }

    /// Takes the snapshots and adds the members to a backup in a repository.
    pub(super) async fn save(
        workspace: &Workspace,
        stores: &Stores<'_>,
        manifest: Manifest,
        writer: &mut Writer,
    ) -> Result<Self> {
        let mut members = collect(workspace, stores, &manifest).await?;
        members.sort_unstable();
        for name in &members {
            writer.add_file(&format!("{TREE_DIR}/{name}"), &workspace.path(name)).await?;
        }
        if let Some(unread) = writer.flush().await?.first() {
            bail!("{} cannot be read: {}", unread.path, unread.reason);
        }
        Ok(Self { manifest, flaredb: workspace.path(FLAREDB), chainfire: workspace.path(CHAINFIRE) })
    }

    /// Copies the members from a backup in a repository to the workspace.
    pub(super) async fn fetch(
        workspace: &Workspace,
        reader: &Reader,
        namespaces: &Namespaces,
    ) -> Result<Self> {
        let dir = workspace.path("unpacked");
        fs::create_dir(&dir)?;
        for name in member_names(namespaces) {
            let path = format!("{TREE_DIR}/{name}");
            if reader.entry(&path).await?.is_none() {
                continue;
            }
            let result = match name.as_str() {
                FLAREDB => namespaces.fetch(reader, &path, &dir.join(name)).await,
                _ => reader.save(&path, &dir.join(name)).await,
            };
            result.with_context(|| format!("{path} cannot be read"))?;
        }
        Self::read(&dir)
    }

    /// Returns the store that held a service's records at backup time. `restored` is a FlareDB loaded from
    /// the backup's snapshot.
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

    fn unpack(file: File, dir: &Path, passphrase: &str, namespaces: &Namespaces) -> Result<Self> {
        fs::create_dir(dir)?;
        let (mut pipe_reader, pipe_writer) = io::pipe()?;
        let (decrypt_result, extract_result) = run_pipeline(
            || age::decrypt(BufReader::new(file), pipe_writer, passphrase),
            || {
                let extract_result = extract(&mut pipe_reader, dir, namespaces);
                // Drain the pipe: the file is authenticated only once it has been decrypted to the end.
                io::copy(&mut pipe_reader, &mut io::sink())?;
                extract_result
            },
        );
        decrypt_result.and(extract_result)?;
        Self::read(dir)
    }

    fn read(dir: &Path) -> Result<Self> {
        let manifest: serde_json::Value =
            serde_json::from_slice(&fs::read(dir.join(MANIFEST)).context("it is not a PhotonCloud backup")?)?;
        ensure!(
            manifest["format"] == FORMAT || manifest["format"] == FORMAT_ANY_BACKEND,
            "it has format {}; use the release that wrote it",
            manifest["format"]
        );
        ensure!(MEMBERS.iter().all(|name| dir.join(name).exists()), "it lacks a snapshot");
        Ok(Self {
            manifest: serde_json::from_value(manifest)?,
            flaredb: dir.join(FLAREDB),
            chainfire: dir.join(CHAINFIRE),
        })
    }
}

/// The members that hold the records of these namespaces, or belong to every backup.
fn member_names(namespaces: &Namespaces) -> Vec<String> {
    let services = SERVICES.into_iter().filter(|service| namespaces.includes(service.name));
    MEMBERS.map(str::to_owned).into_iter().chain(services.map(dump::file_name)).collect()
}

/// Extracts the expected archive members and ignores every other path.
fn extract(archive: impl io::Read, dir: &Path, namespaces: &Namespaces) -> Result<()> {
    let members = member_names(namespaces);
    for entry in tar::Archive::new(archive).entries()? {
        let mut entry = entry?;
        let Some(name) = members.iter().find(|name| *entry.path_bytes() == *name.as_bytes()) else {
            continue;
        };
        if name == FLAREDB {
            namespaces.save(entry, &dir.join(name))?;
        } else {
            io::copy(&mut entry, &mut File::create(dir.join(name))?)?;
        }
    }
    Ok(())
}

/// Runs the two ends of a pipe at the same time.
fn run_pipeline(
    writer: impl FnOnce() -> Result<()> + Send,
    reader: impl FnOnce() -> Result<()>,
) -> (Result<()>, Result<()>) {
    thread::scope(|scope| {
        let writer_thread = scope.spawn(writer);
        let read_result = reader();
        (writer_thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), read_result)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_cloud_id_overrides_the_certificate() {
        assert_eq!(resolve_cloud_id(None, b"abc").unwrap(), "ba7816bf");
        assert_eq!(resolve_cloud_id(Some("ba7816bf\n"), b"renewed").unwrap(), "ba7816bf");
        for damaged in ["", "ba7816b", "../../ab"] {
            assert!(resolve_cloud_id(Some(damaged), b"abc").is_err());
        }
    }

    #[test]
    fn time_is_parsed_from_a_name() {
        assert_eq!(time_of("photon-0a0b0c0d-before-restore-19700102T010203.456Z"), Some(90_123_456));
        for name in ["", "backup", "a-1970", "a-197é0102T010203.456Z", "a-19701302T010203.456Z"] {
            assert_eq!(time_of(name), None);
        }
    }
}
