//! Presentation form: types, record data and whole zone files as text, and back (RFC 1035 §5, RFC 3597 §5).
//!
//! One table says what the data of each type is made of (`types`), and one module reads and writes each part
//! (`field`). Around them are the two places that text comes from: zone files, where RFC 1035 holds, and people and
//! programs, who mean what they type. Every refusal says what would be accepted.
//!
//! All of it is for the control plane: it allocates, and no packet comes here.

mod data;
mod encoding;
mod field;
mod file;
mod generate;
mod lexer;
mod naming;
mod octets;
mod types;

pub(crate) use self::data::{has_names, names};
pub use self::{
    data::{DATA_TEXT_BYTES_MAX, DataError, data_text, parse_data, parse_stored, stored_text},
    file::{
        FILE_BYTES_MAX, FILE_RECORDS_MAX, FileError, FileNote, Included, ZoneFile, export, parse_file,
        parse_files, parse_files_within, set_lines,
    },
    naming::{typed_mailbox, typed_name, typed_owner},
};
use crate::rtype;

/// Whether `octets` are data of its type: uncompressed, complete, with nothing behind it.
pub fn data_is_valid(rtype: u16, octets: &[u8]) -> bool {
    data::check(rtype, octets).is_ok()
}

/// Why a text is no type of a record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TypeError {
    /// No mnemonic, no `TYPE123`.
    #[error("unknown type {found:?}; use a mnemonic such as AAAA, or a number such as TYPE123")]
    Unknown {
        /// The text.
        found: String,
    },
    /// Only asked for, or only in packets.
    #[error("type {found} cannot be in a zone; it is a query type or pseudo-record")]
    NotData {
        /// The type.
        found: String,
    },
    /// What some providers have in place of a record, and no name server can send.
    #[error(
        "{found} is a provider-specific alias, not a DNS type; use A and AAAA records, or a CNAME below the zone apex"
    )]
    Alias {
        /// The text.
        found: String,
    },
}

/// What a type is called: its mnemonic, or `TYPE123` (RFC 3597 §5).
pub fn type_name(rtype: u16) -> String {
    types::mnemonic(rtype).map_or_else(|| format!("TYPE{rtype}"), str::to_owned)
}

/// The number of a type that records can have; case does not matter.
///
/// # Errors
/// [`TypeError`].
pub fn parse_type(text: &str) -> Result<u16, TypeError> {
    let shown = || text.chars().take(32).collect();
    if ["ALIAS", "ANAME", "AWS"].iter().any(|alias| alias.eq_ignore_ascii_case(text)) {
        return Err(TypeError::Alias { found: shown() });
    }
    let rtype = types::number(text.as_bytes()).ok_or_else(|| TypeError::Unknown { found: shown() })?;
    if rtype::is_data(rtype) { Ok(rtype) } else { Err(TypeError::NotData { found: type_name(rtype) }) }
}
