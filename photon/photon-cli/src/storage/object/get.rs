//! `photon storage object get`: objects become files.

use std::{
    io,
    os::fd::AsFd as _,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::HumanBytes;
use lightningstor_client::{At, Listed, Pages, S3};
use photon_runtime::operator::Misuse;
use tokio::fs::File;

use super::{
    fetch::{into_file, into_open},
    names,
};
use crate::{
    connect::LightningStor,
    outcome::report,
    storage::{failed, local_cloud::Cloud, progress::Progress},
};

const OBJECTS_AT_ONCE: usize = 8;
/// Stdout, as a file's name.
const STDOUT: &str = "-";

/// An object, and where it goes.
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

/// Fetches objects.
///
/// # Errors
/// When a file cannot be written or called so, and what S3 says.
pub(super) async fn run(get: Get, client: &LightningStor, context: Option<&str>) -> Result<()> {
    let Get { from, to, recursive } = &get;
    let (bucket, key) = names::parse(from)?;
    if !recursive && names::is_folder(key) {
        return Err(Misuse(format!(
            "{from} is not an object; to download everything under it, add --recursive"
        ))
        .into());
    }
    let is_stdout = to.as_os_str() == STDOUT;
    if is_stdout && *recursive {
        return Err(Misuse("cannot write multiple objects to stdout; specify a directory".to_owned()).into());
    }
    // As `cp` has it: into a folder that is there, or else under this name.
    let is_folder = to.is_dir() || to.as_os_str().as_encoded_bytes().ends_with(b"/");
    let to = if is_folder { names::path_of(names::last(bucket, key), to)? } else { to.clone() };
    let (cloud, progress) = (Cloud::open_to_read(client, context).await?, Progress::new(Some(0)));
    let (s3, at) = (&cloud.s3, At::new(bucket, key));
    if is_stdout {
        return cloud.during(progress.shown(print(s3, at, &progress))).await;
    }
    if *recursive {
        cloud.during(progress.shown(fetch_all(s3, at, &to, &progress))).await?;
    } else {
        cloud.during(progress.shown(fetch(s3, at, &to, &progress))).await?;
    }
    Ok(report(&format!("fetched {}, {}", to.display(), HumanBytes(progress.bytes())))?)
}

async fn fetch(s3: &S3, at: At<'_>, to: &Path, progress: &Progress) -> Result<()> {
    into_file(s3, at, to, progress).await.map_err(|error| unfetched(error, at))
}

fn unfetched(error: anyhow::Error, at: At<'_>) -> anyhow::Error {
    failed(error, at.bucket, &format!("{}/{} was not fetched", at.bucket, at.key))
}

async fn fetch_all(s3: &S3, at: At<'_>, to: &Path, progress: &Progress) -> Result<()> {
    let (bucket, folder) = (at.bucket, names::folder(at.key));
    let (mut pages, mut count) = (Pages::new(s3, bucket, &folder, false), 0);
    while let Some(page) = pages.next().await.map_err(|error| unfetched(error.into(), at))? {
        // Some tools make a folder by an object that is nothing but its name.
        let objects = page.into_iter().filter(|listed| !(listed.bytes == 0 && listed.key.ends_with('/')));
        let objects: Vec<_> = objects.map(|listed| placed(listed, &folder, to)).collect::<Result<_, _>>()?;
        count += objects.len();
        let fetches = objects.iter().map(|(key, path)| fetch(s3, At::new(bucket, key), path, progress));
        stream::iter(fetches).buffer_unordered(OBJECTS_AT_ONCE).try_collect::<()>().await?;
    }
    ensure!(count > 0, "there is nothing below {bucket}/{folder}; see photon storage object list {bucket}");
    Ok(())
}

/// The key of an object, and where it goes.
fn placed(listed: Listed, folder: &str, to: &Path) -> Result<(String, PathBuf), Misuse> {
    let path = names::path_of(listed.key.strip_prefix(folder).unwrap_or(&listed.key), to)?;
    Ok((listed.key, path))
}

async fn print(s3: &S3, at: At<'_>, progress: &Progress) -> Result<()> {
    let stdout = File::from_std(io::stdout().as_fd().try_clone_to_owned()?.into());
    match into_open(s3, at, stdout, progress).await {
        // A reader that has seen enough is no failure.
        Err(error) if is_enough(&error) => Ok(()),
        printed => printed.map_err(|error| unfetched(error, at)),
    }
}

fn is_enough(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
}
