//! `photon dns zone import`: uploads a zone file and its includes, and shows the server's progress.
//!
//! Files are opened by the CLI with the user's permissions, never by the server. The command waits as long as
//! the server keeps reporting progress.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use flashdns_proto::v1;
use photon_client::dns::{follow, with_timeout};
use tonic::Request;

use super::{absolute, key_file};
use crate::{connect::FlashDns, output::remark};

/// The maximum number of files that a zone file may include.
const INCLUDED_MAX: usize = 1000;

/// The slowest upload rate that the timeout allows for.
const UPLOAD_BYTES_PER_S_MIN: usize = 1 << 20;

/// Arguments of `photon dns zone import`.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Zone name. The zone is created if it does not exist.
    zone: String,
    /// Zone file in the format of BIND, NSD, Knot and provider exports.
    #[arg(required_unless_present = "from")]
    file: Option<PathBuf>,
    /// Fetch the zone from this name server by AXFR instead of reading a file.
    #[arg(long, value_name = "HOST[:PORT]", conflicts_with = "file")]
    from: Option<String>,
    /// TSIG key for --from, in BIND's or Knot's format.
    #[arg(long, value_name = "FILE", requires = "from", conflicts_with = "file")]
    key_file: Option<PathBuf>,
    /// Keep the zone's SOA and name servers, ignoring those in the file.
    #[arg(long, conflicts_with = "replace_apex")]
    keep_apex: bool,
    /// Use the file's SOA and name servers, even if they are another provider's.
    #[arg(long)]
    replace_apex: bool,
    /// Comment for the change log.
    #[arg(long, default_value = "")]
    comment: String,
}

/// Imports a zone and returns the server's final message, which contains the zone and any notes.
pub(super) async fn run(
    import: Import,
    client: &FlashDns,
    idle_timeout: Duration,
) -> Result<v1::ImportZoneFileResponse> {
    let error_context = || format!("zone {} was not imported", import.zone);

    let apex = match (import.keep_apex, import.replace_apex) {
        (true, _) => v1::Apex::Zone,
        (_, true) => v1::Apex::File,
        _ => v1::Apex::Auto,
    };
    let name = absolute(&import.zone);
    let comment = import.comment;
    let apex = apex.into();
    let mut zones = client.zones();
    let response = if let Some(file) = &import.file {
        let (zone_file, included) = read_with_includes(file)?;
        let bytes = zone_file.len() + included.iter().map(|file| file.text.len()).sum::<usize>();
        let request =
            v1::ImportZoneFileRequest { name, zone_file: zone_file.into(), comment, apex, included };
        let upload_timeout = idle_timeout + Duration::from_secs((bytes / UPLOAD_BYTES_PER_S_MIN) as u64);
        with_timeout(upload_timeout, zones.import_zone_file(Request::new(request))).await
    } else {
        let key = import.key_file.as_deref().map(key_file::read).transpose()?;
        let request = v1::ImportZoneTransferRequest {
            name,
            primary: import.from.unwrap_or_default(),
            key,
            comment,
            apex,
        };
        with_timeout(idle_timeout, zones.import_zone_transfer(Request::new(request))).await
    };
    let response = response.with_context(error_context)?;
    follow(response.into_inner(), idle_timeout).await.with_context(error_context)
}

/// Reads a zone file and, recursively, its includes, which are named as in their `$INCLUDE` directives.
fn read_with_includes(file: &Path) -> Result<(Vec<u8>, Vec<v1::IncludedFile>)> {
    let open =
        |path: &Path| std::fs::read(path).with_context(|| format!("{} cannot be read", path.display()));
    let text = open(file)?;
    let dir = file.parent().unwrap_or_else(|| Path::new(""));
    let mut contents: BTreeMap<String, Vec<u8>> = BTreeMap::new();
    let mut names = parse_includes(&text);
    while let Some(name) = names.pop() {
        if contents.contains_key(&name) {
            continue;
        }
        ensure!(contents.len() < INCLUDED_MAX, "{} includes more than {INCLUDED_MAX} files", file.display());
        let path = dir.join(&name);
        let text = open(&path).with_context(|| format!("{} includes {name}", file.display()))?;
        remark(&format!("included {}", path.display()));
        names.extend(parse_includes(&text));
        contents.insert(name, text);
    }
    let file = |(name, text): (String, Vec<u8>)| v1::IncludedFile { name, text: text.into() };
    Ok((text, contents.into_iter().map(file).collect()))
}

/// Returns the file names in a zone file's `$INCLUDE` directives.
fn parse_includes(text: &[u8]) -> Vec<String> {
    let name = |line: &[u8]| {
        let line = String::from_utf8_lossy(line);
        let (directive, rest) = line.split_once([' ', '\t'])?;
        let rest = directive.eq_ignore_ascii_case("$INCLUDE").then_some(rest)?.trim_start();
        let quoted = rest.strip_prefix('"').and_then(|rest| rest.split('"').next());
        let bare = || rest.split([' ', '\t', '\r', ';']).next().unwrap_or_default();
        Some(quoted.unwrap_or_else(bare).to_owned()).filter(|name| !name.is_empty())
    };
    text.split(|&octet| octet == b'\n').filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_include_syntax_variants() {
        let text = b"$TTL 1h\n$INCLUDE a.zone\r\n$include \"b c.zone\" sub ; why\n; $INCLUDE no\nx TXT \"$INCLUDE no\"\n$INCLUDE\td;x\n";
        assert_eq!(parse_includes(text), ["a.zone", "b c.zone", "d"]);
    }

    #[test]
    fn includes_resolve_against_main_file_and_load_once() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("main", "$INCLUDE one\n$INCLUDE two\n");
        write("one", "$INCLUDE two\n");
        write("two", "$INCLUDE one\n");
        let (_, included) = read_with_includes(&dir.path().join("main")).unwrap();
        assert_eq!(included.iter().map(|file| file.name.as_str()).collect::<Vec<_>>(), ["one", "two"]);
        write("main", "$INCLUDE three\n");
        let error = format!("{:#}", read_with_includes(&dir.path().join("main")).unwrap_err());
        assert!(error.contains("includes three") && error.contains("cannot be read"), "{error}");
    }
}
