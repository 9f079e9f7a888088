//! The command line alone, without the servers, for its own tests. People get it as `photon` from the package of that name.

use std::process::ExitCode;

use photon_cli::Servers;

fn main() -> ExitCode {
    photon_runtime::record_commit!();
    photon_cli::main(Servers::Beside)
}
