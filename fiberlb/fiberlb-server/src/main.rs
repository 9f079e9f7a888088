//! The `fiberlb` binary; see [`fiberlb_server`].

use std::process::ExitCode;

/// mimalloc handles the many small allocations of each request. See also the allocator in flaredb-server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    photon_runtime::record_commit!();
    fiberlb_server::main()
}
