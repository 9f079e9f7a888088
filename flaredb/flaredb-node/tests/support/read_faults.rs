//! Makes a server's reads fail or hang, without changing a file. The tests of both database servers include this
//! file.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use tokio::process::Command;

pub(crate) const EIO: i32 = 5;
/// `EUCLEAN`, `EBADMSG` and `ESTALE`.
pub(crate) const FILE_SYSTEM_ERRORS: [i32; 3] = [117, 74, 116];
/// `ENOMEM`, `EMFILE`, `ENFILE`, `EACCES` and `EPERM`.
pub(crate) const RESOURCE_ERRORS: [i32; 5] = [12, 24, 23, 13, 1];

/// The text of an error number.
pub(crate) fn error_text(number: i32) -> String {
    io::Error::from_raw_os_error(number).to_string().split(" (").next().unwrap().to_owned()
}

/// Compiles the library that injects the faults.
pub(crate) async fn compile(library: &Path) {
    let mut compiler = Command::new("cc");
    compiler.args([
        "-shared",
        "-fPIC",
        "-O1",
        "../../flaredb/flaredb-node/tests/support/failed_reads.c",
        "-o",
    ]);
    assert!(compiler.arg(library).status().await.unwrap().success());
}

/// The file that controls the faults of one process. They affect tables and log files whose paths contain a pattern.
pub(crate) struct ReadFault(pub(crate) PathBuf);

impl ReadFault {
    pub(crate) fn preload(&self, library: &Path, command: &mut Command) {
        command.env("LD_PRELOAD", library).env("FAIL_READS", &self.0);
    }

    pub(crate) fn fail(&self, pattern: &str, error_number: i32) {
        // The process must never see the file empty, because an empty pattern matches every path.
        let staged = self.0.with_extension("new");
        fs::write(&staged, format!("{error_number}:{pattern}")).unwrap();
        fs::rename(staged, &self.0).unwrap();
    }

    pub(crate) fn hang(&self, pattern: &str) {
        self.fail(pattern, 0);
    }

    pub(crate) fn end(&self) {
        fs::remove_file(&self.0).unwrap();
    }
}
