//! The options' durations, which need a unit under their documented spelling.

use std::ffi::OsString;

pub(crate) use photon_client::syntax::duration::*;

use crate::{failure::Misuse, invocation::Invocation};

/// Refuses a number without a unit, unless the option was spelled with one.
pub(crate) fn require_units(invocation: &Invocation<'_>, args: &[OsString]) -> Result<(), Misuse> {
    for arg in invocation.command.get_arguments() {
        let is_duration = arg.get_value_names().is_some_and(|names| names == ["DURATION"]);
        let Some(long) = arg.get_long().filter(|_| is_duration) else { continue };
        let Some(value) = invocation.value(arg.get_id().as_str()) else { continue };
        let option = format!("--{long}");
        let mut words = args.iter().filter_map(|word| word.to_str()).take_while(|word| *word != "--");
        let is_documented_spelling = words.any(|word| word.split('=').next() == Some(option.as_str()));
        if is_documented_spelling && value.parse::<u64>().is_ok_and(|count| count > 0) {
            return Err(Misuse(format!("{option} {value} has no unit; {EXPECTED}")));
        }
    }
    Ok(())
}
