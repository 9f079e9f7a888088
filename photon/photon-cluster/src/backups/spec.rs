//! Validates backup targets and schedules. The limits keep all of them within one record.

use photon_join_proto::cloud::{BackupCheck, BackupResult, BackupSchedule, BackupTarget};
use photon_runtime::advice::invalid_request;
use tonic::Status;

use super::time_of_day::TimeOfDay;

/// The length of each list of names in a target's check.
pub const CHECKED_BACKUPS_MAX: usize = 4_000;
/// The lowest rate limit.
pub const RATE_BYTES_PER_S_MIN: u64 = 1 << 10;
const DAMAGE_BYTES_MAX: usize = 4 << 10;
const NAME_BYTES_MAX: usize = 80;
const TEXT_BYTES_MAX: usize = 1 << 10;
const PASSPHRASE_BYTES_MAX: usize = 4 << 10;
const CA_BYTES_MAX: usize = 16 << 10;
const SCOPE_BYTES_MAX: usize = 8 << 10;
const KEEP_MAX: u32 = 1_000;
const INTERVAL_S_MAX: u64 = 3_650 * 86_400;

fn require(field: &str, is_valid: bool, message: impl Into<String>) -> Result<(), Status> {
    if is_valid { Ok(()) } else { Err(invalid_request(field, message)) }
}

/// Checks the name of a backup target or schedule.
///
/// # Errors
/// `INVALID_ARGUMENT`, with the accepted syntax.
pub fn validate_backup_name(name: &str) -> Result<(), Status> {
    require(
        "name",
        name.len() <= NAME_BYTES_MAX
            && name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)),
        format!("a name has 1 to {NAME_BYTES_MAX} letters, digits or ._- and starts with a letter or digit"),
    )
}

/// Checks the fields of a target.
pub fn target(target: &BackupTarget) -> Result<(), Status> {
    validate_backup_name(&target.name)?;
    for (field, text, bytes_max) in [
        ("location", &target.location, TEXT_BYTES_MAX),
        ("repository_id", &target.repository_id, TEXT_BYTES_MAX),
        ("passphrase", &target.passphrase, PASSPHRASE_BYTES_MAX),
        ("endpoint", &target.endpoint, TEXT_BYTES_MAX),
        ("region", &target.region, TEXT_BYTES_MAX),
        ("access_key", &target.access_key, TEXT_BYTES_MAX),
        ("secret_key", &target.secret_key, TEXT_BYTES_MAX),
        ("ca_pem", &target.ca_pem, CA_BYTES_MAX),
    ] {
        require(field, text.len() <= bytes_max, format!("{field} is longer than {bytes_max} bytes"))?;
    }
    require("passphrase", !target.passphrase.is_empty(), "a target needs a passphrase")?;
    let has_account =
        [&target.endpoint, &target.access_key, &target.secret_key].iter().all(|text| !text.is_empty());
    require(
        "location",
        target.location.starts_with('/') || (target.location.starts_with("s3://") && has_account),
        "location must be an absolute directory, or s3://BUCKET/PREFIX with an endpoint and keys",
    )
}

pub(super) fn schedule(schedule: &BackupSchedule) -> Result<(), Status> {
    validate_backup_name(&schedule.name)?;
    require(
        "every_s",
        (1..=INTERVAL_S_MAX).contains(&schedule.every_s),
        "the interval must be 1 second to 3650 days",
    )?;
    TimeOfDay::parse(schedule)?;
    require(
        "verify_percent",
        schedule.verify_percent <= 100,
        "the share to verify must be 0 to 100 percent",
    )?;
    require(
        "rate_limit_bytes_per_s",
        !(1..RATE_BYTES_PER_S_MIN).contains(&schedule.rate_limit_bytes_per_s),
        "the rate limit must be at least 1 KiB per second",
    )?;
    let retention = schedule.retention.unwrap_or_default();
    let counts = [retention.last, retention.daily, retention.weekly, retention.monthly];
    require(
        "retention",
        retention.last > 0 && counts.iter().all(|count| *count <= KEEP_MAX),
        format!("retention keeps at least the last backup, and at most {KEEP_MAX} of each kind"),
    )?;
    let scope_bytes: usize = schedule.only.iter().chain(&schedule.exclude).map(|text| text.len() + 1).sum();
    require(
        "only",
        scope_bytes <= SCOPE_BYTES_MAX,
        format!("the selectors are longer than {SCOPE_BYTES_MAX} bytes"),
    )
}

/// Whether a schedule has a setting that needs a repository, and that earlier releases ignore.
pub fn has_upkeep_settings(schedule: &BackupSchedule) -> bool {
    !schedule.at.is_empty()
        || schedule.rate_limit_bytes_per_s > 0
        || schedule.verify_percent > 0
        || schedule.stall_timeout_s > 0
}

/// Checks the size of a target's findings.
pub fn check(check: &BackupCheck) -> Result<(), Status> {
    for (field, names) in [("present", &check.present), ("missing", &check.missing)] {
        require(
            field,
            names.len() <= CHECKED_BACKUPS_MAX,
            format!("a list has at most {CHECKED_BACKUPS_MAX} backups"),
        )?;
        names.iter().try_for_each(|name| validate_backup_name(name))?;
    }
    let is_percent = |key: &String| (0..=100).any(|percent| percent.to_string() == *key);
    require("rounds", check.rounds.keys().all(is_percent), "the keys of rounds must be 0 to 100")?;
    require(
        "damage",
        check.damage.len() <= DAMAGE_BYTES_MAX,
        format!("damage is longer than {DAMAGE_BYTES_MAX} bytes"),
    )
}

/// Cuts the texts of a result to their limit.
pub(super) fn truncate(mut result: BackupResult) -> BackupResult {
    for text in [
        &mut result.run_id,
        &mut result.node,
        &mut result.error,
        &mut result.gaps,
        &mut result.prune_error,
        &mut result.hazard,
    ] {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    }
    result
}
