//! Avoids parsing a file again while its text is unchanged. The credential files are read every second or more
//! often, and parsing them costs far more than reading them.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

/// More files than a credential directory has. Beyond this, the cache starts over.
const FILES_MAX: usize = 256;

/// The last text and parsed value of each file, by file name. Clones share the cache.
#[derive(Clone)]
pub(super) struct ParseCache<T>(Arc<Mutex<BTreeMap<String, (String, T)>>>);

impl<T> Default for ParseCache<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T> fmt::Debug for ParseCache<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ParseCache").finish_non_exhaustive()
    }
}

impl<T: Clone> ParseCache<T> {
    /// Returns the result of `parse` for `text`, the current contents of the file `name`.
    pub(super) fn parse<E>(
        &self,
        name: &str,
        text: String,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut files = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, value)) = files.get(name).filter(|(cached_text, _)| *cached_text == text) {
            return Ok(value.clone());
        }
        let value = parse(&text)?;
        if files.len() >= FILES_MAX {
            files.clear();
        }
        files.insert(name.to_owned(), (text, value.clone()));
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_text_is_parsed() {
        let cache = ParseCache::default();
        let mut parsed = Vec::new();
        for (text, expected) in [("1", Some(1)), ("1", Some(1)), ("2", Some(2)), ("?", None), ("1", Some(1))]
        {
            let value = cache.parse("file", text.to_owned(), |text| {
                parsed.push(text.to_owned());
                text.parse::<u8>()
            });
            assert_eq!(value.ok(), expected);
        }
        assert_eq!(parsed, ["1", "2", "?", "1"]);
    }
}
