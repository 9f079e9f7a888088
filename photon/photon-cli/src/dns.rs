//! `photon dns`: zones and records.
//!
//! The trailing dot of a name is optional. A record's name is relative to its zone unless it ends with a dot
//! or with the zone's name, and `@` is the apex. Any other name is fully qualified if it contains a dot, and
//! relative to the zone otherwise. The server applies the same rule to names in record data.

mod dashes;
pub(crate) mod display;
mod dnssec;
mod dnssec_keys;
mod domain;
mod import;
mod key;
mod key_file;
mod record;
mod secondary;
mod zone;

use std::time::Duration;

use anyhow::Result;
use clap::Subcommand;

use photon_client::syntax::names::{absolute, qualify_in_zone};
use photon_runtime::output::Output;

pub(crate) use self::{dashes::escape_dash_values, domain::project_of_domain, zone::project_of_zone};
use crate::connect::FlashDns;

/// Subcommands for zones and records.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Manage zones.
    #[command(subcommand)]
    Zone(zone::Command),
    /// Manage record sets.
    #[command(subcommand)]
    Record(record::Command),
    /// Manage TSIG keys for zone transfers and dynamic updates.
    #[command(subcommand)]
    Key(key::Command),
    /// Manage the secondary servers that are notified of changes.
    #[command(subcommand)]
    Secondary(secondary::Command),
    /// Sign zones, and roll, import and export their keys.
    #[command(subcommand)]
    Dnssec(dnssec::Command),
    /// Grant domains to projects.
    #[command(subcommand)]
    Domain(domain::Command),
}

/// Runs a `photon dns` subcommand.
pub(crate) async fn run(
    command: Command,
    context: Option<&str>,
    output: Output,
    timeout_s: u64,
) -> Result<()> {
    let client = || FlashDns::connect(context, timeout_s);
    match command {
        Command::Zone(command) => zone::run(command, client()?, output, Duration::from_secs(timeout_s)).await,
        Command::Record(command) => record::run(command, client()?, output).await,
        Command::Domain(command) => domain::run(command, context, output, timeout_s).await,
        Command::Key(command) => key::run(command, client()?, output).await,
        Command::Secondary(command) => secondary::run(command, client()?, output).await,
        Command::Dnssec(command) => dnssec::run(command, client()?, output).await,
    }
}

/// Treats a host or mailbox name that contains a dot as fully qualified. Single labels and `user@domain` are
/// left for the server to qualify.
fn qualify_host(name: &str) -> String {
    if name.contains('.') && !name.contains('@') { absolute(name) } else { name.to_owned() }
}

/// Returns the owner name to send. A dotted relative name may have been meant as fully qualified, so it is
/// sent unchanged and the server reports how it qualified it.
fn owner_name(name: &str, zone: &str) -> String {
    let qualified = qualify_in_zone(name, zone);
    let is_ambiguous = name.contains('.') && !qualified.eq_ignore_ascii_case(&absolute(name));
    if is_ambiguous { name.to_owned() } else { qualified }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_names_default_to_zone_relative() {
        for (name, expected) in [
            ("@", "example.org."),
            ("www", "www.example.org."),
            ("www.example.org", "www.example.org."),
            ("www.example.org.", "www.example.org."),
            ("example.org", "example.org."),
            ("notexample.org", "notexample.org.example.org."),
            ("other.", "other."),
        ] {
            assert_eq!(qualify_in_zone(name, "example.org"), expected, "{name}");
        }
        for (name, expected) in
            [("www", "www.example.org."), ("www.a", "www.a"), ("a.example.org", "a.example.org.")]
        {
            assert_eq!(owner_name(name, "example.org"), expected);
        }
    }

    #[test]
    fn dotted_hosts_are_fully_qualified() {
        for (name, expected) in [
            ("ns1", "ns1"),
            ("ns1.example.net", "ns1.example.net."),
            ("ns1.example.net.", "ns1.example.net."),
            ("admin@example.org", "admin@example.org"),
        ] {
            assert_eq!(qualify_host(name), expected);
        }
    }
}
