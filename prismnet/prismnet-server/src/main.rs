//! The `prismnet` binary; see [`prismnet_server`].

use std::process::ExitCode;

/// Serves the many small allocations of each change; see also flaredb-server's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    photon_runtime::record_commit!();
    prismnet_server::main()
}
