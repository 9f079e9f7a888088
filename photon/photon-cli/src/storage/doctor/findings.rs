//! Formats findings as text and JSON. Pure.

use indicatif::{HumanBytes, HumanCount};
use lightningstor_proto::v1::{DiskFindings, ExamineResponse, Findings, UnreadableObject};
use photon_runtime::output::Row;
use serde::Serialize;
use serde_json::{Value, json};

/// A table row: a problem, its location and the suggested fix.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    place: String,
    found: String,
    advice: String,
}

impl Row for Finding {
    const COLUMNS: &'static [&'static str] = &["WHERE", "FOUND", "FIX"];

    fn cells(&self) -> Vec<String> {
        vec![self.place.clone(), self.found.clone(), self.advice.clone()]
    }
}

/// Returns one short phrase per kind of problem, for the summary line. Empty if the storage is healthy.
pub(super) fn summarize_problems(findings: &Findings) -> Vec<String> {
    let unreachable_disks = findings.disks.iter().filter(|disk| !disk.error.is_empty()).count() as u64;
    let mut problems = Vec::new();
    if findings.unreadable_objects > 0 {
        problems.push(format!("{} cannot be read", HumanCount(findings.unreadable_objects)));
    }
    if findings.weakened_objects > 0 {
        let count = HumanCount(findings.weakened_objects);
        problems.push(format!("{count} with reduced redundancy"));
    }
    let disks_with_warnings = findings.disks.iter().filter(|disk| !disk.warnings.is_empty()).count() as u64;
    if disks_with_warnings > 0 {
        problems.push(pluralize(disks_with_warnings, "disk is full or damaged", "disks are full or damaged"));
    }
    if unreachable_disks > 0 {
        problems.push(pluralize(unreachable_disks, "disk is unreachable", "disks are unreachable"));
    }
    if findings.left_over_data > 0 {
        problems.push(pluralize(findings.left_over_data, "data item is orphaned", "data items are orphaned"));
    }
    problems
}

fn pluralize(count: u64, singular: &str, plural: &str) -> String {
    format!("{} {}", HumanCount(count), if count == 1 { singular } else { plural })
}

/// Returns a row for each finding, with its suggested fix.
pub(super) fn rows(findings: &Findings) -> Vec<Finding> {
    let mut rows: Vec<_> = findings.unreadable.iter().map(|object| unreadable(name(object))).collect();
    let unlisted_count = findings.unreadable_objects.saturating_sub(findings.unreadable.len() as u64);
    if unlisted_count > 0 {
        rows.push(unreadable(pluralize(unlisted_count, "other object", "other objects")));
    }
    rows.extend(findings.disks.iter().flat_map(disk_rows));
    if findings.weakened_objects > 0 && findings.disks.iter().all(|disk| disk.lacking_objects == 0) {
        let objects = pluralize(findings.weakened_objects, "object", "objects");
        rows.push(finding(
            "all disks",
            format!("keep {objects} on too few nodes or disks"),
            "wait while `photon storage status` shows data being filled or re-encoded; otherwise add disks",
        ));
    }
    if findings.left_over_data > 0 {
        let data = pluralize(findings.left_over_data, "data item", "data items");
        let problem = format!("{data} without a record, {}", HumanBytes(findings.left_over_bytes));
        rows.push(finding("all disks", problem, "recover or discard them: photon storage orphan list"));
    }
    if findings.old_uploads > 0 {
        let uploads = pluralize(findings.old_uploads, "multipart upload", "multipart uploads");
        let problem =
            format!("{uploads}, started more than a day ago, {}", HumanBytes(findings.old_upload_bytes));
        rows.push(finding("uploads", problem, "abort them, or have a lifecycle rule do it"));
    }
    rows
}

fn finding(location: impl Into<String>, problem: impl Into<String>, advice: impl Into<String>) -> Finding {
    Finding { place: location.into(), found: problem.into(), advice: advice.into() }
}

fn unreadable(location: String) -> Finding {
    let advice = "bring back any unreachable disks, or run: photon restore BACKUP --bucket NAME";
    finding(location, "cannot be read: too few shards or replicas are available", advice)
}

fn name(object: &UnreadableObject) -> String {
    let UnreadableObject { bucket, key, version, upload_id } = object;
    match (version.as_str(), upload_id.as_str()) {
        ("null", _) | ("", "") => format!("{bucket}/{key}"),
        ("", upload) => format!("{bucket}/{key}, upload {upload}"),
        (version, _) => format!("{bucket}/{key}, version {version}"),
    }
}

