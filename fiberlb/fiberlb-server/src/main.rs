//! The `fiberlb` binary; see [`fiberlb_server`].

use std::process::ExitCode;

/// Serves the many small allocations of each request; see also flaredb-server's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    photon_runtime::record_commit!();
    fiberlb_server::main()
}
