//! The servers built into the multi-call binary, by name.

use std::{env, path::Path, process::ExitCode};

/// Also handles RocksDB's allocations; see the allocator in `flaredb-server`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A server's entry point.
type Main = fn() -> ExitCode;

const SERVERS: [(&str, Main); 9] = [
    ("chainfire", chainfire_server::cli::main),
    ("fiberlb", fiberlb_server::main),
    ("flaredb", flaredb_server::cli::main),
    ("flashdns", flashdns_server::main),
    ("lightningstor", lightningstor_server::main),
    ("photon-join", photon_join::main),
    ("plasmavmc", plasmavmc_server::main),
    ("plasmavmc-guard", plasmavmc_server::guard),
    ("prismnet", prismnet_server::main),
];

/// Returns the entry point of the server named by `argv[0]`, if any.
pub(crate) fn from_argv0() -> Option<Main> {
    let program = env::args_os().next()?;
    let name = Path::new(&program).file_name()?;
    SERVERS.iter().find(|(server, _)| name == *server).map(|(_, main)| *main)
}
