//! `flaredb snapshot`: the whole cluster into a file, and a new cluster out of one.
//!
//! A file of the right name is always a whole snapshot, and an attempt that ends early leaves nothing behind.
//! Restoring reads the file twice: once to prove that it is whole, then to send it.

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
use flaredb_node::Mib;
use flaredb_proto::v1::SnapshotChunk;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use photon_runtime::{
    WholeFile,
    operator::{told, unless_ended},
};
use serde::Serialize;

use super::{
    Options,
    archive::{ArchiveError, Reader, Totals, Writer, bytes_of},
    output::{self, Row},
};

/// Snapshot subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Save a point-in-time snapshot to a file.
    Save {
        /// Output file; overwritten if it exists.
        file: PathBuf,
    },
    /// Check that a file is a complete snapshot.
    #[command(alias = "status")]
    Verify {
        /// Snapshot file.
        file: PathBuf,
    },
    /// Restore a snapshot into a running cluster with no namespaces. Records keep their versions; new writes get much higher ones, so
    /// services detect the restore and reload their records.
    Restore {
        /// Snapshot file.
        file: PathBuf,
    },
}

#[derive(Serialize)]
struct Saved {
    file: String,
    chunks: u64,
    bytes: u64,
}

impl Saved {
    fn new(file: &Path, totals: Totals) -> Self {
        Self { file: file.display().to_string(), chunks: totals.chunks, bytes: totals.bytes }
    }
}

impl Row for Saved {
    const COLUMNS: &'static [&'static str] = &["FILE", "CHUNKS", "BYTES"];

    fn cells(&self) -> Vec<String> {
        vec![self.file.clone(), self.chunks.to_string(), self.bytes.to_string()]
    }
}

#[derive(Serialize)]
struct Restored {
    namespaces: u64,
    records: u64,
}

impl Row for Restored {
    const COLUMNS: &'static [&'static str] = &["NAMESPACES", "RECORDS"];

    fn cells(&self) -> Vec<String> {
        vec![self.namespaces.to_string(), self.records.to_string()]
    }
}

/// Does it.
pub(crate) async fn run(verb: Verb, options: &Options) -> anyhow::Result<()> {
    match verb {
        Verb::Save { file } => save(&file, options).await,
        Verb::Verify { file } => Ok(options.output.row(&Saved::new(&file, verify(&file)?))?),
        Verb::Restore { file } => restore(&file, options).await,
    }
}

async fn save(file: &Path, options: &Options) -> anyhow::Result<()> {
    let written = unless_ended(write(file, options)).await.map_err(anyhow::Error::from).flatten();
    let totals = written.with_context(|| format!("no snapshot was saved into {}", file.display()))?;
    Ok(options.output.row(&Saved::new(file, totals))?)
}

/// Starts again once if the stream breaks. A node that has met damage refuses the second request, so another serves it.
async fn write(file: &Path, options: &Options) -> anyhow::Result<Totals> {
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
    let cannot = || format!("cannot write {}", file.display());
    let whole = WholeFile::create(file).with_context(cannot)?;
    let mut writer = Writer::new(BufWriter::new(whole.file()?))?;
    let saved = Cell::new(0);
    let save = async {
        while let Some(chunk) = chunks.try_next().await? {
            writer.append(&chunk)?;
            saved.set(saved.get() + bytes_of(&chunk));
        }
        anyhow::Ok(())
    };
    told(save, || format!("saved {} so far", Mib(saved.get()))).await?;
    let (out, totals) = writer.finish()?;
    out.into_inner()?;
    whole.finish().with_context(cannot)?;
    Ok(totals)
}

fn verify(file: &Path) -> anyhow::Result<Totals> {
    let verified = open(file).and_then(Reader::verify);
    verified.with_context(|| format!("{} cannot be restored", file.display()))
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
    let (client, cluster) = (options.connect.client().await?, options.connect.endpoints()?.join(", "));
    let sent = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&sent);
    let chunks = chunks(open(file)?).inspect(move |chunk| {
        counter.fetch_add(bytes_of(chunk), Ordering::Relaxed);
    });
    let words = || format!("restored {} of {} so far", Mib(sent.load(Ordering::Relaxed)), Mib(totals.bytes));
    let restored = told(client.maintenance().restore_snapshot(chunks), words).await;
    let restored = restored.with_context(|| format!("not restored into the cluster at {cluster}"))?;
    Ok(options.output.row(&Restored { namespaces: restored.namespaces, records: restored.records })?)
}

/// The file's chunks as a stream. A file that breaks after it was verified ends the stream early, which the server
/// refuses.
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
