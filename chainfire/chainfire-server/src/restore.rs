//! The data folder of a new cluster's node, made of a snapshot that ChainFire or etcd has saved.
//!
//! Every first member is given the same snapshot and the same members, so all begin at the same place in a log that has
//! nothing in it yet: the snapshot is what came of the entries before. A member that is added later gets it from them.
//!
//! Clients go on that knew the old cluster, and some know later revisions than the snapshot has. If the new cluster gave the
//! same numbers to other changes, a watch would miss what was undone, and a compare would hold for a record that nobody has
//! read. So the first change has a revision far behind those of the snapshot, and those between them count as compacted.

use std::{
    fs::{self, File},
    path::PathBuf,
};

use chainfire_store::{
    Store,
    backend::{Bucket, GoOn, Import, ImportError},
};
use clap::Parser;
use flaredb_engine::{Durability, Engine, Options, RegionId};
use flaredb_node::{
    ClaimError, Identity,
    config::{DIALABLE, InitialMember, is_dialable},
};

use crate::{
    node::REGION,
    snapshot_file::{FileError, Reader, Row, trust, verify},
};

/// Memory for the database while it is written.
const MEMORY_BYTES: u64 = 64 << 20;
/// More revisions than a cluster writes between two backups.
const GAP: u64 = 1_000_000_000;

/// What a restore must be told.
#[derive(Debug, Parser)]
pub struct Args {
    /// ChainFire or etcd snapshot from `chainfire snapshot save` or `etcdctl snapshot save`.
    pub snapshot: PathBuf,
    /// Data directory to create (`node.data_dir`). Must be absent or empty.
    #[arg(long)]
    pub data_dir: PathBuf,
    /// `cluster.id` of the new cluster.
    #[arg(long, default_value = "photon")]
    pub cluster: String,
    /// `node.id` of the node.
    #[arg(long)]
    pub node_id: u64,
    /// Initial member of the new cluster, as ID=URL. Repeat for each, including this node.
    #[arg(long = "member", required = true, value_parser = member)]
    pub members: Vec<InitialMember>,
}

/// Optional restore settings; must match on all initial members.
#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct Choices {
    /// Accept a file whose trailing `snapshot save` hash is wrong or missing, such as member/snap/db of a lost etcd.
    #[arg(long)]
    pub skip_hash_check: bool,
    /// Increase the revision by this amount and compact the history, as etcdutl does. By default, history is kept and the first write
    /// gets a revision that no client of the old cluster can have seen. 0 continues at the next revision, which is safe only if no client
    /// of the old cluster is reused.
    #[arg(long, value_name = "REVISIONS")]
    pub bump_revision: Option<u64>,
    /// Compact the snapshot's history. Implied by --bump-revision; provided for etcdutl compatibility.
    #[arg(long, requires = "bump_revision")]
    pub mark_compacted: bool,
}

impl Choices {
    /// The snapshot as it is, for a cluster without old clients.
    const COPY: Self = Self { skip_hash_check: false, bump_revision: Some(0), mark_compacted: false };

    fn go_on(self) -> GoOn {
        match self.bump_revision {
            None => GoOn::Behind(GAP),
            Some(0) if !self.mark_compacted => GoOn::Next,
            Some(revisions) => GoOn::Compacted(revisions),
        }
    }
}

/// What was restored.
#[derive(Debug)]
pub struct Restored {
    /// Into which folder.
    pub folder: PathBuf,
    /// Bytes of the snapshot.
    pub bytes: u64,
    /// The revision at which the new cluster begins.
    pub revision: i64,
}

