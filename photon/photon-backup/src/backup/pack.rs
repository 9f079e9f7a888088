//! `photon backup pack`: turns the snapshots of stopped replicas into an archive for `photon restore`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use metadata_store::SERVICES;
use photon_runtime::output::Output;
use photon_up::{admin::Workspace, backends::Backends, layout::Layout};

use super::{
    AccessOptions,
    archive::{self, Archive, Manifest},
    holds::{BackupRow, State},
    location::Location,
    stores::{Store, StoreMap, Stores},
};

/// The part of the archive's name that tells it from backups of a running cloud.
const KIND: &str = "packed";

/// Arguments of `photon backup pack`.
#[derive(Debug, Args)]
pub(super) struct Pack {
    /// A directory or s3://BUCKET/PREFIX for the archive.
    destination: String,
    /// A file from `flaredb snapshot save`.
    #[arg(long, value_name = "FILE")]
    flaredb_snapshot: PathBuf,
    /// A file from `chainfire snapshot save`.
    #[arg(long, value_name = "FILE")]
    chainfire_snapshot: PathBuf,
    #[command(flatten)]
    access: AccessOptions,
}

pub(super) async fn run(workspace: &Workspace, pack: Pack, output: Output) -> Result<()> {
    let passphrase = pack.access.passphrase()?;
    let dir = Location::parse(&pack.destination, &pack.access.s3)?;
    let resolve =
        |file: &Path| file.canonicalize().with_context(|| format!("cannot read {}", file.display()));
    let flaredb = resolve(&pack.flaredb_snapshot)?;
    let chainfire = resolve(&pack.chainfire_snapshot)?;
    let admin = workspace.admin()?;
    admin.snapshot("chainfire", "verify", &chainfire)?;
    let stores = locate_stores(workspace, &admin.layout, &flaredb).await?;
    let manifest = Manifest::new(&admin.layout, KIND, stores)?;
    let file = dir.join(&format!("{}{}", manifest.name, archive::EXTENSION));
    let row =
        BackupRow::new(manifest.name.clone(), manifest.created_unix_ms, file.to_string(), State::Complete);
    let packed_file = Archive { manifest, flaredb, chainfire }.pack(workspace, &passphrase)?;
    file.upload(&packed_file).await.with_context(|| format!("no backup was written to {dir}"))?;
    Ok(output.row(&row)?)
}

/// Finds each service's store from this node's settings and the migrations in the snapshot. Loading the
/// snapshot also proves that it can be restored.
async fn locate_stores(workspace: &Workspace, layout: &Layout, snapshot: &Path) -> Result<StoreMap> {
    let scratch = workspace.scratch()?;
    scratch.snapshot("flaredb", "restore", snapshot)?;
    let records = Stores::new(&scratch, StoreMap::new())?;
    let mut stores = StoreMap::new();
    for service in SERVICES {
        let settings = Backends::of(layout).settings(service.name)?;
        let migration = records.migration(service).await?;
        stores.insert(service.name.to_owned(), Store::resolve(settings.as_ref(), migration.as_ref()));
    }
    Ok(stores)
}
