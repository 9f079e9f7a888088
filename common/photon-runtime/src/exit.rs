//! Exits a process whose threads may still be running.

use std::io::{self, Write as _};

/// Ends the process at once, with this exit code.
///
/// A process that ends in order runs the destructors of its C++ libraries while other threads go on. A database that is
/// being written or closed then finds its locks gone, and aborts the process. Nothing here needs those destructors.
pub fn end_process(code: u8) -> ! {
    // A closed stdout leaves nobody to tell.
    drop(io::stdout().flush());
    // SAFETY: it takes any number, and does not return.
    unsafe { nix::libc::_exit(code.into()) }
}
