//! Creates the data directory for a node of a new cluster from a ChainFire or etcd snapshot.
//!
//! All initial members restore the same snapshot with the same member list, so they start with identical
//! state at the same index of an empty log. Members added later receive the state from them.
//!
//! Clients of the old cluster may know revisions newer than the snapshot. If the new cluster reused those
//! numbers, a watch would miss the rollback, and a compare could succeed against a record that the client
//! never read. The first change therefore gets a much higher revision, and the skipped revisions count as
//! compacted.

use std::{
    fs::{self, File},
    path::PathBuf,
};

use chainfire_store::{
    Store,
    backend::{Bucket, Import, ImportError, RevisionBump},
};
use clap::Parser;
use flaredb_engine::{Durability, Engine, Options, RegionId};
use flaredb_node::{
    ClaimError, Identity,
    config::{DIALABLE, InitialMember, is_dialable},
};

use crate::{
    node::REGION,
    snapshot_file::{FileError, Reader, Row, unverified_size, verify},
};

/// Memory for the database during the import.
const MEMORY_BYTES: u64 = 64 << 20;
/// Number of revisions to skip. More than a cluster writes between two backups.
const REVISION_GAP: u64 = 1_000_000_000;

/// Required restore arguments.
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
    /// Accept a file whose trailing `snapshot save` hash is wrong or missing, such as member/snap/db of a
    /// lost etcd.
    #[arg(long)]
    pub skip_hash_check: bool,
    /// Increase the revision by this amount and compact the history, as etcdutl does. By default, history is
    /// kept and the first write gets a revision that no client of the old cluster can have seen. 0 continues
    /// at the next revision, which is safe only if no client of the old cluster is reused.
    #[arg(long, value_name = "REVISIONS")]
    pub bump_revision: Option<u64>,
    /// Compact the snapshot's history. Implied by --bump-revision; provided for etcdutl compatibility.
    #[arg(long, requires = "bump_revision")]
    pub mark_compacted: bool,
}

impl Choices {
    /// Restores without a revision bump, for a cluster with no old clients.
    const COPY: Self = Self { skip_hash_check: false, bump_revision: Some(0), mark_compacted: false };

    fn revision_policy(self) -> RevisionBump {
        match self.bump_revision {
            None => RevisionBump::Behind(REVISION_GAP),
            Some(0) if !self.mark_compacted => RevisionBump::Next,
            Some(revisions) => RevisionBump::Compacted(revisions),
        }
    }
}

/// The result of a restore.
#[derive(Debug)]
pub struct Restored {
    /// The data directory that was created.
    pub folder: PathBuf,
    /// The snapshot's size.
    pub bytes: u64,
    /// The revision at which the new cluster begins.
    pub revision: i64,
}

/// Why a snapshot was not restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The snapshot file is unreadable or invalid.
    #[error(transparent)]
    File(#[from] FileError),
    /// The data directory is not empty.
    #[error("{} is not empty; restore into a new directory", .0.display())]
    Occupied(PathBuf),
    /// The data directory cannot be listed.
    #[error("cannot inspect {}", path.display())]
    Folder {
        /// The data directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The node is not among the members.
    #[error("node {0} is not a member; give --member {0}=URL as well")]
    NotAMember(u64),
    /// The data directory cannot be claimed for this node.
    #[error(transparent)]
    Claim(#[from] ClaimError),
    /// The snapshot's contents could not be imported.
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

/// Restores a snapshot without a revision bump. Only safe if no client of the old cluster will connect.
///
/// # Errors
/// See [`RestoreError`]. A partially restored data directory is unusable and can be removed.
pub fn restore(args: &Args) -> Result<Restored, RestoreError> {
    restore_with(args, Choices::COPY)
}

/// Restores a snapshot with the given options.
///
/// # Errors
/// Same as [`restore`].
pub fn restore_with(args: &Args, choices: Choices) -> Result<Restored, RestoreError> {
    if !args.members.iter().any(|member| member.id == args.node_id) {
        return Err(RestoreError::NotAMember(args.node_id));
    }
    check_empty(args)?;
    let mut file = File::open(&args.snapshot).map_err(FileError::from)?;
    let bytes = if choices.skip_hash_check { unverified_size(&file)? } else { verify(&file)? };
    let mut database = Reader::open(&mut file, bytes)?;
    let identity = Identity { service: "chainfire", node_id: args.node_id, cluster: args.cluster.clone() };
    identity.claim(&args.data_dir)?;
    let options =
        Options { durability: Durability::Flushed, memory_bytes: MEMORY_BYTES, ..Options::default() };
    let engine = Engine::open(&args.data_dir.join("state"), options).map_err(engine_error)?;
    let mut import = Import::begin(&engine, RegionId(REGION))?;
    for bucket in Import::BUCKETS {
        for row in rows(&mut database, bucket)? {
            let Row { key, value, .. } = row?;
            import.row(bucket, key, value)?;
        }
    }
    import.finish_at(choices.revision_policy(), |entries| initial_position(args, entries))?;
    let revision = Store::open(&engine, RegionId(REGION)).map_err(engine_error)?.revision();
    Ok(Restored { folder: args.data_dir.clone(), bytes, revision })
}

/// Returns a bucket's rows. Only the key bucket is required, because older etcd versions lack some others.
fn rows(
    database: &mut Reader<&mut File>,
    bucket: Bucket,
) -> Result<impl Iterator<Item = Result<Row, FileError>>, FileError> {
    match database.rows(bucket.name())? {
        None if bucket == Bucket::Key => Err(FileError::NoBucket(bucket.name())),
        bucket_rows => Ok(bucket_rows.into_iter().flatten()),
    }
}

/// The initial Raft position of the new cluster, whose log starts after `entries` entries.
fn initial_position(args: &Args, entries: u64) -> std::io::Result<flaredb_engine::Applied> {
    let members = args.members.iter().map(|member| (member.id, member.endpoint.clone()));
    let position = flaredb_raft::Applied::beginning(entries, members)?;
    Ok(flaredb_engine::Applied { index: position.index, host: position.host })
}

fn check_empty(args: &Args) -> Result<(), RestoreError> {
    let dir = &args.data_dir;
    match fs::read_dir(dir) {
        Ok(mut entries) => match entries.next() {
            None => Ok(()),
            Some(_) => Err(RestoreError::Occupied(dir.clone())),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(RestoreError::Folder { path: dir.clone(), source }),
    }
}

fn engine_error(error: impl std::error::Error + Send + Sync + 'static) -> RestoreError {
    RestoreError::Engine(Box::new(error))
}
