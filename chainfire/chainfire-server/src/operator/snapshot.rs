//! `chainfire snapshot`: copies of everything, out of a cluster that runs and into one that does not yet.

use std::{
    cell::Cell,
    fs::File,
    io::Write as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use clap::Subcommand;
use photon_runtime::{
    WholeFile,
    operator::{told, unless_ended},
    output::{Row, remark},
};

use super::{Connect, Options};
use crate::{
    restore::{self, Restored},
    snapshot_file::{FileError, Summary, summarize},
};

/// Snapshot subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Snapshot {
    /// Save a point-in-time snapshot. The file appears only when complete.
    Save {
        /// Output file; overwritten if it exists.
        file: PathBuf,
    },
    /// Verify a snapshot and summarize its contents.
    #[command(alias = "verify")]
    Status {
        /// Snapshot file.
        file: PathBuf,
    },
    /// Create a node's data directory for a new cluster from a snapshot. Before starting the nodes, run it once per initial member, with
    /// the same file and member list.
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

pub(super) async fn run(verb: Snapshot, options: &Options) -> Result<()> {
    match verb {
        Snapshot::Save { file } => save(&file, &options.connect).await,
        Snapshot::Status { file } => {
            let found = File::open(&file).map_err(FileError::from).and_then(summarize);
            let found = found.with_context(|| format!("{} cannot be restored", file.display()))?;
            Ok(options.output.row(&found)?)
        }
        Snapshot::Restore { args, choices } => {
            let Restored { folder, bytes, revision } = restore::restore_with(&args, choices)?;
            let folder = folder.display();
            remark(&format!("restored {bytes} bytes into {folder}; the cluster is at revision {revision}"));
            Ok(())
        }
    }
}

async fn save(file: &Path, connect: &Connect) -> Result<()> {
    let saved = unless_ended(write(file, connect)).await.map_err(anyhow::Error::from).flatten();
    let Summary { revision, total_keys, bytes } =
        saved.with_context(|| format!("no snapshot was saved into {}", file.display()))?;
    remark(&format!("saved {bytes} bytes: revision {revision}, {total_keys} keys in all"));
    Ok(())
}

/// Starts again once if the stream breaks. A node that has met damage refuses the second request, so another serves it.
async fn write(file: &Path, connect: &Connect) -> Result<Summary> {
    let client = connect.client()?;
    match download(file, client.snapshot().await?).await {
        Err(error) if matches!(error.downcast_ref(), Some(chainfire_client::Error::Unavailable { .. })) => {
            remark(&format!("starting again: {error:#}"));
        }
        result => return result,
    }
    download(file, client.snapshot().await?).await
}

/// What is half there is never under the file's name, and is gone when this fails.
async fn download(file: &Path, mut pieces: chainfire_client::Snapshot) -> Result<Summary> {
    let cannot = || format!("cannot write {}", file.display());
    let whole = WholeFile::create(file).with_context(cannot)?;
    let mut out = whole.file()?;
    let saved = Cell::new(0);
    let save = async {
        while let Some(piece) = pieces.next().await? {
            out.write_all(&piece)?;
            saved.set(saved.get() + piece.len());
        }
        anyhow::Ok(())
    };
    let words = || match saved.get() {
        0 => "waiting for the node to prepare the snapshot".to_owned(),
        bytes => format!("saved {} MiB so far", bytes >> 20),
    };
    told(save, words).await?;
    let summary = summarize(whole.file()?)?;
    whole.finish().with_context(cannot)?;
    Ok(summary)
}
