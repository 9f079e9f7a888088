//! Waits for streaming disk transfers and shows their progress.

use std::{fs::File, path::Path};

use anyhow::{Context as _, Result, ensure};
use photon_client::reporter::Reporter;
use photon_runtime::WholeFile;
use plasmavmc_proto::v1::{ExportVolumeRequest, TransferUpdate};
use tonic::{Response, Status, Streaming};

use super::Session;
use crate::{failure::Misuse, outcome::report};

/// Waits for a transfer to finish and returns the ID of its result. Writes received data to `file`, if given.
pub(crate) async fn wait_for_transfer(
    response: Result<Response<Streaming<TransferUpdate>>, Status>,
    file: Option<&File>,
    error_context: String,
) -> Result<String> {
    photon_client::vm::transfer::wait(response, file, error_context, &Reporter::Terminal).await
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
