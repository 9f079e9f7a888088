//! `flaredb snapshot`: saves the cluster's data to a file, and restores it into a new cluster.
//!
//! The file is written atomically, so an interrupted save leaves nothing behind. Restoring reads the file
//! twice: first to verify it, then to send it.

use std::{
    cell::Cell,
    fs::File,
    io::{BufReader, BufWriter},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use anyhow::Context as _;
use clap::Subcommand;
use flaredb_client::snapshot_file::{ArchiveError, Reader, Totals, Writer, payload_bytes};
use flaredb_engine::Snapshot;
use flaredb_node::{Mib, salvage};
use flaredb_proto::v1::SnapshotChunk;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use photon_runtime::{
    WholeFile,
    operator::{cancel_on_signal, with_progress},
};
use serde::Serialize;

use super::{
    Options,
    output::{self, Row},
};
use crate::{region::FlareCommands, service::maintenance::snapshot_chunk};

/// Snapshot subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a point-in-time snapshot to a file.
    Save {
        /// Output file; overwritten if it exists.
        file: PathBuf,
        /// Read this data directory of a stopped node, or an archive in its damaged/, instead of a cluster.
        /// The directory is not changed. Exits with 2 if the snapshot has losses, and lists them.
        #[arg(long, value_name = "DIR")]
        data_dir: Option<PathBuf>,
    },
    /// Check that a file is a complete snapshot.
    #[command(alias = "status")]
    Verify {
        /// Snapshot file.
        file: PathBuf,
    },
    /// Restore a snapshot into a running cluster with no namespaces. Records keep their versions; new writes
    /// get much higher ones, so services detect the restore and reload their records.
    Restore {
        /// Snapshot file.
        file: PathBuf,
    },
}

#[derive(Serialize)]
struct SnapshotRow {
    file: String,
    chunks: u64,
    bytes: u64,
}

impl SnapshotRow {
    fn new(file: &Path, totals: Totals) -> Self {
        Self { file: file.display().to_string(), chunks: totals.chunks, bytes: totals.bytes }
    }
}

impl Row for SnapshotRow {
    const COLUMNS: &'static [&'static str] = &["FILE", "CHUNKS", "BYTES"];

    fn cells(&self) -> Vec<String> {
        vec![self.file.clone(), self.chunks.to_string(), self.bytes.to_string()]
    }
}

#[derive(Serialize)]
struct RestoreRow {
    namespaces: u64,
    records: u64,
}

impl Row for RestoreRow {
    const COLUMNS: &'static [&'static str] = &["NAMESPACES", "RECORDS"];

    fn cells(&self) -> Vec<String> {
        vec![self.namespaces.to_string(), self.records.to_string()]
    }
}

pub(crate) async fn run(command: SnapshotCommand, options: &Options) -> anyhow::Result<()> {
    match command {
        SnapshotCommand::Save { file, data_dir: None } => save(&file, options).await,
        SnapshotCommand::Save { file, data_dir: Some(dir) } => save_stopped(&file, &dir, options),
        SnapshotCommand::Verify { file } => {
            let totals = verify(&file)?;
            Ok(options.output.row(&SnapshotRow::new(&file, totals))?)
        }
        SnapshotCommand::Restore { file } => restore(&file, options).await,
    }
}

async fn save(file: &Path, options: &Options) -> anyhow::Result<()> {
    let result =
        cancel_on_signal(download_with_retry(file, options)).await.map_err(anyhow::Error::from).flatten();
    let totals = result.with_context(|| format!("no snapshot was saved into {}", file.display()))?;
    Ok(options.output.row(&SnapshotRow::new(file, totals))?)
}

/// Downloads a snapshot, retrying once if the stream breaks. A node that has detected damage rejects the
/// retry, so another node serves it.
async fn download_with_retry(file: &Path, options: &Options) -> anyhow::Result<Totals> {
    let client = options.connect.client().await?;
    match download(file, client.maintenance().save_snapshot().await?).await {
        Err(error) if matches!(error.downcast_ref(), Some(flaredb_client::Error::Unavailable { .. })) => {
            output::remark(&format!("starting again: {error:#}"));
        }
        result => return result,
    }
    download(file, client.maintenance().save_snapshot().await?).await
}

