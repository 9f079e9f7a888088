//! Support shared by all CLIs: endpoints and credentials ([`ConnectionOptions`], [`Contexts`]), confirmation
//! prompts ([`confirm()`]), progress notices ([`with_progress`]), error reports and exit codes ([`Exit`]).
//!
//! `photon` writes the context file, and `flaredb` and `chainfire` read it, so that addresses, the CA and the
//! token are configured once. A context's credentials are sent only to servers whose certificates its own CA
//! signed.

mod confirm;
mod context;
mod duration;
mod failure;
mod options;
mod wait;

use std::{fs, io, path::Path};

use clap::Command;
pub use clap_complete::Shell;

pub use self::{
    confirm::{NonInteractive, confirm},
    context::{Context, ContextError, Contexts},
    duration::parse_duration,
    failure::{Exit, Misuse, connection_hint, report, usage},
    options::{ConnectionOptions, ConnectionTarget, ConnectionTargetError},
    wait::{cancel_on_signal, with_progress},
};
use crate::output;
pub use crate::spelling::nearest;

#[allow(deprecated, reason = "released names keep their paths")]
pub use crate::deprecated::{Alone, Given, Reach, ReachError, told, unless_ended, unreached};

/// Prints the completion script of a shell.
///
/// # Errors
/// When stdout cannot be written.
pub fn completions(shell: Shell, mut command: Command) -> io::Result<()> {
    let name = command.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, name, &mut script);
    output::bytes(&script)
}

/// Writes man pages for the program and each subcommand to `dir`, creating it if necessary.
///
/// # Errors
/// If the directory cannot be created or written.
pub fn manual(dir: &Path, command: Command) -> io::Result<()> {
    let result = fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(command, dir));
    result.map_err(|error| {
        let message = format!("cannot write the manual to {}: {error}", dir.display());
        io::Error::new(error.kind(), message)
    })
}
