//! Promises about scans of a part: which keys, how much of their values, and what is folded.

use bytes::Bytes;
use rand::seq::IndexedRandom as _;

use super::case::{Case, Kept, Violation, keep, put};
use crate::{Page, Scan, StoreError};

/// Names of records, in order. Some begin alike, have several delimiters, or end with one.
const NAMES: [&str; 16] = [
    "a",
    "a/",
    "a//b",
    "a/1",
    "a/1/x",
    "a/2",
    "a/é/x",
    "a0",
    "b",
    "b/1",
    "b/2/3",
    "z",
    "é/1",
    "é/2",
    "é0",
    "\u{10ffff}/\u{10ffff}",
];
const BEGINS: [&str; 6] = ["", "a", "a/", "é", "\u{10ffff}", "nothing"];
const FROM: [&str; 6] = ["", "a", "a/15", "b/2", "z\0", "\u{10ffff}"];
const DELIMITERS: [Option<&str>; 6] = [None, Some("/"), Some("/"), Some("//"), Some("é"), Some("/1")];
const LIMITS: [usize; 5] = [0, 1, 2, 3, 7];
/// Of what can be asked, so much is.
const SCANS: usize = 60;

/// What a scan tells: keys, and what others are folded to.
type ScanResult = (Vec<String>, Vec<String>);

/// What has to be told of the names.
fn wanted(case: &Case<'_>, scan: &Scan) -> ScanResult {
    let (mut keys, mut folded) = (Vec::new(), Vec::new());
    let behind = scan.prefix.len() + scan.begins.len();
    for key in NAMES.iter().map(|name| case.key(name)) {
        if !key[scan.prefix.len()..].starts_with(&scan.begins) || key.as_bytes() < &scan.from[..] {
            continue;
        }
        let delimiter = scan.delimiter.as_deref();
        match delimiter.and_then(|delimiter| Some(key[behind..].find(delimiter)? + delimiter.len())) {
            Some(end) => folded.push(key[..behind + end].to_owned()),
            None => keys.push(key),
        }
    }
    folded.dedup();
    (keys, folded)
}

/// What all pages of a scan tell.
async fn told(case: &Case<'_>, scan: &Scan) -> Result<ScanResult, Violation> {
    let (mut keys, mut folded, mut token) = (Vec::new(), Vec::new(), None);
    loop {
        let Page { records, folded: some, next, .. } = match case.store.page(scan, token.as_ref()).await {
            Err(StoreError::Unavailable { .. }) => {
                tokio::time::sleep(super::case::PAUSE).await;
                continue;
            }
            answer => answer?,
        };
        let told = records.len() + some.len();
        keep!(scan.limit == 0 || told <= scan.limit, "{told} entries in a page of {scan:?}");
        keep!(told > 0 || next.is_none(), "an empty page of {scan:?} that is not the last");
        keys.extend(records.into_iter().map(|record| record.key));
        folded.extend(some);
        token = next;
        if token.is_none() {
            return Ok((keys, folded));
        }
    }
}

/// From any key on, of names that begin alike, and folded at any text: each key once, or what it is folded to.
pub(super) async fn part_of_a_prefix_is_scanned_and_folded(case: &Case<'_>) -> Kept {
    let names = NAMES.iter().map(|name| put(&case.key(name), "x")).collect();
    case.write(names).await?;
    let mut random = case.random();
    for _ in 0..SCANS {
        let from = FROM.choose(&mut random).filter(|from| !from.is_empty());
        let scan = Scan {
            prefix: case.folder.clone(),
            begins: (*BEGINS.choose(&mut random).unwrap_or(&"")).to_owned(),
            from: from.map(|from| Bytes::from(case.key(from))).unwrap_or_default(),
            limit: LIMITS.choose(&mut random).copied().unwrap_or(0),
            delimiter: DELIMITERS.choose(&mut random).copied().flatten().map(str::to_owned),
            value_bytes_max: None,
        };
        let (told, wanted) = (told(case, &scan).await?, wanted(case, &scan));
        keep!(told == wanted, "{scan:?} told {told:?}, not {wanted:?}");
    }
    Ok(())
}

/// As many bytes as are asked for, and no fewer.
pub(super) async fn beginnings_of_values_are_scanned(case: &Case<'_>) -> Kept {
    case.write(vec![put(&case.key("long"), "abcdefgh"), put(&case.key("short"), "a")]).await?;
    for (value_bytes_max, wanted) in
        [(Some(0), ["", ""]), (Some(4), ["\"abc", "\"a\""]), (None, ["\"abcdefgh\"", "\"a\""])]
    {
        let scan = Scan { value_bytes_max, ..Scan::under(&*case.folder) };
        let page = case.store.page(&scan, None).await?;
        let found: Vec<&Bytes> = page.records.iter().map(|record| &record.value).collect();
        keep!(found == wanted, "of values of which {value_bytes_max:?} bytes are wanted, {found:?} came");
    }
    Ok(())
}
