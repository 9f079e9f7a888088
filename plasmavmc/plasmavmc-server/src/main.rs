//! The `plasmavmc` binary; see [`plasmavmc_server`].

use std::process::ExitCode;

/// mimalloc handles the many small allocations of each change. See also flaredb-server's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    photon_runtime::record_commit!();
    plasmavmc_server::main()
}
