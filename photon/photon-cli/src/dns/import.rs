//! `photon dns zone import`: reads a zone file, with the files that it includes, and shows how far the server is with it.
//!
//! Files are opened here, where the person who names them may read them, and never by the server. The command waits for as
//! long as the server says that it goes on.

use std::{
    collections::BTreeMap,
    io::IsTerminal as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use flashdns_proto::v1;
use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::timeout;
use tonic::{Request, Status};

use super::{absolute, key_file};
use crate::{connect::FlashDns, output::remark};

/// Files that one zone file may include.
const INCLUDED_MAX: usize = 1000;

/// Octets of a file that are sent in a second at least, or the server counts as gone.
const BYTES_A_SECOND: usize = 1 << 20;

/// How often it is told how far the import is where there is no terminal.
const TOLD_EVERY: Duration = Duration::from_secs(5);

/// What to import.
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
    /// TSIG key for --from, in BIND's format.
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

/// Imports a zone file; answers the zone and what there is to tell of it.
///
/// # Errors
/// When a file cannot be read, or the call's status.
pub(super) async fn run(
    import: Import,
    client: &FlashDns,
    idle_timeout: Duration,
) -> Result<v1::ImportZoneFileResponse> {
    let failed = || format!("zone {} was not imported", import.zone);

    let apex = match (import.keep_apex, import.replace_apex) {
        (true, _) => v1::Apex::Zone,
        (_, true) => v1::Apex::File,
        _ => v1::Apex::Auto,
    };
    let (name, comment, apex) = (absolute(&import.zone), import.comment, apex.into());
    let mut zones = client.zones();
    let begun = if let Some(file) = &import.file {
        let (zone_file, included) = read(file)?;
        let bytes = zone_file.len() + included.iter().map(|file| file.text.len()).sum::<usize>();
        let request =
            v1::ImportZoneFileRequest { name, zone_file: zone_file.into(), comment, apex, included };
        let sending = idle_timeout + Duration::from_secs((bytes / BYTES_A_SECOND) as u64);
        within(sending, zones.import_zone_file(Request::new(request))).await
    } else {
        let key = import.key_file.as_deref().map(key_file::read).transpose()?;
        let request = v1::ImportZoneTransferRequest {
            name,
            primary: import.from.unwrap_or_default(),
            key,
            comment,
            apex,
        };
        within(idle_timeout, zones.import_zone_transfer(Request::new(request))).await
    };
    let begun = begun.with_context(failed)?;
    let (mut news, mut screen) = (begun.into_inner(), Screen::new());
    loop {
        match within(idle_timeout, news.message()).await.with_context(failed)? {
            Some(message) if message.zone.is_some() => {
                screen.end();
                return Ok(message);
            }
            Some(message) => screen.show(message.stored, message.record_sets),
            None => {
                return Err(Status::unknown("the server ended the call without an answer"))
                    .with_context(failed);
            }
        }
    }
}

/// Waits for a word of the server, for as long as the person does.
async fn within<T>(limit: Duration, word: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let late = |_elapsed| {
        let seconds = limit.as_secs();
        Status::deadline_exceeded(format!(
            "no response from the server for {seconds} s; increase --timeout-s to wait longer"
        ))
    };
    timeout(limit, word).await.map_err(late)?
}

/// A zone file with all that it includes, by the names that it has for them.
fn read(file: &Path) -> Result<(Vec<u8>, Vec<v1::IncludedFile>)> {
    let open =
        |path: &Path| std::fs::read(path).with_context(|| format!("{} cannot be read", path.display()));
    let text = open(file)?;
    let folder = file.parent().unwrap_or_else(|| Path::new(""));
    let mut found: BTreeMap<String, Vec<u8>> = BTreeMap::new();
    let mut names = included(&text);
    while let Some(name) = names.pop() {
        if found.contains_key(&name) {
            continue;
        }
        ensure!(found.len() < INCLUDED_MAX, "{} includes more than {INCLUDED_MAX} files", file.display());
        let path = folder.join(&name);
        let text = open(&path).with_context(|| format!("{} includes {name}", file.display()))?;
        remark(&format!("included {}", path.display()));
        names.extend(included(&text));
        found.insert(name, text);
    }
    let file = |(name, text): (String, Vec<u8>)| v1::IncludedFile { name, text: text.into() };
    Ok((text, found.into_iter().map(file).collect()))
}

/// The files that the lines of a zone file name with `$INCLUDE`.
fn included(text: &[u8]) -> Vec<String> {
    let name = |line: &[u8]| {
        let line = String::from_utf8_lossy(line);
        let (word, rest) = line.split_once([' ', '\t'])?;
        let rest = word.eq_ignore_ascii_case("$INCLUDE").then_some(rest)?.trim_start();
        let quoted = rest.strip_prefix('"').and_then(|rest| rest.split('"').next());
        let bare = || rest.split([' ', '\t', '\r', ';']).next().unwrap_or_default();
        Some(quoted.unwrap_or_else(bare).to_owned()).filter(|name| !name.is_empty())
    };
    text.split(|&octet| octet == b'\n').filter_map(name).collect()
}

/// A bar on a terminal, and a line now and then elsewhere.
struct Screen {
    bar: Option<ProgressBar>,
    told: Instant,
}

impl Screen {
    fn new() -> Screen {
        let bar = std::io::stderr().is_terminal().then(|| ProgressBar::new(0));
        let style = ProgressStyle::with_template("{spinner} {wide_bar} {pos}/{len} record sets");
        if let (Some(bar), Ok(style)) = (&bar, style) {
            bar.set_style(style);
            bar.enable_steady_tick(Duration::from_millis(120));
        }
        Screen { bar, told: Instant::now() }
    }

    fn show(&mut self, stored: u64, all: u64) {
        match &self.bar {
            Some(bar) => {
                bar.set_length(all);
                bar.set_position(stored);
            }
            None if self.told.elapsed() >= TOLD_EVERY => {
                self.told = Instant::now();
                remark(&if all == 0 {
                    "the server is reading the zone".to_owned()
                } else {
                    format!("{stored} of {all} record sets are stored")
                });
            }
            None => (),
        }
    }

    fn end(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn included_files_are_found_however_they_are_written() {
        let text = b"$TTL 1h\n$INCLUDE a.zone\r\n$include \"b c.zone\" sub ; why\n; $INCLUDE no\nx TXT \"$INCLUDE no\"\n$INCLUDE\td;x\n";
        assert_eq!(included(text), ["a.zone", "b c.zone", "d"]);
    }

    #[test]
    fn files_are_read_from_the_folder_of_the_first_and_only_once() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        write("main", "$INCLUDE one\n$INCLUDE two\n");
        write("one", "$INCLUDE two\n");
        write("two", "$INCLUDE one\n");
        let (_, included) = read(&folder.path().join("main")).unwrap();
        assert_eq!(included.iter().map(|file| file.name.as_str()).collect::<Vec<_>>(), ["one", "two"]);
        write("main", "$INCLUDE three\n");
        let error = format!("{:#}", read(&folder.path().join("main")).unwrap_err());
        assert!(error.contains("includes three") && error.contains("cannot be read"), "{error}");
    }
}
