//! Standalone binary of the join service. Installations use the multi-call `photon` binary under this name
//! instead.

use std::process::ExitCode;

fn main() -> ExitCode {
    photon_runtime::record_commit!();
    photon_join::main()
}
