//! The servers that are in this file, by their names.

use std::{env, path::Path, process::ExitCode};

/// Serves RocksDB's allocations too; see flaredb-server's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The whole `main` of a server.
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

/// The server by whose name this file was called, if it was.
pub(crate) fn called() -> Option<Main> {
    let program = env::args_os().next()?;
    let name = Path::new(&program).file_name()?;
    SERVERS.iter().find(|(server, _)| name == *server).map(|(_, main)| *main)
}
