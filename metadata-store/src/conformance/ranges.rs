//! Checks of scan options: key ranges, value truncation and grouping by delimiter.

use bytes::Bytes;
use rand::seq::IndexedRandom as _;

use super::case::{Case, CheckResult, Violation, ensure, put};
use crate::{Page, Scan, StoreError};

/// Sorted record names. Some share a prefix, contain several delimiters or end with one.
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
const NAME_PREFIXES: [&str; 6] = ["", "a", "a/", "é", "\u{10ffff}", "nothing"];
const START_KEYS: [&str; 6] = ["", "a", "a/15", "b/2", "z\0", "\u{10ffff}"];
const DELIMITERS: [Option<&str>; 6] = [None, Some("/"), Some("/"), Some("//"), Some("é"), Some("/1")];
const LIMITS: [usize; 5] = [0, 1, 2, 3, 7];
/// Number of random option combinations to try.
const SCANS: usize = 60;

/// The keys and the common prefixes that a scan returns.
type ScanResult = (Vec<String>, Vec<String>);

/// Computes the result that `scan` must return for [`NAMES`].
fn expected_result(case: &Case<'_>, scan: &Scan) -> ScanResult {
    let mut keys = Vec::new();
    let mut common_prefixes = Vec::new();
    let offset = scan.prefix.len() + scan.begins.len();
    for key in NAMES.iter().map(|name| case.key(name)) {
        if !key[scan.prefix.len()..].starts_with(&scan.begins) || key.as_bytes() < &scan.from[..] {
            continue;
        }
        let delimiter = scan.delimiter.as_deref();
        match delimiter.and_then(|delimiter| Some(key[offset..].find(delimiter)? + delimiter.len())) {
            Some(end) => common_prefixes.push(key[..offset + end].to_owned()),
            None => keys.push(key),
        }
    }
    common_prefixes.dedup();
    (keys, common_prefixes)
}

/// Reads and concatenates all pages of a scan.
async fn scan_all_pages(case: &Case<'_>, scan: &Scan) -> Result<ScanResult, Violation> {
    let mut keys = Vec::new();
    let mut common_prefixes = Vec::new();
    let mut token = None;
    loop {
        let Page { records, folded: page_prefixes, next, .. } =
            match case.store.page(scan, token.as_ref()).await {
                Err(StoreError::Unavailable { .. }) => {
                    tokio::time::sleep(super::case::RETRY_DELAY).await;
                    continue;
                }
                result => result?,
            };
        let entry_count = records.len() + page_prefixes.len();
        ensure!(scan.limit == 0 || entry_count <= scan.limit, "{entry_count} entries in a page of {scan:?}");
        ensure!(entry_count > 0 || next.is_none(), "an empty page of {scan:?} that is not the last");
        keys.extend(records.into_iter().map(|record| record.key));
        common_prefixes.extend(page_prefixes);
        token = next;
        if token.is_none() {
            return Ok((keys, common_prefixes));
        }
    }
}

/// For any start key, name prefix and delimiter, each key or its common prefix is returned exactly once.
pub(super) async fn scan_applies_range_and_delimiter(case: &Case<'_>) -> CheckResult {
    let writes = NAMES.iter().map(|name| put(&case.key(name), "x")).collect();
    case.write(writes).await?;
    let mut rng = case.rng();
    for _ in 0..SCANS {
        let from = START_KEYS.choose(&mut rng).filter(|from| !from.is_empty());
        let scan = Scan {
            prefix: case.prefix.clone(),
            begins: (*NAME_PREFIXES.choose(&mut rng).unwrap_or(&"")).to_owned(),
            from: from.map(|from| Bytes::from(case.key(from))).unwrap_or_default(),
            limit: LIMITS.choose(&mut rng).copied().unwrap_or(0),
            delimiter: DELIMITERS.choose(&mut rng).copied().flatten().map(str::to_owned),
            value_bytes_max: None,
        };
        let actual = scan_all_pages(case, &scan).await?;
        let expected = expected_result(case, &scan);
        ensure!(actual == expected, "{scan:?} returned {actual:?}, not {expected:?}");
    }
    Ok(())
}

/// Longer values are truncated to exactly `value_bytes_max`.
pub(super) async fn scan_truncates_values(case: &Case<'_>) -> CheckResult {
    case.write(vec![put(&case.key("long"), "abcdefgh"), put(&case.key("short"), "a")]).await?;
    for (value_bytes_max, expected) in
        [(Some(0), ["", ""]), (Some(4), ["\"abc", "\"a\""]), (None, ["\"abcdefgh\"", "\"a\""])]
    {
        let scan = Scan { value_bytes_max, ..Scan::under(&*case.prefix) };
        let page = case.store.page(&scan, None).await?;
        let found: Vec<&Bytes> = page.records.iter().map(|record| &record.value).collect();
        ensure!(found == expected, "a limit of {value_bytes_max:?} bytes returned {found:?}");
    }
    Ok(())
}
