//! The source and destination of one bucket's import.

use photon_runtime::operator::Misuse;

/// Maps the keys under a prefix of a source bucket to a bucket of this cloud.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) source: String,
    /// Empty, or ends with a slash.
    pub(super) prefix: String,
    pub(super) destination: String,
}

impl Route {
    /// Parses `[s3://]BUCKET[/PREFIX]`, the form of a replication target.
    pub(super) fn parse(text: &str, destination: Option<&str>) -> Result<Self, Misuse> {
        let path = text.strip_prefix("s3://").unwrap_or(text);
        let (source, prefix) = path.split_once('/').unwrap_or((path, ""));
        if source.is_empty() {
            return Err(Misuse(format!("{text:?} names no bucket; use BUCKET or BUCKET/PREFIX")));
        }
        if destination.is_none() && !prefix.is_empty() {
            return Err(Misuse(format!("{text:?} has a prefix; name its destination with --to BUCKET")));
        }
        let destination = destination.unwrap_or(source);
        if destination.is_empty() || destination.contains('/') {
            return Err(Misuse(format!("--to takes a bucket name, not {destination:?}")));
        }
        let separator = if prefix.is_empty() || prefix.ends_with('/') { "" } else { "/" };
        Ok(Self {
            source: source.to_owned(),
            prefix: [prefix, separator].concat(),
            destination: destination.to_owned(),
        })
    }

    /// Returns the destination of a source key. The prefix's own directory marker has none.
    pub(super) fn destination_key<'a>(&self, key: &'a str) -> Option<&'a str> {
        key.strip_prefix(&self.prefix).filter(|key| !key.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_is_removed_at_a_slash() {
        for text in ["offsite/logs", "offsite/logs/", "s3://offsite/logs"] {
            let route = Route::parse(text, Some("logs")).unwrap();
            assert_eq!(route.source, "offsite");
            assert_eq!(route.destination_key("logs/logs/a"), Some("logs/a"));
            assert_eq!(route.destination_key("logs-old/a"), None);
            assert_eq!(route.destination_key("logs/"), None);
        }
        assert_eq!(Route::parse("logs", None).unwrap().destination_key("/a"), Some("/a"));
    }

    #[test]
    fn incomplete_routes_are_rejected() {
        for (text, destination) in [("", None), ("/a", Some("b")), ("a/b", None), ("a", Some("b/c"))] {
            Route::parse(text, destination).unwrap_err();
        }
    }
}
