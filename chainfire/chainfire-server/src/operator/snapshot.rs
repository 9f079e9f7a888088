//! `chainfire snapshot`: saves a snapshot of a running cluster or a stopped node, verifies one, or restores
//! one into a new cluster.

use std::{
    cell::Cell,
    fs::File,
    io::{BufRead as _, BufReader, BufWriter, Seek as _, Write as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use chainfire_store::backend::{Bucket, Export, Scratch};
use clap::Subcommand;
use flaredb_node::salvage;
use photon_runtime::{
    WholeFile,
    operator::{cancel_on_signal, with_progress},
    output::{Row, remark},
};
use sha2::{Digest as _, Sha256};

use super::{Connect, Options};
use crate::{
    commands::StoreCommands,
    restore::{self, Restored},
    snapshot_file::{self, FileError, Summary, summarize},
};

/// Snapshot subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Snapshot {
    /// Save a point-in-time snapshot. The file appears only when complete.
    Save {
        /// Output file; overwritten if it exists.
        file: PathBuf,
        /// Read this data directory of a stopped node, or an archive in its damaged/, instead of a cluster.
        /// The directory is not changed. Exits with 2 if the snapshot has losses, and lists them.
        #[arg(long, value_name = "DIR")]
        data_dir: Option<PathBuf>,
    },
    /// Verify a snapshot and summarize its contents.
    #[command(alias = "verify")]
    Status {
        /// Snapshot file.
        file: PathBuf,
    },
    /// Create a node's data directory for a new cluster from a snapshot. Before starting the nodes, run it
    /// once per initial member, with the same file and member list.
    Restore {
        #[command(flatten)]
        args: restore::Args,
        #[command(flatten)]
        choices: restore::Choices,
    },
}

impl Row for Summary {
    const COLUMNS: &'static [&'static str] = &["REVISION", "TOTAL-KEYS", "BYTES"];

    fn cells(&self) -> Vec<String> {
        [self.revision, self.total_keys, self.bytes].map(|number| number.to_string()).into()
    }
}

pub(super) async fn run(command: Snapshot, options: &Options) -> Result<()> {
    match command {
        Snapshot::Save { file, data_dir: None } => save(&file, &options.connect).await,
        Snapshot::Save { file, data_dir: Some(dir) } => save_stopped(&file, &dir, options),
        Snapshot::Status { file } => {
            let summary = File::open(&file).map_err(FileError::from).and_then(summarize);
            let summary = summary.with_context(|| format!("{} cannot be restored", file.display()))?;
            Ok(options.output.row(&summary)?)
        }
        Snapshot::Restore { args, choices } => {
            let Restored { folder: dir, bytes, revision } = restore::restore_with(&args, choices)?;
            let dir = dir.display();
            remark(&format!("restored {bytes} bytes into {dir}; the cluster is at revision {revision}"));
            Ok(())
        }
    }
}

async fn save(file: &Path, connect: &Connect) -> Result<()> {
    let result =
        cancel_on_signal(download_with_retry(file, connect)).await.map_err(anyhow::Error::from).flatten();
    let Summary { revision, total_keys, bytes } =
        result.with_context(|| format!("no snapshot was saved into {}", file.display()))?;
    remark(&format!("saved {bytes} bytes: revision {revision}, {total_keys} keys in all"));
    Ok(())
}

/// Retries once if the stream breaks. A node that has detected corruption rejects the second request, so
/// another node serves it.
async fn download_with_retry(file: &Path, connect: &Connect) -> Result<Summary> {
    let client = connect.client()?;
    match download(file, client.snapshot().await?).await {
        Err(error) if matches!(error.downcast_ref(), Some(chainfire_client::Error::Unavailable { .. })) => {
            remark(&format!("starting again: {error:#}"));
        }
        result => return result,
    }
    download(file, client.snapshot().await?).await
}

/// Writes the file atomically. A partial download is deleted on failure.
async fn download(file: &Path, mut chunks: chainfire_client::Snapshot) -> Result<Summary> {
    let write_error = || format!("cannot write {}", file.display());
    let atomic_file = WholeFile::create(file).with_context(write_error)?;
    let mut out = atomic_file.file()?;
    let saved_bytes = Cell::new(0);
    let save = async {
        while let Some(chunk) = chunks.next().await? {
            out.write_all(&chunk)?;
            saved_bytes.set(saved_bytes.get() + chunk.len());
        }
        anyhow::Ok(())
    };
    let progress_message = || match saved_bytes.get() {
        0 => "waiting for the node to prepare the snapshot".to_owned(),
        bytes => format!("saved {} MiB so far", bytes >> 20),
    };
    with_progress(save, progress_message).await?;
    let summary = summarize(atomic_file.file()?)?;
    atomic_file.finish().with_context(write_error)?;
    Ok(summary)
}

fn save_stopped(file: &Path, dir: &Path, options: &Options) -> Result<()> {
    let not_saved = || format!("no snapshot was saved into {}", file.display());
    let replica = salvage::read::<StoreCommands>(dir, file).with_context(not_saved)?;
    let scratch = Scratch { folder: replica.scratch_dir().to_owned(), bytes_max: u64::MAX };
    write(file, replica.snapshot, scratch).with_context(not_saved)?;
    replica.report.print(file, options.output)?;
    Ok(replica.report.check_complete(file)?)
}

fn write(file: &Path, view: flaredb_engine::Snapshot, scratch: Scratch) -> Result<()> {
    let export = Export::new(view, scratch)?;
    let atomic_file = WholeFile::create(file)?;
    let out = BufWriter::new(atomic_file.file()?);
    let out = snapshot_file::write(
        |_bytes| out,
        |buckets| {
            Bucket::ALL.into_iter().try_for_each(|bucket| {
                buckets.bucket(bucket.name(), |add| export.rows(bucket, |key, value| Ok(add(key, value)?)))
            })
        },
    )?;
    append_hash(out.into_inner()?)?;
    summarize(atomic_file.file()?)?;
    Ok(atomic_file.finish()?)
}

fn append_hash(mut file: File) -> std::io::Result<()> {
    file.rewind()?;
    let mut hash = Sha256::new();
    let mut reader = BufReader::new(&file);
    while !reader.fill_buf()?.is_empty() {
        hash.update(reader.buffer());
        reader.consume(reader.buffer().len());
    }
    file.write_all(&hash.finalize())
}
