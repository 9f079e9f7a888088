//! Reads image data in chunks from a file, a URL or stdin.

use std::{
    io,
    os::fd::{AsFd as _, OwnedFd},
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, Result, ensure};
pub(super) use photon_client::syntax::names::url;
use tokio::{
    fs::File,
    io::AsyncReadExt as _,
    process::{Child, Command},
    sync::mpsc,
};

use crate::storage::Progress;

/// The path that stands for stdin.
pub(super) const STDIN: &str = "-";
/// The maximum payload of one gRPC message.
pub(super) const CHUNK_BYTES: u64 = 1 << 20;

/// An open source of image data.
pub(crate) struct Source {
    path: PathBuf,
    file: File,
    /// The size, or `None` for a stream of unknown length.
    pub(crate) bytes: Option<u64>,
    /// For a URL, the `curl` process that writes to `file`.
    download: Option<Child>,
}

impl Source {
    /// Opens a file, a URL or stdin.
    pub(crate) async fn open(path: &Path) -> Result<Self> {
        let mut download = None;
        let result = if let Some(url) = url(path) {
            // `curl` honours this host's proxy settings and trust store.
            let mut curl = Command::new("curl");
            curl.args(["--fail", "--location", "--silent", "--show-error", "--globoff", "--url", url]);
            let (reader, writer) = io::pipe()?;
            curl.stdout(writer).stderr(Stdio::piped()).kill_on_drop(true);
            download = Some(curl.spawn().context("URLs are fetched by curl; install it")?);
            Ok(File::from_std(OwnedFd::from(reader).into()))
        } else if path.as_os_str() == STDIN {
            io::stdin().as_fd().try_clone_to_owned().map(|stdin| File::from_std(stdin.into()))
        } else {
            File::open(path).await
        };
        let file = result.with_context(|| format!("{} cannot be read", path.display()))?;
        let metadata = file.metadata().await.ok().filter(|metadata| metadata.is_file());
        Ok(Self { path: path.to_owned(), file, download, bytes: metadata.map(|metadata| metadata.len()) })
    }

    /// Sends all data. Returns `Ok` early if the receiver is dropped, in which case the RPC reports the
    /// error.
    pub(crate) async fn send<T>(
        &mut self,
        sender: &mpsc::Sender<T>,
        mut to_message: impl FnMut(Vec<u8>) -> T,
        progress: &Progress,
    ) -> Result<()> {
        loop {
            let mut data = Vec::new();
            let bytes_read = (&mut self.file).take(CHUNK_BYTES).read_to_end(&mut data).await;
            let bytes_read =
                bytes_read.with_context(|| format!("{} cannot be read to its end", self.path.display()))?;
            if let Some(download) = self.download.take_if(|_| bytes_read == 0) {
                let output = download.wait_with_output().await?;
                ensure!(
                    output.status.success(),
                    "the download failed: {}",
                    String::from_utf8_lossy(&output.stderr).trim()
                );
            }
            if bytes_read == 0 || sender.send(to_message(data)).await.is_err() {
                return Ok(());
            }
            progress.add(bytes_read as u64);
        }
    }
}
