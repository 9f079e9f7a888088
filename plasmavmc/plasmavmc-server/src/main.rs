//! The `plasmavmc` binary; see [`plasmavmc_server`].

use std::process::ExitCode;

/// Serves the many small allocations of each change; see also flaredb-server's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    photon_runtime::record_commit!();
    plasmavmc_server::main()
}
