//! The CLI without the servers, for this crate's tests. The released `photon` binary is built by the `photon`
//! package.

use std::process::ExitCode;

use photon_cli::Servers;

fn main() -> ExitCode {
    photon_runtime::record_commit!();
    photon_cli::main(Servers::Beside)
}
