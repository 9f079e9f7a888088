//! Formats entries as CSV (RFC 4180) in which no cell is a spreadsheet formula.

use photon_join_proto::cloud::AuditEntry;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

pub(super) const HEADER: &str =
    "time,user,user_id,address,project,project_id,service,api,action,resource,outcome,code,node,id\r\n";

/// The characters with which a formula starts, including their full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

pub(super) fn push_row(csv: &mut String, entry: &AuditEntry) {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(entry.time_unix_ms) * 1_000_000);
    let time = time.ok().and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default();
    let cells = [
        &time,
        &entry.user,
        &entry.user_id,
        &entry.address,
        &entry.project_name,
        &entry.project_id,
        &entry.service,
        &entry.api,
        &entry.action,
        &entry.resource,
        &entry.outcome,
        &entry.code,
        &entry.node,
        &entry.id,
    ];
    csv.push_str(&cells.map(|text| cell(text)).join(","));
    csv.push_str("\r\n");
}

/// Quotes a text, and puts an apostrophe before a formula. In many locales a spreadsheet splits at semicolons,
/// so the text after each one is treated the same way.
pub(super) fn cell(text: &str) -> String {
    let mut cell = String::from('"');
    for part in text.split_inclusive(';') {
        let is_ignored = |character: char| character.is_whitespace() || character == '"';
        if part.trim_start_matches(is_ignored).starts_with(FORMULA_STARTS) {
            cell.push('\'');
        }
        cell.push_str(&part.replace('"', "\"\""));
    }
    cell.push('"');
    cell
}
