//! The `chainfire` binary; see [`chainfire_server::cli`].

use std::process::ExitCode;

/// Also serves RocksDB's allocations. See the allocator in flaredb-server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    photon_runtime::record_commit!();
    chainfire_server::cli::main()
}