/// Why a snapshot was not restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The file is of no use.
    #[error(transparent)]
    File(#[from] FileError),
    /// There is something in the folder already.
    #[error("{} is not empty; a snapshot is restored into a new folder", .0.display())]
    Occupied(PathBuf),
    /// The folder cannot be looked at.
    #[error("cannot inspect {}", path.display())]
    Folder {
        /// The folder.
        path: PathBuf,
        /// Why not.
        #[source]
        source: std::io::Error,
    },
    /// The node is not among the members.
    #[error("node {0} is not a member; give --member {0}=URL as well")]
    NotAMember(u64),
    /// The folder cannot be made this node's.
    #[error(transparent)]
    Claim(#[from] ClaimError),
    /// What is in it makes no store.
    #[error("the snapshot cannot be restored")]
    Import(#[from] ImportError),
    /// The database cannot be opened.
    #[error("the database cannot be opened")]
    Engine(#[source] Box<dyn std::error::Error + Send + Sync>),
}

fn member(text: &str) -> Result<InitialMember, String> {
    let (id, endpoint) = text.split_once('=').ok_or("expected ID=URL, such as 1=https://db1:2380")?;
    let id = id.parse().ok().filter(|id| *id > 0).ok_or("expected an id from 1 before the =")?;
    match is_dialable(endpoint) {
        true => Ok(InitialMember { id, endpoint: endpoint.to_owned() }),
        false => Err(format!("expected {DIALABLE} after the =")),
    }
}

/// Restores a snapshot as it is, for a cluster that no client of the old one will use.
///
/// # Errors
/// [`RestoreError`]; the folder is of no use then and can be removed.
pub fn restore(args: &Args) -> Result<Restored, RestoreError> {
    restore_with(args, Choices::COPY)
}

/// Restores a snapshot.
///
/// # Errors
/// As [`restore`].
pub fn restore_with(args: &Args, choices: Choices) -> Result<Restored, RestoreError> {
    if !args.members.iter().any(|member| member.id == args.node_id) {
        return Err(RestoreError::NotAMember(args.node_id));
    }
    check_empty(args)?;
    let mut file = File::open(&args.snapshot).map_err(FileError::from)?;
    let bytes = if choices.skip_hash_check { trust(&file)? } else { verify(&file)? };
    let mut database = Reader::open(&mut file, bytes)?;
    let identity = Identity { service: "chainfire", node_id: args.node_id, cluster: args.cluster.clone() };
    identity.claim(&args.data_dir)?;
    let options =
        Options { durability: Durability::Flushed, memory_bytes: MEMORY_BYTES, ..Options::default() };
    let engine = Engine::open(&args.data_dir.join("state"), options).map_err(failed)?;
    let mut import = Import::begin(&engine, RegionId(REGION))?;
    for bucket in Import::BUCKETS {
        for row in rows(&mut database, bucket)? {
            let Row { key, value, .. } = row?;
            import.row(bucket, key, value)?;
        }
    }
    import.finish_at(choices.go_on(), |entries| position(args, entries))?;
    let revision = Store::open(&engine, RegionId(REGION)).map_err(failed)?.revision();
    Ok(Restored { folder: args.data_dir.clone(), bytes, revision })
}

/// The rows of a bucket. Only that of the keys must be there: older versions of etcd did not have all others.
fn rows(
    database: &mut Reader<&mut File>,
    bucket: Bucket,
) -> Result<impl Iterator<Item = Result<Row, FileError>>, FileError> {
    match database.rows(bucket.name())? {
        None if bucket == Bucket::Key => Err(FileError::NoBucket(bucket.name())),
        found => Ok(found.into_iter().flatten()),
    }
}

/// Behind so many entries, the new cluster's log begins.
fn position(args: &Args, entries: u64) -> std::io::Result<flaredb_engine::Applied> {
    let members = args.members.iter().map(|member| (member.id, member.endpoint.clone()));
    let position = flaredb_raft::Applied::beginning(entries, members)?;
    Ok(flaredb_engine::Applied { index: position.index, host: position.host })
}

fn check_empty(args: &Args) -> Result<(), RestoreError> {
    let folder = &args.data_dir;
    match fs::read_dir(folder) {
        Ok(mut entries) => match entries.next() {
            None => Ok(()),
            Some(_) => Err(RestoreError::Occupied(folder.clone())),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(RestoreError::Folder { path: folder.clone(), source }),
    }
}

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> RestoreError {
    RestoreError::Engine(Box::new(error))
}
