//! What every command line of the cloud shares: where the cluster is and who the operator is ([`ConnectionOptions`], [`Contexts`]), a
//! question before much is deleted ([`confirm()`]), a word about what takes long ([`told`]), how a failure is told and which
//! exit code it has ([`Exit`]).
//!
//! `photon` writes the context file; `flaredb` and `chainfire` read it, so that an address, a CA and a token are given once.
//! The context's credentials are sent to no server but those that the context's own CA vouches for.

mod confirm;
mod context;
mod failure;
mod options;
mod wait;

use std::{fs, io, path::Path};

use clap::Command;
pub use clap_complete::Shell;

pub use self::{
    confirm::{Alone, confirm},
    context::{Context, ContextError, Contexts},
    failure::{Exit, Misuse, report, unreached, usage},
    options::{ConnectionOptions, ConnectionTarget, ConnectionTargetError},
    wait::{told, unless_ended},
};
use crate::output;

// Released names.
#[doc(hidden)]
pub use self::{ConnectionOptions as Given, ConnectionTarget as Reach, ConnectionTargetError as ReachError};

/// Prints the completion script of a shell.
///
/// # Errors
/// When stdout cannot be written.
pub fn completions(shell: Shell, mut command: Command) -> io::Result<()> {
    let (name, mut script) = (command.get_name().to_owned(), Vec::new());
    clap_complete::generate(shell, &mut command, name, &mut script);
    output::bytes(&script)
}

/// Writes the manual into a folder, which is made if it is not there: a page for the program, and one for each of its verbs.
///
/// # Errors
/// When the folder takes no files.
pub fn manual(folder: &Path, command: Command) -> io::Result<()> {
    let written = fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(command, folder));
    written.map_err(|error| {
        let words = format!("cannot write the manual to {}: {error}", folder.display());
        io::Error::new(error.kind(), words)
    })
}

/// The known name that a person most likely meant, if one is near enough to be a misspelling.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let distance = |name: &str| strsim::damerau_levenshtein(word, name);
    let nearest = known.into_iter().min_by_key(|name| distance(name))?;
    (distance(nearest) <= nearest.len().max(6) / 3).then_some(nearest)
}
