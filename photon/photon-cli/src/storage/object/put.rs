//! `photon storage object put`: files become objects.

use std::{io, os::fd::AsFd as _, path::PathBuf};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::HeaderMap;
use indicatif::HumanBytes;
use lightningstor_client::{At, S3, S3Error};
use photon_runtime::operator::Misuse;
use tokio::{fs::File, io::AsyncReadExt as _};

use super::{
    files::{self, Source},
    kinds, names,
};
use crate::{
    connect::LightningStor,
    outcome::report,
    storage::{
        failed,
        local_cloud::Cloud,
        progress::Progress,
        upload::{PART_BYTES, Piece, in_one, in_parts, part_bytes, ranges},
    },
};

const FILES_AT_ONCE: usize = 8;
/// Stdin, as a file's name.
const STDIN: &str = "-";
/// After so many parts of something whose end nobody knows, they grow, lest there are too many.
const PARTS_OF_ONE_SIZE: u64 = 1_000;

/// Files, and where they go.
#[derive(Debug, Args)]
pub(crate) struct Put {
    /// Files to upload; - reads stdin.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Destination: BUCKET, BUCKET/FOLDER/ or, for a single file, BUCKET/KEY.
    #[arg(value_name = "BUCKET/KEY")]
    to: String,
    /// Upload directories recursively.
    #[arg(long, short)]
    recursive: bool,
}

/// Stores files.
///
/// # Errors
/// When a file is not there or cannot be called so, and what S3 says.
pub(super) async fn run(put: Put, client: &LightningStor, context: Option<&str>) -> Result<()> {
    let (bucket, key) = names::parse(&put.to)?;
    let sources = if put.files.iter().any(|file| file.as_os_str() == STDIN) {
        if put.files.len() > 1 || names::is_folder(key) {
            let words = "an upload from stdin needs a key: photon storage object put - BUCKET/KEY";
            return Err(Misuse(words.to_owned()).into());
        }
        vec![Source { path: STDIN.into(), key: key.to_owned(), bytes: None }]
    } else {
        files::find(&put.files, key, put.recursive)?
    };
    let bytes: Option<u64> = sources.iter().map(|source| source.bytes).sum();
    let (cloud, progress) = (Cloud::open(client, context).await?, Progress::new(bytes));
    cloud.during(progress.shown(store_all(&cloud.s3, bucket, &sources, &progress))).await?;
    let all = match &sources[..] {
        [one] => format!("{bucket}/{}", one.key),
        many => format!("{} files in {bucket}", many.len()),
    };
    Ok(report(&format!("stored {all}, {}", HumanBytes(progress.bytes())))?)
}

async fn store_all(s3: &S3, bucket: &str, sources: &[Source], progress: &Progress) -> Result<()> {
    // Nobody sends gigabytes to a bucket that is not there.
    s3.versioning(bucket).await.map_err(|error| failed(error, bucket, "nothing was stored"))?;
    let sources = stream::iter(sources).map(Ok::<_, anyhow::Error>);
    sources.try_for_each_concurrent(FILES_AT_ONCE, |source| store(s3, bucket, source, progress)).await
}

async fn store(s3: &S3, bucket: &str, source: &Source, progress: &Progress) -> Result<()> {
    let Source { path, key, bytes } = source;
    let (at, headers) = (At::new(bucket, key), kinds::headers(key));
    let stored = match *bytes {
        Some(bytes) if bytes <= PART_BYTES => {
            in_one(s3, at, &headers, &Piece::File { path, range: 0..bytes }, progress).await
        }
        Some(bytes) => {
            let pieces = ranges(bytes, part_bytes(bytes)).map(|range| Ok(Piece::File { path, range }));
            in_parts(s3, at, headers, stream::iter(pieces), progress).await
        }
        None => {
            let file = if path.as_os_str() == STDIN {
                io::stdin().as_fd().try_clone_to_owned().map(|stdin| File::from_std(stdin.into()))
            } else {
                File::open(path).await
            };
            match file {
                Ok(file) => store_pipe(s3, at, &headers, file, progress).await,
                Err(error) => Err(S3Error::Unread(error)),
            }
        }
    };
    stored.with_context(|| format!("{} was not stored as {bucket}/{key}", path.display()))
}

/// Stores what comes until its end. Of each part, there is a copy until it is stored, because it cannot be read again.
async fn store_pipe(
    s3: &S3,
    at: At<'_>,
    headers: &HeaderMap,
    mut file: File,
    progress: &Progress,
) -> Result<(), S3Error> {
    let first = fill(&mut file, PART_BYTES).await.map_err(S3Error::Unread)?;
    if (first.len() as u64) < PART_BYTES {
        return in_one(s3, at, headers, &Piece::Held(first), progress).await;
    }
    let rest = stream::try_unfold((file, 1), next);
    let pieces = stream::iter([Ok(Piece::Held(first))]).chain(rest);
    in_parts(s3, at, headers.clone(), pieces, progress).await
}

/// The next part, and how many there are then.
async fn next((mut file, before): (File, u64)) -> io::Result<Option<(Piece<'static>, (File, u64))>> {
    let data = fill(&mut file, PART_BYTES * (1 + before / PARTS_OF_ONE_SIZE)).await?;
    Ok(Some(data).filter(|data| !data.is_empty()).map(|data| (Piece::Held(data), (file, before + 1))))
}

/// So many bytes, or all that are left.
async fn fill(file: &mut File, bytes: u64) -> io::Result<Bytes> {
    let mut data = Vec::new();
    file.take(bytes).read_to_end(&mut data).await?;
    Ok(data.into())
}
