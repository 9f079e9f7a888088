//! PhotonCloud in one file: `photon`, and each server if the file is called by that one's name, e.g. by a link.
//!
//! There is nothing here but the choice. The servers have binaries of their own as well, which do the same.

#[cfg(feature = "servers")]
mod servers;

use std::process::ExitCode;

use photon_cli::Servers;

#[cfg(feature = "servers")]
fn main() -> ExitCode {
    photon_runtime::record_commit!();
    match servers::called() {
        Some(server) => server(),
        None => photon_cli::main(Servers::Within),
    }
}

#[cfg(not(feature = "servers"))]
fn main() -> ExitCode {
    photon_runtime::record_commit!();
    photon_cli::main(Servers::Beside)
}
