//! `photon storage object get`: downloads objects to files.

use std::{
    io::{self, IsTerminal as _},
    os::fd::{AsFd as _, OwnedFd},
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::HumanBytes;
use lightningstor_client::{Listed, ObjectRef, Pages, S3};
use photon_runtime::operator::Misuse;
use tokio::{fs::File, task::spawn_blocking};

use super::{
    fetch::{download_to_open_file, download_to_path},
    names,
};
use crate::{
    connect::LightningStor,
    outcome::report,
    storage::{local_cloud::Cloud, progress::Progress, with_s3_hint},
    terminal::Filter,
};

const OBJECT_CONCURRENCY: usize = 8;
/// The file name that stands for stdout.
const STDOUT: &str = "-";

/// The source and destination of a download.
#[derive(Debug, Args)]
pub(crate) struct Get {
    /// Source object or, with --recursive, folder.
    #[arg(value_name = "BUCKET/KEY")]
    from: String,
    /// Destination file or directory; - writes to stdout.
    #[arg(default_value = ".", value_name = "FILE")]
    to: PathBuf,
    /// Download all objects under the path.
    #[arg(long, short)]
    recursive: bool,
}

/// Downloads an object or, with `--recursive`, all objects under a prefix.
pub(super) async fn run(get: Get, client: &LightningStor, context: Option<&str>) -> Result<()> {
    let Get { from, to, recursive } = &get;
    let (bucket, key) = names::parse(from)?;
    if !recursive && names::is_dir_prefix(key) {
        return Err(Misuse(format!(
            "{from} is not an object; to download everything under it, add --recursive"
        ))
        .into());
    }
    let is_stdout = to.as_os_str() == STDOUT;
    if is_stdout && *recursive {
        return Err(Misuse("cannot write multiple objects to stdout; specify a directory".to_owned()).into());
    }
    // Like `cp`: download into the destination if it is a directory, and otherwise use it as the file name.
    let is_dir = to.is_dir() || to.as_os_str().as_encoded_bytes().ends_with(b"/");
    let to = if is_dir { names::local_path(names::base_name(bucket, key), to)? } else { to.clone() };
    let cloud = Cloud::open_read_only(client, context).await?;
    let progress = Progress::new(Some(0));
    let s3 = &cloud.s3;
    let at = ObjectRef::new(bucket, key);
    if is_stdout {
        return cloud.run_with_cleanup(progress.display_during(print(s3, at, &progress))).await;
    }
    if *recursive {
        cloud.run_with_cleanup(progress.display_during(fetch_all(s3, at, &to, &progress))).await?;
    } else {
        cloud.run_with_cleanup(progress.display_during(fetch(s3, at, &to, &progress))).await?;
    }
    Ok(report(&format!("fetched {}, {}", to.display(), HumanBytes(progress.bytes())))?)
}

async fn fetch(s3: &S3, at: ObjectRef<'_>, to: &Path, progress: &Progress) -> Result<()> {
    download_to_path(s3, at, to, progress).await.map_err(|error| download_error(error, at))
}

fn download_error(error: anyhow::Error, at: ObjectRef<'_>) -> anyhow::Error {
    with_s3_hint(error, at.bucket, &format!("{}/{} was not fetched", at.bucket, at.key))
}

async fn fetch_all(s3: &S3, at: ObjectRef<'_>, to: &Path, progress: &Progress) -> Result<()> {
    let bucket = at.bucket;
    let prefix = names::dir_prefix(at.key);
    let mut pages = Pages::new(s3, bucket, &prefix, false);
    let mut count = 0;
    while let Some(page) = pages.next().await.map_err(|error| download_error(error.into(), at))? {
        // Skip the empty objects that some tools create as directory markers.
        let objects = page.into_iter().filter(|entry| !(entry.bytes == 0 && entry.key.ends_with('/')));
        let objects: Vec<_> =
            objects.map(|entry| key_and_path(entry, &prefix, to)).collect::<Result<_, _>>()?;
        count += objects.len();
        let fetches =
            objects.iter().map(|(key, path)| fetch(s3, ObjectRef::new(bucket, key), path, progress));
        stream::iter(fetches).buffer_unordered(OBJECT_CONCURRENCY).try_collect::<()>().await?;
    }
    ensure!(count > 0, "no objects found under {bucket}/{prefix}; see photon storage object list {bucket}");
    Ok(())
}

/// Returns an object's key and its local destination path.
fn key_and_path(entry: Listed, prefix: &str, to: &Path) -> Result<(String, PathBuf), Misuse> {
    let path = names::local_path(entry.key.strip_prefix(prefix).unwrap_or(&entry.key), to)?;
    Ok((entry.key, path))
}

async fn print(s3: &S3, at: ObjectRef<'_>, progress: &Progress) -> Result<()> {
    if io::stdout().is_terminal() {
        let (mut reader, writer) = io::pipe()?;
        let printer = spawn_blocking(move || io::copy(&mut reader, &mut Filter::for_stdout()));
        let pipe = File::from_std(OwnedFd::from(writer).into());
        let result = download_to_open_file(s3, at, pipe, progress).await;
        printer.await??;
        return result.map_err(|error| download_error(error, at));
    }
    let stdout = File::from_std(io::stdout().as_fd().try_clone_to_owned()?.into());
    match download_to_open_file(s3, at, stdout, progress).await {
        // A reader that closes the pipe early, such as `head`, is not an error.
        Err(error) if is_broken_pipe(&error) => Ok(()),
        result => result.map_err(|error| download_error(error, at)),
    }
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}
