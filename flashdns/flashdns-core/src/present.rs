//! Parses and formats the presentation format of types, RDATA and zone files (RFC 1035 §5, RFC 3597 §5).
//!
//! `types` lists the fields of each record type, and `field` parses and formats each field. Text has two
//! sources: zone files, which follow RFC 1035, and API or CLI input, which is taken more literally. Every
//! error states what would be accepted.
//!
//! This module belongs to the control plane: it allocates and is not on the query path.

mod data;
mod encoding;
mod field;
mod file;
mod generate;
mod lexer;
mod octets;
mod relative_names;
mod types;

pub(crate) use self::data::{has_names, names};
pub use self::{
    data::{DATA_TEXT_BYTES_MAX, DataError, data_text, parse_data, parse_stored, stored_text},
    file::{
        FILE_BYTES_MAX, FILE_RECORDS_MAX, FileError, FileNote, Included, ZoneFile, export, parse_file,
        parse_files, parse_files_within, set_lines,
    },
    relative_names::{typed_mailbox, typed_name, typed_owner},
};
use crate::rtype;

/// Whether `octets` is valid RDATA for `rtype`: uncompressed, complete and without trailing bytes.
pub fn data_is_valid(rtype: u16, octets: &[u8]) -> bool {
    data::check(rtype, octets).is_ok()
}

/// An error from parsing a record type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TypeError {
    /// The text is neither a mnemonic nor of the form `TYPE123`.
    #[error("unknown type {found:?}; use a mnemonic such as AAAA, or a number such as TYPE123")]
    Unknown {
        /// The text.
        found: String,
    },
    /// A query type or pseudo-record type, which cannot be stored in a zone.
    #[error("type {found} cannot be in a zone; it is a query type or pseudo-record")]
    NotData {
        /// The type.
        found: String,
    },
    /// A provider-specific alias such as `ALIAS`, which is not a DNS type.
    #[error(
        "{found} is a provider-specific alias, not a DNS type; use A and AAAA records, or a CNAME below the zone apex"
    )]
    Alias {
        /// The text.
        found: String,
    },
}

/// Returns the type's mnemonic, or `TYPE123` if it has none (RFC 3597 §5).
pub fn type_name(rtype: u16) -> String {
    types::mnemonic(rtype).map_or_else(|| format!("TYPE{rtype}"), str::to_owned)
}

/// Parses the name of a record type, ignoring case.
///
/// # Errors
/// If the type is unknown, provider-specific or cannot be stored in a zone.
pub fn parse_type(text: &str) -> Result<u16, TypeError> {
    let excerpt = || text.chars().take(32).collect();
    if ["ALIAS", "ANAME", "AWS"].iter().any(|alias| alias.eq_ignore_ascii_case(text)) {
        return Err(TypeError::Alias { found: excerpt() });
    }
    let rtype = types::number(text.as_bytes()).ok_or_else(|| TypeError::Unknown { found: excerpt() })?;
    if rtype::is_data(rtype) { Ok(rtype) } else { Err(TypeError::NotData { found: type_name(rtype) }) }
}
