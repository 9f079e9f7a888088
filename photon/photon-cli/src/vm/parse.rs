//! Parses sizes, networks and names, and displays sizes.

use std::collections::HashMap;

use clap::Args;
use indicatif::HumanBytes;
pub(crate) use photon_client::syntax::instance::{disk, interface, memory};
use plasmavmc_proto::v1::create_instance_request::Source;

pub(crate) const MIB: u64 = 1 << 20;
pub(crate) const GIB: u64 = 1 << 30;
/// Prefixes that select a volume or a template, instead of an image, as the boot source.
const VOLUME_PREFIX: &str = "volume:";
const TEMPLATE_PREFIX: &str = "template:";
/// Maximum length of a name derived by [`slugify`].
const SLUG_CHARS_MAX: usize = 40;

/// Version precondition for a change.
#[derive(Debug, Args)]
pub(crate) struct ExpectedVersion {
    /// Only if the resource is still at this version, as shown by `--output json`.
    #[arg(long = "if-version", value_name = "VERSION", default_value_t = 0, hide_default_value = true)]
    pub(crate) version: u64,
}

/// Formats a size in human-readable form, such as `2 GiB`.
pub(crate) fn format_size(bytes: u64) -> String {
    HumanBytes(bytes).to_string().replace(".00 ", " ")
}

/// Parses a boot source: `IMAGE`, `volume:NAME` or `template:NAME`.
pub(super) fn source(text: &str) -> Result<Source, &'static str> {
    let source = match (text.strip_prefix(VOLUME_PREFIX), text.strip_prefix(TEMPLATE_PREFIX)) {
        (Some(volume), _) => Source::Volume(volume.to_owned()),
        (None, Some(template)) => Source::Template(template.to_owned()),
        (None, None) => Source::Image(text.to_owned()),
    };
    let (Source::Image(name) | Source::Volume(name) | Source::Template(name)) = &source;
    let is_named = !name.is_empty();
    let expected = "expected an image, volume:NAME or template:NAME";
    is_named.then_some(source).ok_or(expected)
}

/// Parses a limit on disk I/O. The API represents `unlimited` as 0.
pub(super) fn io_limit(text: &str) -> Result<u32, &'static str> {
    if text.eq_ignore_ascii_case("unlimited") {
        return Ok(0);
    }
    text.parse().map_err(|_error| "expected a whole number, or unlimited")
}

/// Parses `NAME[=VALUE]`. An empty string is accepted and means no tag, but a value without a name is an
/// error.
pub(crate) fn tag(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    let is_valid = text.is_empty() || !name.is_empty();
    is_valid.then(|| (name.to_owned(), value.to_owned())).ok_or("expected a tag, such as team=web")
}

/// Converts parsed tags to the API's map, dropping empty ones.
pub(crate) fn tags(pairs: Vec<(String, String)>) -> HashMap<String, String> {
    pairs.into_iter().filter(|(name, _)| !name.is_empty()).collect()
}

/// Derives a name of lowercase letters, digits and hyphens from `text`.
pub(crate) fn slugify(text: &str) -> String {
    let normalize = |character: char| match character.is_ascii_alphanumeric() {
        true => character.to_ascii_lowercase(),
        false => '-',
    };
    let slug: String = text.chars().map(normalize).take(SLUG_CHARS_MAX).collect();
    slug.trim_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_parse_with_explicit_or_default_unit() {
        for (text, mib) in
            [("512M", 512), ("2G", 2_048), ("2GiB", 2_048), ("2048", 2_048), ("1.5g", 1_536), ("1GB", 954)]
        {
            assert_eq!(memory(text), Ok(mib), "{text}");
        }
        for (text, bytes) in [("20G", 20 << 30), ("20", 20 << 30), ("1.5T", 3 << 39), ("1000000B", 1_000_448)]
        {
            assert_eq!(disk(text), Ok(bytes), "{text}");
        }
        for invalid in ["", "0", "-1G", "2 G B", "large", "21474836480"] {
            assert!(memory(invalid).is_err() && disk(invalid).is_err(), "{invalid}");
        }
        assert_eq!(
            [format_size(2 << 30), format_size(3 << 29), format_size(512 << 20)],
            ["2 GiB", "1.50 GiB", "512 MiB"]
        );
    }

    #[test]
    fn empty_tag_is_dropped() {
        let parsed = ["team=web", "", "new"].map(|text| tag(text).unwrap()).to_vec();
        let expected =
            [("team", "web"), ("new", "")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(tags(parsed), HashMap::from(expected));
        assert!(tag("=web").is_err());
    }

    #[test]
    fn source_parses_image_volume_and_template() {
        assert_eq!(source("debian"), Ok(Source::Image("debian".to_owned())));
        assert_eq!(source("volume:data"), Ok(Source::Volume("data".to_owned())));
        assert_eq!(source("template:web"), Ok(Source::Template("web".to_owned())));
        assert!(["", "volume:", "template:"].iter().all(|text| source(text).is_err()));
    }

    #[test]
    fn slug_has_only_letters_digits_and_hyphens() {
        assert_eq!(
            [slugify("ada@laptop"), slugify("id_RSA "), slugify("日本")],
            ["ada-laptop", "id-rsa", ""]
        );
    }
}
