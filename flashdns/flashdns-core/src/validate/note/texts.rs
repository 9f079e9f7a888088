//! Warnings for SPF, DKIM, DMARC and similar texts, which are often mangled when copied from web pages into shells and zone files.

use super::Note;
use crate::{RrSet, present::type_name};

/// What an SPF record begins with.
const SPF_VERSION: &str = "v=spf1";

/// What is odd in a set of texts.
pub(super) fn notes(set: &RrSet) -> Vec<Note> {
    let mut notes = spf(set);
    notes.extend(set.data.iter().filter_map(|data| of_text(set, joined(data))));
    notes
}

/// The strings of text data, joined as its readers join them.
fn joined(data: &[u8]) -> String {
    let (mut text, mut rest) = (Vec::with_capacity(data.len()), data);
    while let Some((string, after)) =
        rest.split_first().and_then(|(length, rest)| rest.split_at_checked(usize::from(*length)))
    {
        text.extend_from_slice(string);
        rest = after;
    }
    String::from_utf8_lossy(&text).into_owned()
}

/// Texts for programs begin with their version; what can go wrong with them is the same for all.
fn of_text(set: &RrSet, text: String) -> Option<Note> {
    const VERSIONS: [&str; 6] = [SPF_VERSION, "v=DMARC1", "v=DKIM1", "v=STSv1", "v=TLSRPTv1", "v=BIMI1"];
    let (owner, rtype) = (set.owner.clone(), type_name(set.rtype));
    let is_quote = |character: char| "\"'\u{201c}\u{201d}\u{201e}\u{2018}\u{2019} ".contains(character);
    let inside = text.trim_start_matches(is_quote);
    if VERSIONS.contains(&text.trim_end()) {
        return Some(Note::Cut { owner, rtype, text });
    }
    if !VERSIONS.iter().any(|version| inside.starts_with(version)) {
        return None;
    }
    let found = text.chars().next().filter(|_| inside.len() < text.len());
    let found = found.or_else(|| text.chars().find(|character| !character.is_ascii()))?;
    Some(Note::Stray { owner, rtype, text: shortened(&text), found })
}

fn shortened(text: &str) -> String {
    text.chars().take(60).collect()
}

fn spf(set: &RrSet) -> Vec<Note> {
    let owner = || set.owner.clone();
    let texts = set.data.iter().map(|data| joined(data)).filter(|text| text.starts_with(SPF_VERSION));
    let (right, wrong): (Vec<String>, Vec<String>) = texts.partition(|text| {
        text.strip_prefix(SPF_VERSION).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    });
    let mut notes: Vec<Note> = wrong
        .into_iter()
        .map(|text| Note::Spf { owner: owner(), rtype: type_name(set.rtype), text: shortened(&text) })
        .collect();
    if right.len() > 1 {
        notes.push(Note::SpfTwice { owner: owner(), found: right.len() });
    }
    notes
}
