//! Puts right what somebody else has changed in the program's tables.
//!
//! To find that takes as long as there are rows, so another thread looks for it, and no port waits. Only if it has found something, all else waits until
//! that is right again.

use std::{
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use photon_runtime::errors::chain;
use prismnet_ebpf::{Error, Inspector, Kernel};

/// Between two looks.
const EVERY: Duration = Duration::from_secs(5);

/// Whether the tables were right, or why nobody knows.
type Found = Result<bool, String>;

#[derive(Debug)]
pub(super) struct Guard {
    /// When the last look began.
    began: Instant,
    look: Option<JoinHandle<(Inspector, Found)>>,
}

impl Guard {
    pub(super) fn new() -> Self {
        Self { began: Instant::now(), look: None }
    }

    /// Acts on what was found, and has somebody look again when it is time.
    pub(super) fn tend(&mut self, kernel: &mut Kernel) {
        let ended = self.look.take_if(|look| look.is_finished());
        let tended = match ended.map(JoinHandle::join) {
            // What was applied meanwhile may be all that it has found. The next look knows.
            Some(Ok((look, Ok(false)))) if kernel.is_as_in(&look) => repair(kernel),
            Some(Ok((_, Err(why)))) => return untold(&why),
            _ => self.begin(kernel),
        };
        if let Err(error) = tended {
            untold(&chain(&error).to_string());
        }
    }

    fn begin(&mut self, kernel: &mut Kernel) -> Result<(), Error> {
        if self.look.is_some() || self.began.elapsed() < EVERY {
            return Ok(());
        }
        self.began = Instant::now();
        if let Some(look) = kernel.look()? {
            let work = move || {
                let found = look.is_right().map_err(|error| chain(&error).to_string());
                (look, found)
            };
            self.look = Some(thread::Builder::new().name("look".to_owned()).spawn(work)?);
        }
        Ok(())
    }
}

fn repair(kernel: &mut Kernel) -> Result<(), Error> {
    let rows = kernel.repair()?;
    if rows > 0 {
        tracing::warn!(rows, "the eBPF maps were modified externally, and have been repaired");
    }
    Ok(())
}

fn untold(why: &str) {
    tracing::warn!(error = why, "cannot inspect the eBPF maps");
}