/// Returns the rows for one disk.
fn disk_rows(disk: &DiskFindings) -> Vec<Finding> {
    let DiskFindings { id, address, error, lacking_objects, damaged_blocks, warnings, folder } = disk;
    let location = match folder.as_str() {
        "" => format!("disk {id} at {address}"),
        folder => format!("disk {id} ({folder}) at {address}"),
    };
    let mut findings = Vec::new();
    if !error.is_empty() {
        let advice = format!(
            "start its process; if its node is lost, first: `photon node remove NAME`; for a lost disk: photon storage disk remove {id}"
        );
        findings.push(finding(&location, format!("is unreachable: {error}"), advice));
    } else if *lacking_objects > 0 {
        let problem = format!("is missing data of {}", pluralize(*lacking_objects, "object", "objects"));
        findings.push(finding(
            &location,
            problem,
            "it is repaired from other disks within an hour, if it has free space",
        ));
    }
    for warning in warnings {
        let (problem, advice) = warning.split_once("; ").unwrap_or((warning, ""));
        findings.push(finding(&location, problem, advice));
    }
    if *damaged_blocks > 0 {
        let problem = pluralize(*damaged_blocks, "block was damaged", "blocks were damaged");
        findings.push(finding(&location, problem, "replace the disk if there are more next time"));
    }
    findings
}

/// Returns the findings as JSON.
pub(super) fn to_json(response: &ExamineResponse, findings: &Findings) -> Value {
    let unreadable = findings.unreadable.iter().map(|object| {
        let UnreadableObject { bucket, key, version, upload_id } = object;
        json!({ "bucket": bucket, "key": key, "version": version, "upload_id": upload_id })
    });
    let disks = findings.disks.iter().map(|disk| {
        let DiskFindings { id, address, error, lacking_objects, damaged_blocks, warnings, folder } = disk;
        json!({
            "id": id, "address": address, "folder": folder, "error": error,
            "lacking_objects": lacking_objects, "damaged_blocks": damaged_blocks, "warnings": warnings,
        })
    });
    json!({
        "objects": response.objects,
        "bytes": response.bytes,
        "unreadable_objects": findings.unreadable_objects,
        "unreadable": unreadable.collect::<Vec<_>>(),
        "weakened_objects": findings.weakened_objects,
        "disks": disks.collect::<Vec<_>>(),
        "left_over_data": findings.left_over_data,
        "left_over_bytes": findings.left_over_bytes,
        "old_uploads": findings.old_uploads,
        "old_upload_bytes": findings.old_upload_bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_render_as_rows_and_summary() {
        let object = |version: &str| UnreadableObject {
            bucket: "backups".to_owned(),
            key: "a/b".to_owned(),
            version: version.to_owned(),
            upload_id: String::new(),
        };
        let disk = |id: &str, error: &str| DiskFindings {
            warnings: Vec::new(),
            folder: if error.is_empty() { "/mnt/2" } else { "" }.to_owned(),
            id: id.to_owned(),
            address: "https://s1:7202".to_owned(),
            error: error.to_owned(),
            lacking_objects: 4,
            damaged_blocks: 0,
        };
        let findings = Findings {
            unreadable_objects: 1_234,
            unreadable: vec![object("null"), object("01")],
            weakened_objects: 2,
            disks: vec![disk("d1", "away"), disk("d2", "")],
            left_over_data: 1,
            left_over_bytes: 2 << 20,
            ..Findings::default()
        };
        let problems = summarize_problems(&findings).join(", ");
        let expected = "1,234 cannot be read, 2 with reduced redundancy, 1 disk is unreachable, \
                     1 data item is orphaned";
        assert_eq!(problems, expected);
        let rows: Vec<_> =
            rows(&findings).into_iter().map(|row| format!("{}: {}", row.place, row.found)).collect();
        let lost = "cannot be read: too few shards or replicas are available";
        assert_eq!(
            rows,
            [
                format!("backups/a/b: {lost}"),
                format!("backups/a/b, version 01: {lost}"),
                format!("1,232 other objects: {lost}"),
                "disk d1 at https://s1:7202: is unreachable: away".to_owned(),
                "disk d2 (/mnt/2) at https://s1:7202: is missing data of 4 objects".to_owned(),
                "all disks: 1 data item without a record, 2.00 MiB".to_owned(),
            ]
        );
    }

    #[test]
    fn old_uploads_are_listed_but_not_problems() {
        let findings = Findings { old_uploads: 1, ..Findings::default() };
        assert_eq!((rows(&findings).len(), summarize_problems(&findings).len()), (1, 0));
    }
}
