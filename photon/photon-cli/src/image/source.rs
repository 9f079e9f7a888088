//! Files on their way into an image, piece by piece.

use std::{
    io,
    os::fd::{AsFd as _, OwnedFd},
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, Result, ensure};
use plasmavmc_proto::v1::import_image_request::Step;
use tokio::{
    fs::File,
    io::AsyncReadExt as _,
    process::{Child, Command},
    sync::mpsc,
};

use crate::storage::Progress;

/// Stdin, as a file's name.
pub(super) const STDIN: &str = "-";
/// Most bytes of a message.
pub(super) const PIECE_BYTES: u64 = 1 << 20;

/// What is read.
pub(super) struct Source {
    path: PathBuf,
    file: File,
    /// `None`: nobody knows before its end.
    pub(super) bytes: Option<u64>,
    /// What writes to `file`, for a URL.
    download: Option<Child>,
}

/// The URL that was given in place of a file, if one was.
pub(super) fn url(path: &Path) -> Option<&str> {
    let (scheme, _) = path.to_str()?.split_once("://")?;
    path.to_str().filter(|_| ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known)))
}

impl Source {
    /// Opens a file, or stdin.
    ///
    /// # Errors
    /// When it cannot be read.
    pub(super) async fn open(path: &Path) -> Result<Self> {
        let mut download = None;
        let opened = if let Some(url) = url(path) {
            // It knows this computer's proxies and CAs.
            let mut curl = Command::new("curl");
            curl.args(["--fail", "--location", "--silent", "--show-error", "--globoff", "--url", url]);
            let (reader, writer) = io::pipe()?;
            download = Some(
                curl.stdout(writer)
                    .stderr(Stdio::piped())
                    .kill_on_drop(true)
                    .spawn()
                    .context("URLs are fetched by curl; install it")?,
            );
            Ok(File::from_std(OwnedFd::from(reader).into()))
        } else if path.as_os_str() == STDIN {
            io::stdin().as_fd().try_clone_to_owned().map(|stdin| File::from_std(stdin.into()))
        } else {
            File::open(path).await
        };
        let file = opened.with_context(|| format!("{} cannot be read", path.display()))?;
        let about = file.metadata().await.ok().filter(|about| about.is_file());
        Ok(Self { path: path.to_owned(), file, download, bytes: about.map(|about| about.len()) })
    }

    /// Sends all that is in it. It ends early if nobody wants more, who says then why.
    ///
    /// # Errors
    /// When it cannot be read to its end.
    pub(super) async fn send(&mut self, to: &mpsc::Sender<Step>, progress: &Progress) -> Result<()> {
        loop {
            let mut data = Vec::new();
            let read = (&mut self.file).take(PIECE_BYTES).read_to_end(&mut data).await;
            let read = read.with_context(|| format!("{} cannot be read to its end", self.path.display()))?;
            if let Some(download) = self.download.take_if(|_| read == 0) {
                let ended = download.wait_with_output().await?;
                ensure!(
                    ended.status.success(),
                    "the download has failed: {}",
                    String::from_utf8_lossy(&ended.stderr).trim()
                );
            }
            if read == 0 || to.send(Step::Data(data)).await.is_err() {
                return Ok(());
            }
            progress.add(read as u64);
        }
    }
}
