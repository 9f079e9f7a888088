//! Downloads catalog entries with `curl`, which follows redirects and honours the node's proxy settings and trust
//! store.
//!
//! A partial file is named after its expected checksum, so a download never resumes into another version.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    pin::pin,
    process::{Output, Stdio},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::AsyncReadExt as _,
    process::Command,
    sync::{self, OwnedMutexGuard},
    time::timeout,
};
use tonic::Status;

use super::{CatalogEntry, checksums::Checksum};
use crate::{
    images::{
        files::{available_bytes, create_private_dir, run_blocking},
        tools::grant_tool_access,
    },
    progress::Progress,
};

const CHECKSUMS_BYTES_MAX: u64 = 4 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// A transfer fails if it cannot connect for 20 seconds, or stalls for 60.
const CURL_OPTIONS: &str = "--disable --fail --location --silent --show-error --globoff --proto =http,https \
    --connect-timeout 20 --speed-limit 100 --speed-time 60";
/// The exit code of `curl` if a server does not send ranges.
const CANNOT_RESUME: i32 = 33;

/// The downloads of this process. Clones share the locks.
#[derive(Debug, Clone)]
pub(crate) struct Downloads {
    dir: PathBuf,
    locks: Arc<Mutex<BTreeMap<String, Arc<sync::Mutex<()>>>>>,
}

impl Downloads {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self { dir: data_dir.join("downloads"), locks: Arc::default() }
    }

    /// Waits until no other call works on the entry.
    pub(crate) async fn lock(&self, entry: &CatalogEntry) -> OwnedMutexGuard<()> {
        let lock = Arc::clone(self.locks.lock().entry(entry.name.clone()).or_default());
        lock.lock_owned().await
    }

    /// Returns the entry's verified file. It stays on disk until [`Self::discard`].
    pub(crate) async fn fetch(&self, entry: &CatalogEntry, progress: Progress<'_>) -> Result<File, Status> {
        let checksum = fetch_checksum(entry).await?;
        let path = self.dir.join(&entry.name).join(&checksum.hex);
        if !path.try_exists()? {
            self.discard(entry)?;
            create_private_dir(&self.dir.join(&entry.name))?;
        }
        let file = File::options().read(true).write(true).create(true).truncate(false).open(&path)?;
        let mut is_valid = file.metadata()?.len() > 0 && verify(&checksum, &file).await?;
        if !is_valid {
            download(&entry.url, &path, &file, progress).await?;
            is_valid = verify(&checksum, &file).await?;
        }
        if !is_valid {
            self.discard(entry)?;
            let name = &entry.name;
            return Err(Status::data_loss(format!(
                "the download of {name} does not match its published checksum, and was discarded; try again later"
            )));
        }
        grant_tool_access(&file)?;
        Ok(file)
    }

    /// Deletes the entry's files.
    pub(crate) fn discard(&self, entry: &CatalogEntry) -> io::Result<()> {
        match fs::remove_dir_all(self.dir.join(&entry.name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

async fn verify(checksum: &Checksum, file: &File) -> io::Result<bool> {
    let checksum = checksum.clone();
    let file = file.try_clone()?;
    run_blocking(move || checksum.matches(&file)).await
}

fn curl(url: &str) -> Command {
    let mut command = Command::new("curl");
    command.args(CURL_OPTIONS.split_whitespace());
    if url.starts_with("https://") {
        command.args(["--proto-redir", "=https"]);
    }
    command.args(["--url", url]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

fn spawn_error(error: &io::Error) -> Status {
    Status::failed_precondition(format!(
        "images are downloaded by curl, which cannot be run on the node: {error}"
    ))
}

fn transfer_error(what: &str, output: &Output) -> Status {
    let reason = String::from_utf8_lossy(&output.stderr);
    Status::failed_precondition(format!(
        "{what} cannot be downloaded: {}; try again, or have an operator name a mirror",
        reason.trim()
    ))
}

async fn fetch_checksum(entry: &CatalogEntry) -> Result<Checksum, Status> {
    let mut child = curl(&entry.checksums_url).spawn().map_err(|error| spawn_error(&error))?;
    let mut list = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(CHECKSUMS_BYTES_MAX).read_to_end(&mut list).await?;
    }
    let output = child.wait_with_output().await?;
    if !output.status.success() {
        return Err(transfer_error(&format!("the checksum of {}", entry.name), &output));
    }
    let path = entry.url.split(['?', '#']).next().unwrap_or_default();
    let file_name = path.rsplit('/').next().unwrap_or_default();
    Checksum::find(&String::from_utf8_lossy(&list), file_name).ok_or_else(|| {
        Status::failed_precondition(format!(
            "the published list has no SHA-256 or SHA-512 checksum of {file_name}"
        ))
    })
}

/// Returns the file's size, if the server tells.
async fn content_length(url: &str) -> Option<u64> {
    let output = curl(url).args(["--head", "--max-time", "20"]).output().await.ok()?;
    let headers = String::from_utf8_lossy(&output.stdout).to_ascii_lowercase();
    let last_response = headers.trim_end().rsplit("\r\n\r\n").next().filter(|_| output.status.success())?;
    last_response.lines().find_map(|line| line.strip_prefix("content-length:")?.trim().parse().ok())
}

/// Completes the file. An interrupted transfer is resumed for as long as each attempt adds data.
async fn download(url: &str, path: &Path, file: &File, progress: Progress<'_>) -> Result<(), Status> {
    let total_bytes = content_length(url).await;
    if let Some(total_bytes) = total_bytes {
        // A complete file with the wrong checksum cannot be continued.
        if file.metadata()?.len() >= total_bytes {
            file.set_len(0)?;
        }
        if total_bytes - file.metadata()?.len() > available_bytes(file)? {
            return Err(Status::resource_exhausted(format!("the node has no space for {total_bytes} bytes")));
        }
    }
    let mut has_restarted = false;
    loop {
        let bytes_before = file.metadata()?.len();
        let mut command = curl(url);
        let mut transfer = pin!(command.args(["--continue-at", "-", "--output"]).arg(path).output());
        let output = loop {
            if let Ok(result) = timeout(PROGRESS_INTERVAL, &mut transfer).await {
                break result.map_err(|error| spawn_error(&error))?;
            }
            available_bytes(file)?;
            let done_bytes = file.metadata()?.len();
            progress(done_bytes, total_bytes.unwrap_or(done_bytes));
        };
        match output.status.code() {
            Some(0) => return Ok(()),
            Some(CANNOT_RESUME) if !has_restarted => {
                has_restarted = true;
                file.set_len(0)?;
            }
            _ if file.metadata()?.len() > bytes_before => {}
            _ => return Err(transfer_error("the image", &output)),
        }
    }
}

#[cfg(test)]
mod tests;
