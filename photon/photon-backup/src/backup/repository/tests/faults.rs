//! Faults of the target, injected into one repository at a time. Locks are exempt.

use std::collections::{BTreeMap, VecDeque};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::backup::repository::{Repository, files::Files};

static FAULTS: Mutex<BTreeMap<String, Fault>> = Mutex::new(BTreeMap::new());

pub(super) enum Fault {
    /// No change after this number takes effect, as after a kill or on a full disk.
    StopAfter(usize),
    /// The outcomes of the next reads of the paths with this prefix.
    Reads(String, VecDeque<Read>),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Read {
    Correct,
    Failed,
    /// Inverts the byte at this offset.
    Garbled(usize),
}

pub(super) async fn with<T>(repository: &Repository, fault: Fault, work: impl Future<Output = T>) -> T {
    FAULTS.lock().insert(repository.files.to_string(), fault);
    let result = work.await;
    FAULTS.lock().remove(&repository.files.to_string());
    result
}

pub(in crate::backup::repository) fn before_change(files: &Files) -> Result<()> {
    if let Some(Fault::StopAfter(remaining)) = FAULTS.lock().get_mut(&files.to_string()) {
        *remaining = remaining.checked_sub(1).context("injected stop")?;
    }
    Ok(())
}

pub(in crate::backup::repository) fn after_read(
    files: &Files,
    path: &str,
    result: Result<Option<Bytes>>,
) -> Result<Option<Bytes>> {
    let outcome = match FAULTS.lock().get_mut(&files.to_string()) {
        Some(Fault::Reads(prefix, outcomes)) if path.starts_with(prefix.as_str()) => outcomes.pop_front(),
        _ => None,
    };
    match outcome.unwrap_or(Read::Correct) {
        Read::Correct => result,
        Read::Failed => bail!("injected read error"),
        Read::Garbled(offset) => {
            let mut data = result?.context("no file to garble")?.to_vec();
            data[offset] ^= 0xff;
            Ok(Some(data.into()))
        }
    }
}
