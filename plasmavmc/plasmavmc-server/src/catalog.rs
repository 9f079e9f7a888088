//! The catalog of images that the cloud downloads on request. Only operators choose its addresses.

mod checksums;
mod download;

use std::collections::BTreeSet;

use plasmavmc_proto::v1::{self, UpdateCatalogRequest};
pub(crate) use plasmavmc_records::catalog::{CatalogEntry, CatalogRecord};

pub(crate) use self::download::Downloads;
use crate::spec::{InvalidField, quoted, validate_text};

const ENTRIES_MAX: usize = 200;
const NAME_BYTES_MAX: usize = 63;
const URL_BYTES_MAX: usize = 1_000;
/// The command line takes these for other boot sources.
const RESERVED_PREFIXES: [&str; 2] = ["volume", "template"];

/// Returns the entries in effect.
pub(crate) fn entries(record: &CatalogRecord) -> Vec<CatalogEntry> {
    record.entries.clone().unwrap_or_else(built_in)
}

fn built_in() -> Vec<CatalogEntry> {
    let entry = |name: String, description: String, dir: String, file: String, checksums: &str| {
        CatalogEntry::new(&name, &description, &format!("{dir}/{file}"), &format!("{dir}/{checksums}"))
    };
    let mut entries = Vec::new();
    for (version, codename) in [("13", "trixie"), ("12", "bookworm")] {
        entries.push(entry(
            format!("debian:{version}"),
            format!("Debian {version}"),
            format!("https://cloud.debian.org/images/cloud/{codename}/latest"),
            format!("debian-{version}-genericcloud-amd64.qcow2"),
            "SHA512SUMS",
        ));
    }
    for (version, codename) in [("26.04", "resolute"), ("24.04", "noble")] {
        entries.push(entry(
            format!("ubuntu:{version}"),
            format!("Ubuntu {version} LTS"),
            format!("https://cloud-images.ubuntu.com/releases/{codename}/release"),
            format!("ubuntu-{version}-server-cloudimg-amd64.img"),
            "SHA256SUMS",
        ));
    }
    for version in ["10", "9"] {
        entries.push(entry(
            format!("almalinux:{version}"),
            format!("AlmaLinux OS {version}"),
            format!("https://repo.almalinux.org/almalinux/{version}/cloud/x86_64/images"),
            format!("AlmaLinux-{version}-GenericCloud-latest.x86_64.qcow2"),
            "CHECKSUM",
        ));
    }
    entries
}

/// Returns an entry with the addresses that are really fetched.
pub(crate) fn resolve(record: &CatalogRecord, name: &str) -> Option<CatalogEntry> {
    let mut entry = entries(record).into_iter().find(|entry| entry.name.eq_ignore_ascii_case(name))?;
    if !record.mirror.is_empty() {
        for url in [&mut entry.url, &mut entry.checksums_url] {
            let (_, location) = url.split_once("://")?;
            *url = format!("{}/{location}", record.mirror);
        }
    }
    Some(entry)
}

/// Applies a request to the record.
pub(crate) fn update(
    request: &UpdateCatalogRequest,
    mut record: CatalogRecord,
) -> Result<CatalogRecord, InvalidField> {
    if let Some(mirror) = &request.mirror {
        if !mirror.is_empty() {
            validate_url("mirror", mirror)?;
        }
        mirror.trim_end_matches('/').clone_into(&mut record.mirror);
    }
    match (&request.entries, request.restores_built_in) {
        (Some(_), true) => return Err(InvalidField::new("entries", "a list", "none with restores_built_in")),
        (Some(list), false) => record.entries = Some(validate_entries(&list.entries)?),
        (None, true) => record.entries = None,
        (None, false) => {}
    }
    Ok(record)
}

fn validate_entries(requested: &[v1::CatalogEntry]) -> Result<Vec<CatalogEntry>, InvalidField> {
    if requested.len() > ENTRIES_MAX {
        return Err(InvalidField::new("entries", requested.len(), format!("at most {ENTRIES_MAX}")));
    }
    let mut names = BTreeSet::new();
    let mut entries = Vec::new();
    for v1::CatalogEntry { name, description, url, checksums_url } in requested {
        if !is_valid_name(name) || !names.insert(name) {
            let accepted = "a unique name such as debian:13, of lowercase letters, digits, dots and hyphens";
            return Err(InvalidField::new("name", quoted(name), accepted));
        }
        validate_url("url", url)?;
        validate_url("checksums_url", checksums_url)?;
        entries.push(CatalogEntry::new(
            name,
            &validate_text("description", description)?,
            url,
            checksums_url,
        ));
    }
    Ok(entries)
}

fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-');
    let is_part = |part: &str| !part.is_empty() && part.bytes().all(is_allowed);
    let Some((system, version)) = name.split_once(':') else { return false };
    name.len() <= NAME_BYTES_MAX
        && is_part(system)
        && is_part(version)
        && !RESERVED_PREFIXES.contains(&system)
}

/// The error omits the address, which may hold a password.
fn validate_url(field: &str, url: &str) -> Result<(), InvalidField> {
    let location = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://")).unwrap_or_default();
    if location.is_empty() || url.len() > URL_BYTES_MAX || !url.bytes().all(|byte| byte.is_ascii_graphic()) {
        let accepted =
            format!("an http:// or https:// address of at most {URL_BYTES_MAX} bytes, without spaces");
        return Err(InvalidField::new(field, "this address", accepted));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing(name: &str, url: &str) -> UpdateCatalogRequest {
        let checksums_url = "https://example.org/SHA256SUMS".to_owned();
        let entry = v1::CatalogEntry {
            name: name.to_owned(),
            url: url.to_owned(),
            checksums_url,
            ..Default::default()
        };
        UpdateCatalogRequest {
            entries: Some(v1::CatalogEntries { entries: vec![entry] }),
            ..Default::default()
        }
    }

    #[test]
    fn mirror_replaces_the_scheme_of_both_addresses() {
        let request =
            UpdateCatalogRequest { mirror: Some("http://10.0.0.9/m/".to_owned()), ..Default::default() };
        let record = update(&request, CatalogRecord::default()).unwrap();

        let entry = resolve(&record, "Debian:13").unwrap();

        let dir = "http://10.0.0.9/m/cloud.debian.org/images/cloud/trixie/latest";
        assert_eq!(entry.url, format!("{dir}/debian-13-genericcloud-amd64.qcow2"));
        assert_eq!(entry.checksums_url, format!("{dir}/SHA512SUMS"));
    }

    #[test]
    fn entries_replace_the_built_in_ones_until_those_are_restored() {
        let record =
            update(&listing("shop:1", "https://example.org/shop.raw"), CatalogRecord::default()).unwrap();
        assert!(resolve(&record, "shop:1").is_some() && resolve(&record, "debian:13").is_none());
        let restore = UpdateCatalogRequest { restores_built_in: true, ..Default::default() };
        assert_eq!(update(&restore, record).unwrap(), CatalogRecord::default());
        assert!(built_in().iter().all(|entry| is_valid_name(&entry.name)));
    }

    #[test]
    fn invalid_names_and_addresses_are_rejected() {
        let url = "https://example.org/a";
        for (name, url) in [
            ("debian", url),
            ("../a:1", url),
            ("volume:1", url),
            ("a:1", "file:///etc/hosts"),
            ("a:1", "http://a b"),
        ] {
            assert!(update(&listing(name, url), CatalogRecord::default()).is_err(), "{name} {url}");
        }
    }
}
