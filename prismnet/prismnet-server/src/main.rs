//! The `prismnet` binary; see [`prismnet_server`].

use std::process::ExitCode;

/// Every change causes many small allocations. See also the allocator in flaredb-server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    photon_runtime::record_commit!();
    prismnet_server::main()
}
