//! Exits a process whose threads may still be running.

use std::io::{self, Write as _};

/// Exits the process immediately with `code`, without running exit handlers.
///
/// A normal exit runs the destructors of C++ libraries while other threads are still running. A database that
/// is being written or closed then uses destroyed locks and aborts the process. Nothing here needs those
/// destructors.
pub fn end_process(code: u8) -> ! {
    // Ignore the error: stdout may be closed.
    drop(io::stdout().flush());
    // SAFETY: `_exit` accepts any exit code and does not return.
    unsafe { nix::libc::_exit(code.into()) }
}
