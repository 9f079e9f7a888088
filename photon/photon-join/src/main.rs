//! The service alone. People have it in `photon`, which is started by this name.

use std::process::ExitCode;

fn main() -> ExitCode {
    photon_runtime::record_commit!();
    photon_join::main()
}
