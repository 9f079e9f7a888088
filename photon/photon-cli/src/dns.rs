//! `photon dns`: zones and records.
//!
//! Names may be written with or without the final dot; a record's name is taken relative to its zone unless it
//! ends with a dot or with the zone's own name, and `@` is the zone itself. Any other name is whole if it has dots inside,
//! and a name of the zone if not; the server reads names in record data in the same way.

mod dashes;
pub(crate) mod display;
mod dnssec;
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

use photon_runtime::output::Output;

pub(crate) use self::dashes::behind_spaces;
use crate::connect::FlashDns;

/// Subcommands for zones and records.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Manage zones.
    #[command(subcommand)]
    Zone(zone::Verb),
    /// Manage record sets.
    #[command(subcommand)]
    Record(record::Verb),
    /// Manage TSIG keys for zone transfers and dynamic updates.
    #[command(subcommand)]
    Key(key::Verb),
    /// Manage the secondary servers that are notified of changes.
    #[command(subcommand)]
    Secondary(secondary::Verb),
    /// Sign zones and roll their keys.
    #[command(subcommand)]
    Dnssec(dnssec::Verb),
    /// Grant domains to projects.
    #[command(subcommand)]
    Domain(domain::Command),
}

/// Carries out a verb on zones or records.
///
/// # Errors
/// The call's status, under a sentence that says what did not happen.
pub(crate) async fn run(verb: Verb, context: Option<&str>, output: Output, timeout_s: u64) -> Result<()> {
    let client = || FlashDns::connect(context, timeout_s);
    match verb {
        Verb::Zone(verb) => zone::run(verb, client()?, output, Duration::from_secs(timeout_s)).await,
        Verb::Record(verb) => record::run(verb, client()?, output).await,
        Verb::Domain(command) => domain::run(command, context, output, timeout_s).await,
        Verb::Key(verb) => key::run(verb, client()?, output).await,
        Verb::Secondary(verb) => secondary::run(verb, client()?, output).await,
        Verb::Dnssec(verb) => dnssec::run(verb, client()?, output).await,
    }
}

/// `name` with its final dot.
fn absolute(name: &str) -> String {
    if name.ends_with('.') { name.to_owned() } else { format!("{name}.") }
}

/// A host or a mailbox: with dots inside it is whole. The server completes the others.
fn whole(name: &str) -> String {
    if name.contains('.') && !name.contains('@') { absolute(name) } else { name.to_owned() }
}

/// A record's name as it is sent: the server tells how it completed one that may have been meant whole.
fn owner(name: &str, zone: &str) -> String {
    let within = within(name, zone);
    let is_completed = name.contains('.') && !within.eq_ignore_ascii_case(&absolute(name));
    if is_completed { name.to_owned() } else { within }
}

/// The absolute name that `name` means inside `zone`.
fn within(name: &str, zone: &str) -> String {
    let zone = absolute(zone);
    if name == "@" || name.is_empty() {
        return zone;
    }
    if name.ends_with('.') {
        return name.to_owned();
    }
    let dotted = absolute(name);
    let inside = dotted.to_ascii_lowercase();
    let suffix = zone.to_ascii_lowercase();
    if inside == suffix || inside.ends_with(&format!(".{suffix}")) {
        dotted
    } else {
        format!("{name}.{zone}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_names_are_relative_to_their_zone_unless_they_say_otherwise() {
        for (name, meant) in [
            ("@", "example.org."),
            ("www", "www.example.org."),
            ("www.example.org", "www.example.org."),
            ("www.example.org.", "www.example.org."),
            ("example.org", "example.org."),
            ("notexample.org", "notexample.org.example.org."),
            ("other.", "other."),
        ] {
            assert_eq!(within(name, "example.org"), meant, "{name}");
        }
        for (name, sent) in
            [("www", "www.example.org."), ("www.a", "www.a"), ("a.example.org", "a.example.org.")]
        {
            assert_eq!(owner(name, "example.org"), sent);
        }
    }

    #[test]
    fn hosts_with_dots_inside_are_whole() {
        for (name, meant) in [
            ("ns1", "ns1"),
            ("ns1.example.net", "ns1.example.net."),
            ("ns1.example.net.", "ns1.example.net."),
            ("admin@example.org", "admin@example.org"),
        ] {
            assert_eq!(whole(name), meant);
        }
    }
}
