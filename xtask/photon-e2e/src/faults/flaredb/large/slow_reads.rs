//! Delays the disk reads of processes, whether or not the kernel has the data in its cache.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::Path,
    time::Duration,
};

use anyhow::Result;

use crate::faults::network::output;

pub(super) struct SlowReads {
    /// Shared with `slow_reads.c`.
    file: File,
    /// The command prefix that preloads the library.
    pub(super) wrapper: Vec<String>,
}

impl SlowReads {
    /// Compiles the library next to `path`. Reads are not delayed yet.
    pub(super) fn create(path: &Path) -> Result<Self> {
        let source = path.with_extension("c").display().to_string();
        let library = path.with_extension("so").display().to_string();
        fs::write(&source, include_str!("slow_reads.c"))?;
        output("cc", &["-O1", "-fPIC", "-shared", "-o", &library, &source])?;
        let file = File::create_new(path)?;
        file.set_len(16)?;
        let setting = format!("PHOTON_SLOW_READS={}", path.display());
        Ok(Self { file, wrapper: vec!["env".to_owned(), format!("LD_PRELOAD={library}"), setting] })
    }

    pub(super) fn set_delay(&self, delay: Duration) -> Result<()> {
        Ok(self.file.write_all_at(&u64::try_from(delay.as_micros())?.to_ne_bytes(), 0)?)
    }

    /// The number of reads that were delayed.
    pub(super) fn count(&self) -> Result<u64> {
        let mut bytes = [0; 8];
        self.file.read_exact_at(&mut bytes, 8)?;
        Ok(u64::from_ne_bytes(bytes))
    }
}
