//! Waits for streaming disk transfers and shows their progress.

use std::{fs::File, os::unix::fs::FileExt as _};

use anyhow::{Context as _, Result, bail};
use plasmavmc_proto::v1::TransferUpdate;
use tonic::{Response, Status, Streaming};

use super::errors::TRANSLATION;
use crate::{reporter::Reporter, storage::Progress};

/// Waits for a transfer to finish and returns the ID of its result. Writes received data to `file`, if given.
pub async fn wait(
    response: Result<Response<Streaming<TransferUpdate>>, Status>,
    file: Option<&File>,
    error_context: String,
    reporter: &Reporter,
) -> Result<String> {
    let mut updates = TRANSLATION.check_response(response, || error_context.clone())?;
    let progress = Progress::new(Some(0));
    let mut length = 0;
    let receive = async {
        while let Some(update) = updates.message().await.map_err(|status| TRANSLATION.explain(status))? {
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
    let result = match reporter {
        Reporter::Terminal => progress.display_during(receive).await,
        Reporter::Stream(_) => reporter.with_progress(receive, || progress.status_line()).await,
    };
    result.context(error_context)
}
