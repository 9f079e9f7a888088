//! Warnings for SPF, DKIM, DMARC and similar texts, which are often mangled when copied from web pages into
//! shells and zone files.

use super::Note;
use crate::{RrSet, present::type_name};

/// The version tag that starts an SPF record.
const SPF_VERSION: &str = "v=spf1";

/// Returns the warnings for a TXT or SPF record set.
pub(super) fn notes(set: &RrSet) -> Vec<Note> {
    let mut notes = spf_notes(set);
    notes.extend(set.data.iter().filter_map(|data| text_note(set, join_strings(data))));
    notes
}

/// Concatenates the strings of a TXT record, as its consumers do.
fn join_strings(data: &[u8]) -> String {
    let mut text = Vec::with_capacity(data.len());
    let mut rest = data;
    while let Some((string, after)) =
        rest.split_first().and_then(|(length, rest)| rest.split_at_checked(usize::from(*length)))
    {
        text.extend_from_slice(string);
        rest = after;
    }
    String::from_utf8_lossy(&text).into_owned()
}

/// Checks a text that starts with a known version tag for truncation and stray characters.
fn text_note(set: &RrSet, text: String) -> Option<Note> {
    const VERSIONS: [&str; 6] = [SPF_VERSION, "v=DMARC1", "v=DKIM1", "v=STSv1", "v=TLSRPTv1", "v=BIMI1"];
    let owner = set.owner.clone();
    let rtype = type_name(set.rtype);
    let is_quote = |character: char| "\"'\u{201c}\u{201d}\u{201e}\u{2018}\u{2019} ".contains(character);
    let unquoted = text.trim_start_matches(is_quote);
    if VERSIONS.contains(&text.trim_end()) {
        return Some(Note::Cut { owner, rtype, text });
    }
    if !VERSIONS.iter().any(|version| unquoted.starts_with(version)) {
        return None;
    }
    let found = text.chars().next().filter(|_| unquoted.len() < text.len());
    let found = found.or_else(|| text.chars().find(|character| !character.is_ascii()))?;
    Some(Note::Stray { owner, rtype, text: excerpt(&text), found })
}

fn excerpt(text: &str) -> String {
    text.chars().take(60).collect()
}

fn spf_notes(set: &RrSet) -> Vec<Note> {
    let owner = || set.owner.clone();
    let texts = set.data.iter().map(|data| join_strings(data)).filter(|text| text.starts_with(SPF_VERSION));
    let (valid, invalid): (Vec<String>, Vec<String>) = texts.partition(|text| {
        text.strip_prefix(SPF_VERSION).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    });
    let mut notes: Vec<Note> = invalid
        .into_iter()
        .map(|text| Note::Spf { owner: owner(), rtype: type_name(set.rtype), text: excerpt(&text) })
        .collect();
    if valid.len() > 1 {
        notes.push(Note::SpfTwice { owner: owner(), found: valid.len() });
    }
    notes
}