async fn download(file: &Path, mut chunks: flaredb_client::Snapshot) -> anyhow::Result<Totals> {
    let write_context = || format!("cannot write {}", file.display());
    let atomic_file = WholeFile::create(file).with_context(write_context)?;
    let mut writer = Writer::new(BufWriter::new(atomic_file.file()?))?;
    let saved_bytes = Cell::new(0);
    let save = async {
        while let Some(chunk) = chunks.try_next().await? {
            writer.append(&chunk)?;
            saved_bytes.set(saved_bytes.get() + payload_bytes(&chunk));
        }
        anyhow::Ok(())
    };
    with_progress(save, || format!("saved {} so far", Mib(saved_bytes.get()))).await?;
    let (out, totals) = writer.finish()?;
    out.into_inner()?;
    atomic_file.finish().with_context(write_context)?;
    Ok(totals)
}

fn save_stopped(file: &Path, dir: &Path, options: &Options) -> anyhow::Result<()> {
    let not_saved = || format!("no snapshot was saved into {}", file.display());
    let replica = salvage::read::<FlareCommands>(dir, file).with_context(not_saved)?;
    write(file, &replica.snapshot).with_context(not_saved)?;
    replica.report.print(file, options.output)?;
    Ok(replica.report.check_complete(file)?)
}

fn write(file: &Path, snapshot: &Snapshot) -> anyhow::Result<()> {
    let atomic_file = WholeFile::create(file)?;
    let mut writer = Writer::new(BufWriter::new(atomic_file.file()?))?;
    let mut cursor = Vec::new();
    for sequence in 0.. {
        let (chunk, next) = snapshot_chunk(snapshot, &cursor, sequence)?;
        writer.append(&chunk)?;
        let Some(next) = next else { break };
        cursor = next;
    }
    writer.finish()?.0.into_inner()?;
    Ok(atomic_file.finish()?)
}

fn verify(file: &Path) -> anyhow::Result<Totals> {
    let result = open(file).and_then(Reader::verify);
    result.with_context(|| format!("{} cannot be restored", file.display()))
}

fn open(file: &Path) -> Result<Reader<BufReader<File>>, ArchiveError> {
    Reader::new(BufReader::new(File::open(file)?))
}

async fn restore(file: &Path, options: &Options) -> anyhow::Result<()> {
    let totals = verify(file)?;
    output::remark(&format!(
        "{} is intact: {} bytes in {} chunks",
        file.display(),
        totals.bytes,
        totals.chunks
    ));
    let client = options.connect.client().await?;
    let cluster = options.connect.endpoints()?.join(", ");
    let sent_bytes = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&sent_bytes);
    let chunks = chunks(open(file)?).inspect(move |chunk| {
        counter.fetch_add(payload_bytes(chunk), Ordering::Relaxed);
    });
    let progress =
        || format!("restored {} of {} so far", Mib(sent_bytes.load(Ordering::Relaxed)), Mib(totals.bytes));
    let response = with_progress(client.maintenance().restore_snapshot(chunks), progress).await;
    let response = response.with_context(|| format!("not restored into the cluster at {cluster}"))?;
    Ok(options.output.row(&RestoreRow { namespaces: response.namespaces, records: response.records })?)
}

/// Streams the file's chunks. A read error ends the stream early, and the server rejects the incomplete
/// snapshot.
fn chunks(reader: Reader<BufReader<File>>) -> impl futures::Stream<Item = SnapshotChunk> + Send + 'static {
    stream::unfold(reader, |mut reader| async {
        match reader.next_chunk() {
            Ok(chunk) => chunk.map(|chunk| (chunk, reader)),
            Err(error) => {
                output::remark(&format!("the snapshot cannot be read any further: {error}"));
                None
            }
        }
    })
}
