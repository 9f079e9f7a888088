//! Waits for streaming disk transfers and shows their progress.

use std::{fs::File, os::unix::fs::FileExt as _, path::Path};

use anyhow::{Context as _, Result, bail, ensure};
use photon_runtime::WholeFile;
use plasmavmc_proto::v1::{ExportVolumeRequest, MoveVolumeRequest, TransferUpdate};
use tonic::{Response, Status, Streaming};

use super::{Session, check_response, errors};
use crate::{failure::Misuse, outcome::report, storage::Progress};

/// Waits for a transfer to finish and returns the ID of its result. Writes received data to `file`, if given.
pub(crate) async fn wait_for_transfer(
    response: Result<Response<Streaming<TransferUpdate>>, Status>,
    file: Option<&File>,
    error_context: String,
) -> Result<String> {
    let mut updates = check_response(response, || error_context.clone())?;
    let progress = Progress::new(Some(0));
    let mut length = 0;
    let receive = async {
        while let Some(update) =
            updates.message().await.map_err(|status| errors::TRANSLATION.explain(status))?
        {
            if !update.result_id.is_empty() {
                file.map_or(Ok(()), |file| file.set_len(length))?;
                return Ok(update.result_id);
            }
            file.map_or(Ok(()), |file| file.write_all_at(&update.data, update.done_bytes))?;
            length = update.total_bytes;
            progress.set(update.done_bytes, length);
        }
        bail!("the server closed the stream before the transfer finished")
    };
    progress.display_during(receive).await.context(error_context)
}

/// Exports a volume to a sparse file, which appears at `path` only once it is complete.
pub(super) async fn export(volume: String, path: &Path, session: &Session) -> Result<()> {
    let display_path = path.display();
    ensure!(!path.try_exists()?, Misuse(format!("{display_path} exists already")));
    let is_raw = path.extension().is_none_or(|extension| {
        !["qcow2", "vmdk", "vhd", "vhdx", "vdi"].iter().any(|format| extension.eq_ignore_ascii_case(format))
    });
    ensure!(
        is_raw,
        Misuse(
            "disks are exported in raw format; use a .raw file name and convert it with `qemu-img convert`"
                .to_owned()
        )
    );
    let output = WholeFile::create(path).with_context(|| format!("{display_path} cannot be written"))?;
    let response = session
        .client
        .transfers()
        .export_volume(ExportVolumeRequest { project: session.project(), volume })
        .await;
    wait_for_transfer(response, Some(&output.file()?), format!("{display_path} was not written")).await?;
    output.finish()?;
    Ok(report(&format!("wrote {display_path}"))?)
}

pub(super) async fn move_volume(volume: &str, node: String, session: &Session) -> Result<()> {
    let request = MoveVolumeRequest { project: session.project(), volume: volume.to_owned(), machine: node };
    let response = session.client.transfers().move_volume(request).await;
    wait_for_transfer(response, None, format!("volume {volume} was not moved")).await.map(drop)
}
