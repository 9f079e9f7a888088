//! The multi-call binary. Runs a server if invoked under that server's name, e.g. through a symlink, and the
//! `photon` CLI otherwise.
//!
//! This crate only dispatches. Each server also has an equivalent standalone binary.

#[cfg(feature = "servers")]
mod servers;

use std::process::ExitCode;

use photon_cli::Servers;

#[cfg(feature = "servers")]
fn main() -> ExitCode {
    photon_runtime::record_commit!();
    match servers::from_argv0() {
        Some(server) => server(),
        None => photon_cli::main(Servers::Within),
    }
}

#[cfg(not(feature = "servers"))]
fn main() -> ExitCode {
    photon_runtime::record_commit!();
    photon_cli::main(Servers::Beside)
}
