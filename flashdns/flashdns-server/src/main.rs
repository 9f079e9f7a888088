//! The `flashdns` binary; see [`flashdns_server`].

use std::process::ExitCode;

fn main() -> ExitCode {
    photon_runtime::record_commit!();
    flashdns_server::main()
}
