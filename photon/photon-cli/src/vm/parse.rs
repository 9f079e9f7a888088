//! Parses sizes, networks and names, and displays sizes.

use std::{collections::HashMap, net::IpAddr};

use clap::Args;
use indicatif::HumanBytes;
use plasmavmc_proto::v1::{InterfaceSpec, create_instance_request::Source};

use crate::storage::parse_size;

pub(crate) const MIB: u64 = 1 << 20;
pub(crate) const GIB: u64 = 1 << 30;
/// Disks have a multiple of so many bytes.
const SECTOR_BYTES: u64 = 512;
/// What a volume or a template begins with where an image could be.
const VOLUME: &str = "volume:";
const TEMPLATE: &str = "template:";
/// So much of what something is called is in a name that is made of it.
const STEM_CHARS_MAX: usize = 40;

/// Under which condition something is changed.
#[derive(Debug, Args)]
pub(crate) struct Expected {
    /// Only if the resource is still at this version, as shown by `--output json`.
    #[arg(long = "if-version", value_name = "VERSION", default_value_t = 0, hide_default_value = true)]
    pub(crate) version: u64,
}

/// Memory, in MiB.
///
/// # Errors
/// When it is none.
pub(crate) fn memory(text: &str) -> Result<u32, &'static str> {
    let mib = size(text, 'M').and_then(|bytes| u32::try_from(bytes.div_ceil(MIB)).ok());
    mib.ok_or("expected a size such as 512M or 2G; a number alone is in MiB")
}

/// Room on a disk, in bytes.
///
/// # Errors
/// When it is none.
pub(crate) fn disk(text: &str) -> Result<u64, &'static str> {
    let bytes = size(text, 'G').and_then(|bytes| bytes.checked_next_multiple_of(SECTOR_BYTES));
    bytes.ok_or("expected a size such as 20G or 1.5TiB; a number alone is in GiB")
}

/// The bytes of a size that is more than nothing. A number alone has this unit.
fn size(text: &str, unit: char) -> Option<u64> {
    let is_bare = text.chars().all(|character| character.is_ascii_digit() || character == '.');
    let size = if is_bare { parse_size(&format!("{text}{unit}")) } else { parse_size(text) };
    size.ok().filter(|bytes| *bytes > 0)
}

/// A size as people read it.
pub(crate) fn shown(bytes: u64) -> String {
    HumanBytes(bytes).to_string().replace(".00 ", " ")
}

/// What an instance boots from.
pub(super) fn source(text: &str) -> Result<Source, &'static str> {
    let source = match (text.strip_prefix(VOLUME), text.strip_prefix(TEMPLATE)) {
        (Some(volume), _) => Source::Volume(volume.to_owned()),
        (None, Some(template)) => Source::Template(template.to_owned()),
        (None, None) => Source::Image(text.to_owned()),
    };
    let (Source::Image(named) | Source::Volume(named) | Source::Template(named)) = &source;
    let is_named = !named.is_empty();
    let expected = "expected an image, volume: and the name of a volume, or template: and that of a template";
    is_named.then_some(source).ok_or(expected)
}

/// A network, with what a port gets there.
pub(super) fn interface(text: &str) -> Result<InterfaceSpec, &'static str> {
    let expected = "expected a network, followed by options for its port, such as shop or shop,address=10.0.0.5,group=web";
    let mut parts = text.split(',');
    let network = parts.next().filter(|network| !network.is_empty() && !network.contains('='));
    let network = network.ok_or(expected)?.to_owned();
    let mut interface = InterfaceSpec { network, ..InterfaceSpec::default() };
    for part in parts {
        match part.split_once('=') {
            Some(("address", address)) if address.parse::<IpAddr>().is_ok() => {
                address.clone_into(&mut interface.address);
            }
            Some(("group", group)) if !group.is_empty() => interface.security_groups.push(group.to_owned()),
            _ => return Err(expected),
        }
    }
    Ok(interface)
}

/// A tag, with its value if it has one; or nothing.
///
/// # Errors
/// When it has no name.
pub(crate) fn tag(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').unwrap_or((text, ""));
    let is_meant = text.is_empty() || !name.is_empty();
    is_meant.then(|| (name.to_owned(), value.to_owned())).ok_or("expected a tag, such as team=web")
}

/// What the API has for tags that were typed. Nothing is none.
pub(crate) fn tags(given: Vec<(String, String)>) -> HashMap<String, String> {
    given.into_iter().filter(|(name, _)| !name.is_empty()).collect()
}

/// A name of letters, digits and hyphens that reminds of another one.
pub(crate) fn stem(text: &str) -> String {
    let plain = |character: char| match character.is_ascii_alphanumeric() {
        true => character.to_ascii_lowercase(),
        false => '-',
    };
    let stem: String = text.chars().map(plain).take(STEM_CHARS_MAX).collect();
    stem.trim_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_has_the_unit_that_is_meant() {
        for (text, mib) in
            [("512M", 512), ("2G", 2_048), ("2GiB", 2_048), ("2048", 2_048), ("1.5g", 1_536), ("1GB", 954)]
        {
            assert_eq!(memory(text), Ok(mib), "{text}");
        }
        for (text, bytes) in [("20G", 20 << 30), ("20", 20 << 30), ("1.5T", 3 << 39), ("1000000B", 1_000_448)]
        {
            assert_eq!(disk(text), Ok(bytes), "{text}");
        }
        for wrong in ["", "0", "-1G", "2 G B", "large", "21474836480"] {
            assert!(memory(wrong).is_err() && disk(wrong).is_err(), "{wrong}");
        }
        assert_eq!([shown(2 << 30), shown(3 << 29), shown(512 << 20)], ["2 GiB", "1.50 GiB", "512 MiB"]);
    }

    #[test]
    fn port_gets_what_stands_behind_its_network() {
        let typed = interface("shop,address=10.0.0.5,group=web,group=ssh").unwrap();
        assert_eq!((typed.network.as_str(), typed.address.as_str()), ("shop", "10.0.0.5"));
        assert_eq!(typed.security_groups, ["web", "ssh"]);
        assert!(interface("shop").is_ok());
        for wrong in ["", "address=10.0.0.5", "shop,10.0.0.5", "shop,address=web", "shop,group=", "shop,"] {
            assert!(interface(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn nothing_is_no_tag() {
        let typed = ["team=web", "", "new"].map(|text| tag(text).unwrap()).to_vec();
        let expected =
            [("team", "web"), ("new", "")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(tags(typed), HashMap::from(expected));
        assert!(tag("=web").is_err());
    }

    #[test]
    fn instance_boots_from_an_image_a_volume_or_a_template() {
        assert_eq!(source("debian"), Ok(Source::Image("debian".to_owned())));
        assert_eq!(source("volume:data"), Ok(Source::Volume("data".to_owned())));
        assert_eq!(source("template:web"), Ok(Source::Template("web".to_owned())));
        assert!(["", "volume:", "template:"].iter().all(|text| source(text).is_err()));
    }

    #[test]
    fn name_is_made_of_letters_digits_and_hyphens() {
        assert_eq!([stem("ada@laptop"), stem("id_RSA "), stem("日本")], ["ada-laptop", "id-rsa", ""]);
    }
}
