//! The data that a backup should contain, and the data that it lacks.

use std::{collections::BTreeSet, fmt, sync::Arc};

use clap::Args;
use parking_lot::Mutex;
use photon_projects::DEFAULT_PROJECT;
use serde::{Deserialize, Serialize};

const METADATA: &str = "metadata";
const OBJECTS: &str = "objects";
const INSTANCES: &str = "instances";

/// Selects objects and instances. Metadata is always included, and the default is everything.
#[derive(Debug, Clone, Default, Args, Serialize, Deserialize)]
pub(crate) struct Scope {
    /// Back up only this data, besides all metadata: metadata, objects, instances, bucket:NAME or
    /// instance:PROJECT/NAME. Repeatable. Needs a target.
    #[arg(long, value_name = "DATA", value_parser = parse_selector)]
    pub(crate) only: Vec<String>,
    /// Leave out this data, written as for --only. Repeatable. Needs a target.
    #[arg(long, value_name = "DATA", value_parser = parse_exclusion)]
    pub(crate) exclude: Vec<String>,
    /// The entries of `only` that have matched a resource.
    #[arg(skip)]
    #[serde(skip)]
    matched: Arc<Mutex<BTreeSet<String>>>,
}

/// Data that is in a backup's scope but not in the backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gap {
    pub(crate) subject: String,
    pub(crate) reason: String,
}

impl Gap {
    pub(crate) fn new(subject: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { subject: subject.into(), reason: reason.into() }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Tenants choose object keys, which must not control the operator's terminal.
        f.write_str(&format!("{}: {}", self.subject, self.reason).replace(char::is_control, "\u{fffd}"))
    }
}

impl Scope {
    pub(super) fn new(only: Vec<String>, exclude: Vec<String>) -> Self {
        Self { only, exclude, matched: Arc::default() }
    }

    pub(super) fn metadata() -> Self {
        Self::new(vec![METADATA.to_owned()], Vec::new())
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.only.is_empty() && self.exclude.is_empty()
    }

    /// Whether any buckets or images may be included.
    pub(crate) fn has_objects(&self) -> bool {
        self.has_any(OBJECTS, "bucket:") || self.has_instances()
    }

    pub(crate) fn has_instances(&self) -> bool {
        self.has_any(INSTANCES, "instance:")
    }

    pub(crate) fn includes_images(&self) -> bool {
        self.has_instances() || self.includes(&[OBJECTS.to_owned()])
    }

    pub(crate) fn includes_bucket(&self, name: &str) -> bool {
        self.includes(&[OBJECTS.to_owned(), format!("bucket:{name}")])
    }

    /// A bare name selects only in the default project, because other projects may use it too.
    pub(crate) fn includes_instance(&self, project_name: &str, name: &str, id: &str) -> bool {
        let mut selectors =
            vec![INSTANCES.to_owned(), format!("instance:{project_name}/{name}"), format!("instance:{id}")];
        selectors.extend((project_name == DEFAULT_PROJECT).then(|| format!("instance:{name}")));
        self.includes(&selectors)
    }

    /// Returns the resources that `only` names, but that the backup did not find.
    pub(super) fn unmatched(&self) -> Vec<Gap> {
        let matched = self.matched.lock();
        let named =
            self.only.iter().filter(|selector| ![METADATA, OBJECTS, INSTANCES].contains(&selector.as_str()));
        let unmatched = named.filter(|selector| !matched.contains(*selector));
        unmatched.map(|selector| Gap::new(selector.replacen(':', " ", 1), "it was not found")).collect()
    }

    fn has_any(&self, class: &str, prefix: &str) -> bool {
        let is_selected = self.only.iter().any(|selector| selector == class || selector.starts_with(prefix));
        (self.only.is_empty() || is_selected) && !self.exclude.iter().any(|selector| selector == class)
    }

    fn includes(&self, selectors: &[String]) -> bool {
        let matches: Vec<_> =
            selectors.iter().filter(|selector| self.only.contains(selector)).cloned().collect();
        let is_selected = self.only.is_empty() || !matches.is_empty();
        self.matched.lock().extend(matches);
        is_selected && !selectors.iter().any(|selector| self.exclude.contains(selector))
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let selected = if self.only.is_empty() { "everything".to_owned() } else { self.only.join(",") };
        let separator = if self.exclude.is_empty() { "" } else { " except " };
        write!(f, "{selected}{separator}{}", self.exclude.join(","))
    }
}

fn parse_selector(text: &str) -> Result<String, &'static str> {
    match text.split_once(':') {
        Some(("bucket" | "instance", name)) if !name.is_empty() => Ok(text.to_owned()),
        None if [METADATA, OBJECTS, INSTANCES].contains(&text) => Ok(text.to_owned()),
        _ => Err("expected metadata, objects, instances, bucket:NAME or instance:PROJECT/NAME"),
    }
}

fn parse_exclusion(text: &str) -> Result<String, &'static str> {
    if text == METADATA { Err("every backup contains the metadata") } else { parse_selector(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(only: &str, exclude: &str) -> Scope {
        let parse = |text: &str| text.split_whitespace().map(|word| parse_selector(word).unwrap()).collect();
        Scope::new(parse(only), parse(exclude))
    }

    #[test]
    fn selectors_choose_buckets_images_and_instances() {
        for (only, exclude, expected) in [
            ("", "", [true, true, true, true]),
            ("metadata", "", [false, false, false, false]),
            ("bucket:photos", "", [true, false, false, false]),
            ("objects", "bucket:photos", [false, true, false, false]),
            ("instance:shop/web", "", [false, true, false, true]),
            ("", "instance:web", [true, true, false, true]),
            ("", "objects instance:2", [false, true, true, false]),
        ] {
            let scope = scope(only, exclude);
            let included = [
                scope.has_objects() && scope.includes_bucket("photos"),
                scope.has_objects() && scope.includes_images(),
                scope.has_instances() && scope.includes_instance("default", "web", "1"),
                scope.has_instances() && scope.includes_instance("shop", "web", "2"),
            ];
            assert_eq!(included, expected, "{scope}");
            assert_eq!(scope.unmatched(), []);
        }
    }

    #[test]
    fn misspelled_selector_is_rejected_or_a_gap() {
        for text in ["", "photos", "bucket:", "zone:a", "metadata"] {
            assert!(parse_exclusion(text).is_err(), "{text}");
        }
        let scope = scope("bucket:fotos", "");
        assert!(!scope.includes_bucket("photos"));
        assert_eq!(scope.unmatched(), [Gap::new("bucket fotos", "it was not found")]);
    }
}
