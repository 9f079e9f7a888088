//! The `flaredb` binary; see [`flaredb_server::cli`].

use std::process::ExitCode;

/// Also serves RocksDB's allocations. A write needs dozens of small allocations, many of which another thread
/// frees. Huge pages are disabled: zeroing 2 MiB for each buffer of a few hundred KiB costs more than they
/// save.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    photon_runtime::record_commit!();
    flaredb_server::cli::main()
}
