//! Follows the long calls that read disks, and shows their progress.

use std::{fs::File, os::unix::fs::FileExt as _, path::Path};

use anyhow::{Context as _, Result, bail, ensure};
use photon_runtime::WholeFile;
use plasmavmc_proto::v1::{ExportVolumeRequest, MoveVolumeRequest, TransferUpdate};
use tonic::{Response, Status, Streaming};

use super::{Session, answer, convert};
use crate::{failure::Misuse, outcome::report, storage::Progress};

/// Waits for the end of a transfer, and returns the id of its result. Data goes to `file`.
pub(crate) async fn follow(
    begun: Result<Response<Streaming<TransferUpdate>>, Status>,
    file: Option<&File>,
    failed: String,
) -> Result<String> {
    let (mut updates, progress, mut length) = (answer(begun, || failed.clone())?, Progress::new(Some(0)), 0);
    let listen = async {
        while let Some(update) = updates.message().await.map_err(|status| convert::WORDS.explain(status))? {
            if !update.result_id.is_empty() {
                file.map_or(Ok(()), |file| file.set_len(length))?;
                return Ok(update.result_id);
            }
            file.map_or(Ok(()), |file| file.write_all_at(&update.data, update.done_bytes))?;
            length = update.total_bytes;
            progress.set(update.done_bytes, length);
        }
        bail!("the server has ended the transfer early")
    };
    progress.shown(listen).await.context(failed)
}

/// Writes a volume to a sparse file, which appears when it is whole.
pub(super) async fn export(volume: String, path: &Path, session: &Session) -> Result<()> {
    let shown = path.display();
    ensure!(!path.try_exists()?, Misuse(format!("{shown} exists already")));
    let is_raw = path.extension().is_none_or(|found| {
        !["qcow2", "vmdk", "vhd", "vhdx", "vdi"].iter().any(|other| found.eq_ignore_ascii_case(other))
    });
    ensure!(
        is_raw,
        Misuse("disks are exported raw; name the file so, and convert it with `qemu-img convert`".to_owned())
    );
    let whole = WholeFile::create(path).with_context(|| format!("{shown} cannot be written"))?;
    let begun = session
        .client
        .transfers()
        .export_volume(ExportVolumeRequest { project: session.project(), volume })
        .await;
    follow(begun, Some(&whole.file()?), format!("{shown} was not written")).await?;
    whole.finish()?;
    Ok(report(&format!("wrote {shown}"))?)
}

pub(super) async fn move_volume(volume: &str, machine: String, session: &Session) -> Result<()> {
    let request = MoveVolumeRequest { project: session.project(), volume: volume.to_owned(), machine };
    follow(
        session.client.transfers().move_volume(request).await,
        None,
        format!("volume {volume} was not moved"),
    )
    .await
    .map(drop)
}
