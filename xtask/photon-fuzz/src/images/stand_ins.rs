//! Stand-ins for the modules that PlasmaVMC's image parsers import. They never wait, and start no program.

use std::io;

use super::InvalidImage;

#[derive(Debug, thiserror::Error)]
pub(super) enum ImageError {
    #[error(transparent)]
    Invalid(#[from] InvalidImage),
    #[error("over quota")]
    OverQuota,
    #[error(transparent)]
    Disk(#[from] io::Error),
    #[error(transparent)]
    Tool(#[from] tools::ToolError),
}

pub(super) mod conversion {
    pub(in crate::images) fn tool_timeout(_bytes: u64) -> std::time::Duration {
        std::time::Duration::ZERO
    }
}

pub(super) mod files {
    use std::{fs::File, io, os::unix::fs::FileExt as _};

    pub(in crate::images) async fn run_blocking<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        work()
    }

    pub(in crate::images) fn available_bytes(_file: &File) -> io::Result<u64> {
        Ok(u64::MAX)
    }

    pub(in crate::images) fn read_range(file: &File, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
        let rest = file.metadata()?.len().saturating_sub(offset);
        let mut data = vec![0; usize::try_from(rest).map_or(bytes_max, |rest| rest.min(bytes_max))];
        file.read_exact_at(&mut data, offset)?;
        Ok(data)
    }
}

pub(super) mod tools {
    use std::{fs::File, time::Duration};

    pub(in crate::images) const QEMU_IMG: &str = "qemu-img";

    pub(in crate::images) struct Tool<'a> {
        pub(in crate::images) program: &'a str,
        pub(in crate::images) arguments: &'a [&'a str],
        pub(in crate::images) input: Option<&'a File>,
        pub(in crate::images) output: Option<&'a File>,
        pub(in crate::images) output_bytes_max: u64,
        pub(in crate::images) time_limit: Duration,
    }

    #[derive(Debug, thiserror::Error)]
    pub(in crate::images) enum ToolError {
        #[error("{message}")]
        Failed { message: String },
    }

    impl Tool<'_> {
        /// Succeeds without output.
        pub(in crate::images) async fn run(self) -> Result<(), ToolError> {
            Ok(())
        }
    }

    pub(in crate::images) fn stdin_as(driver: &str) -> String {
        driver.to_owned()
    }
}

pub(super) mod writer {
    use std::{fs::File, io};

    pub(in crate::images) struct WrittenFile {
        pub(in crate::images) file: File,
        pub(in crate::images) bytes: u64,
    }

    impl WrittenFile {
        pub(in crate::images) async fn from_file(file: File) -> io::Result<Self> {
            Ok(Self { bytes: file.metadata()?.len(), file })
        }
    }
}
