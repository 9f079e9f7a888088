//! Suggestions for misspelled names.

/// Returns the candidate closest to `word`, if `word` is plausibly a misspelling of it.
pub fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let distance = |name: &str| strsim::damerau_levenshtein(word, name);
    let nearest = candidates.into_iter().min_by_key(|name| distance(name))?;
    (distance(nearest) <= nearest.len().max(6) / 3).then_some(nearest)
}
