//! `photon storage object put`: uploads files as objects.

use std::{io, os::fd::AsFd as _, path::PathBuf};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::HeaderMap;
use indicatif::HumanBytes;
use lightningstor_client::{ObjectRef, S3, S3Error};
use photon_client::storage::content_type;
use photon_runtime::operator::Misuse;
use tokio::{fs::File, io::AsyncReadExt as _};

use super::{
    files::{self, Source},
    names,
};
use crate::{
    connect::LightningStor,
    outcome::report,
    storage::{
        local_cloud::Cloud,
        progress::Progress,
        upload::{PART_BYTES, PartSource, part_bytes, ranges, upload_multipart, upload_single},
        with_s3_hint,
    },
};

const FILE_CONCURRENCY: usize = 8;
/// The file name that stands for stdin.
const STDIN: &str = "-";
/// For input of unknown length, the part size grows after every this many parts, to stay within S3's part
/// limit.
const PARTS_PER_SIZE_STEP: u64 = 1_000;

/// The source files and destination of an upload.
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

/// Uploads files, directories or stdin.
pub(super) async fn run(put: Put, client: &LightningStor, context: Option<&str>) -> Result<()> {
    let (bucket, key) = names::parse(&put.to)?;
    let sources = if put.files.iter().any(|file| file.as_os_str() == STDIN) {
        if put.files.len() > 1 || names::is_dir_prefix(key) {
            let message = "an upload from stdin needs a key: photon storage object put - BUCKET/KEY";
            return Err(Misuse(message.to_owned()).into());
        }
        vec![Source { path: STDIN.into(), key: key.to_owned(), bytes: None }]
    } else {
        files::collect_sources(&put.files, key, put.recursive)?
    };
    let bytes: Option<u64> = sources.iter().map(|source| source.bytes).sum();
    let cloud = Cloud::open(client, context).await?;
    let progress = Progress::new(bytes);
    cloud
        .run_with_cleanup(progress.display_during(store_all(&cloud.s3, bucket, &sources, &progress)))
        .await?;
    let description = match &sources[..] {
        [source] => format!("{bucket}/{}", source.key),
        many => format!("{} files in {bucket}", many.len()),
    };
    Ok(report(&format!("stored {description}, {}", HumanBytes(progress.bytes())))?)
}

async fn store_all(s3: &S3, bucket: &str, sources: &[Source], progress: &Progress) -> Result<()> {
    // Check that the bucket exists before sending any data.
    s3.versioning(bucket).await.map_err(|error| with_s3_hint(error, bucket, "nothing was stored"))?;
    let sources = stream::iter(sources).map(Ok::<_, anyhow::Error>);
    sources.try_for_each_concurrent(FILE_CONCURRENCY, |source| store(s3, bucket, source, progress)).await
}

async fn store(s3: &S3, bucket: &str, source: &Source, progress: &Progress) -> Result<()> {
    let Source { path, key, bytes } = source;
    let at = ObjectRef::new(bucket, key);
    let headers = content_type::headers(key);
    let result = match *bytes {
        Some(bytes) if bytes <= PART_BYTES => {
            upload_single(s3, at, &headers, &PartSource::File { path, range: 0..bytes }, progress).await
        }
        Some(bytes) => {
            let pieces = ranges(bytes, part_bytes(bytes)).map(|range| Ok(PartSource::File { path, range }));
            upload_multipart(s3, at, headers, stream::iter(pieces), progress).await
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
    result.with_context(|| format!("{} was not stored as {bucket}/{key}", path.display()))
}

/// Uploads a stream until EOF. Each part is buffered in memory until it is stored, because the input cannot
/// be reread.
async fn store_pipe(
    s3: &S3,
    at: ObjectRef<'_>,
    headers: &HeaderMap,
    mut file: File,
    progress: &Progress,
) -> Result<(), S3Error> {
    let first = read_up_to(&mut file, PART_BYTES).await.map_err(S3Error::Unread)?;
    if (first.len() as u64) < PART_BYTES {
        return upload_single(s3, at, headers, &PartSource::Buffered(first), progress).await;
    }
    let rest = stream::try_unfold((file, 1), next_part);
    let pieces = stream::iter([Ok(PartSource::Buffered(first))]).chain(rest);
    upload_multipart(s3, at, headers.clone(), pieces, progress).await
}

/// Reads the next part. The unfold state is the file and the number of parts read so far.
async fn next_part(
    (mut file, part_count): (File, u64),
) -> io::Result<Option<(PartSource<'static>, (File, u64))>> {
    let data = read_up_to(&mut file, PART_BYTES * (1 + part_count / PARTS_PER_SIZE_STEP)).await?;
    Ok(Some(data)
        .filter(|data| !data.is_empty())
        .map(|data| (PartSource::Buffered(data), (file, part_count + 1))))
}

/// Reads `bytes` bytes, or fewer at EOF.
async fn read_up_to(file: &mut File, bytes: u64) -> io::Result<Bytes> {
    let mut data = Vec::new();
    file.take(bytes).read_to_end(&mut data).await?;
    Ok(data.into())
}
