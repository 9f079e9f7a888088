//! Checks of pagination and continuation tokens.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::try_join;

use super::case::{Case, CheckResult, Violation, delete, ensure, json, put, scan_all};
use crate::{Record, StoreError, Token, Write};

/// Number of records that exist in every generation.
const FIXED: u32 = 40;
/// Number of records that exist in only some generations.
const TRANSIENT: u32 = 20;

fn fixed_key(case: &Case<'_>, number: u32) -> String {
    case.key(&format!("{number:03}"))
}

fn transient_key(case: &Case<'_>, number: u32) -> String {
    case.key(&format!("{number:03}-passing"))
}

/// Whether a transient record exists in a generation.
fn exists_in(generation: u32, number: u32) -> bool {
    (generation + number).is_multiple_of(3)
}

/// The batch that writes one generation.
fn generation_writes(case: &Case<'_>, generation: u32) -> Vec<Write> {
    let value = generation.to_string();
    let mut writes: Vec<Write> = (0..FIXED).map(|number| put(&fixed_key(case, number), &value)).collect();
    writes.extend((0..TRANSIENT).map(|number| {
        let key = transient_key(case, number);
        if exists_in(generation, number) { put(&key, &value) } else { delete(&key) }
    }));
    writes
}

/// The keys of a generation, in order.
fn keys(case: &Case<'_>, generation: u32) -> Vec<String> {
    let present = (0..TRANSIENT).filter(|number| exists_in(generation, *number));
    let mut keys: Vec<String> = present.map(|number| transient_key(case, number)).collect();
    keys.extend((0..FIXED).map(|number| fixed_key(case, number)));
    keys.sort_unstable();
    keys
}

/// Scans while a writer keeps replacing, creating and deleting records.
pub(super) async fn scan_pages_share_one_revision(case: &Case<'_>) -> CheckResult {
    case.write(generation_writes(case, 0)).await?;
    let done = AtomicBool::new(false);
    let write = async {
        let mut number = 0;
        while !done.load(Ordering::Relaxed) {
            number += 1;
            case.write(generation_writes(case, number)).await?;
        }
        Ok::<_, Violation>(())
    };
    let read = async {
        let other = case.connect().await?;
        for limit in [7, 1, 13, 3, 50, 7, 10, 2] {
            let records = scan_all(other.as_ref(), &case.prefix, limit).await?;
            check_single_generation(case, &records)?;
        }
        done.store(true, Ordering::Relaxed);
        Ok(())
    };
    try_join(write, read).await.map(|_both| ())
}

fn check_single_generation(case: &Case<'_>, records: &[Record]) -> CheckResult {
    let first = records.first().ok_or_else(|| Violation::new("nothing was scanned"))?;
    let text: Result<String, _> = serde_json::from_slice(&first.value);
    let number = text.ok().and_then(|text| text.parse().ok());
    let number = number.ok_or_else(|| Violation::new(format!("never written: {first:?}")))?;
    let other =
        records.iter().find(|record| (&record.value, record.version) != (&first.value, first.version));
    ensure!(other.is_none(), "{first:?} and {other:?} are of different revisions");
    let found: Vec<&String> = records.iter().map(|record| &record.key).collect();
    let expected = keys(case, number);
    ensure!(
        found.iter().copied().eq(&expected),
        "generation {number} has the keys {expected:?}, scanned {found:?}"
    );
    Ok(())
}

async fn first_page_token(case: &Case<'_>, prefix: &str) -> Result<Token, Violation> {
    let writes = (0..6).map(|number| put(&format!("{prefix}{number}"), "x")).collect();
    case.write(writes).await?;
    let page = case.store.scan(prefix, 2, None).await?;
    page.next.ok_or_else(|| Violation::new("2 of 6 records, but no token for the rest"))
}

/// The scan must fail instead of continuing at another revision.
pub(super) async fn compacted_token_is_too_old(case: &Case<'_>) -> CheckResult {
    let token = first_page_token(case, &case.prefix).await?;
    let mut last = case.put(&case.key("0"), "newer").await?;
    for number in 0..5 {
        last = case.put(&case.key("3"), &format!("newer {number}")).await?;
    }
    case.harness.compact(last).await?;
    let last = case.put(&case.key("0"), "newest").await?;
    let store = case.connect().await?;
    let page = store.scan(&case.prefix, 2, Some(&token)).await;
    ensure!(matches!(page, Err(StoreError::TooOld { .. })), "a token from before {last} returned {page:?}");
    let found = scan_all(store.as_ref(), &case.prefix, 2).await?;
    let is_newest = found.first().is_some_and(|record| record.value == json("newest"));
    ensure!(found.len() == 6 && is_newest, "listed again: {found:?}");
    Ok(())
}

/// Such a token would resume the scan at an unrelated key.
pub(super) async fn token_of_another_scan_is_refused(case: &Case<'_>) -> CheckResult {
    let token = first_page_token(case, &case.key("one/")).await?;
    case.put(&case.key("two/x"), "x").await?;
    let page = case.store.scan(&case.key("two/"), 2, Some(&token)).await;
    ensure!(matches!(page, Err(StoreError::Invalid { .. })), "a token for another prefix returned {page:?}");
    let text = token.to_string();
    let result: Result<Token, _> = text.parse();
    let parsed_token = result.map_err(|_malformed| Violation::new(format!("{text} does not parse")))?;
    let page = case.store.scan(&case.key("one/"), 100, Some(&parsed_token)).await?;
    ensure!(page.records.len() == 4, "2 of 6 records were read, the token returned {page:?}");
    Ok(())
}
