//! Checks leases: one that is renewed in time survives; otherwise it expires after its TTL, or within one
//! more TTL after a leader change.
//!
//! All times come from this process's monotonic clock. A renewal counts from when it was sent, and an expiry
//! from when a watch reported it. Both choices favor the server, so a reported early expiry is certain.

use std::collections::BTreeMap;

use super::Violations;

/// The time allowed for a watch to report an expiry on a busy host.
const GRACE_MS: u64 = 3_000;

/// The holder's record of a lease with one attached key.
#[derive(Clone, Debug, Default, serde::Serialize)]
pub(in crate::faults) struct Lease {
    pub(in crate::faults) id: i64,
    pub(in crate::faults) key: String,
    /// Whether the write of the key was acknowledged.
    pub(in crate::faults) has_key: bool,
    /// The grant and all confirmed renewals.
    pub(in crate::faults) renewals: Vec<Renewal>,
    /// When the server reported to the holder that the lease no longer exists.
    pub(in crate::faults) reported_gone_ms: Option<u64>,
    /// When the holder's last renewal attempt finished.
    pub(in crate::faults) last_attempt_ms: u64,
    /// When the holder sent a revoke request.
    pub(in crate::faults) revoke_called_ms: Option<u64>,
    /// Whether the revoke was acknowledged.
    pub(in crate::faults) revoked: bool,
}

/// A confirmed renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub(in crate::faults) struct Renewal {
    /// When the request was sent.
    pub(in crate::faults) called_ms: u64,
    /// The guaranteed lifetime, counted from `called_ms`.
    pub(in crate::faults) ttl_ms: u64,
}

impl Lease {
    /// The earliest time at which the lease may expire.
    pub(in crate::faults) fn valid_until_ms(&self) -> u64 {
        self.renewals.iter().map(|renewal| renewal.called_ms + renewal.ttl_ms).max().unwrap_or(0)
    }

    fn ttl_ms(&self) -> u64 {
        self.renewals.iter().map(|renewal| renewal.ttl_ms).max().unwrap_or(0)
    }
}

/// Observations from sources other than the lease holders.
#[derive(Clone, Debug, Default)]
pub(in crate::faults) struct Observations {
    /// When a watch first reported each key's deletion.
    pub(in crate::faults) deleted_ms: BTreeMap<String, u64>,
    /// The start and end of each fault. A new leader restarts every lease's TTL.
    pub(in crate::faults) fault_windows_ms: Vec<(u64, u64)>,
    /// When observation ended.
    pub(in crate::faults) ended_ms: u64,
}

/// Returns all violations.
pub(in crate::faults) fn check(leases: &[Lease], observations: &Observations) -> Violations {
    leases
        .iter()
        .flat_map(|lease| {
            check_early_expiry(lease, observations).into_iter().chain(check_late_expiry(lease, observations))
        })
        .collect()
}

/// Reports a lease that disappeared within its TTL without being revoked.
fn check_early_expiry(lease: &Lease, observations: &Observations) -> Option<String> {
    let deleted_ms = observations.deleted_ms.get(&lease.key).copied();
    let gone_ms = [deleted_ms, lease.reported_gone_ms].into_iter().flatten().min()?;
    let was_revoked = lease.revoke_called_ms.is_some_and(|called_ms| called_ms <= gone_ms);
    let valid_until_ms = lease.valid_until_ms();
    (!was_revoked && gone_ms < valid_until_ms)
        .then(|| format!("gone at {gone_ms} ms, though it was renewed until {valid_until_ms} ms: {lease:?}"))
}

/// Reports a lease that outlived its deadline by more than the grace period.
fn check_late_expiry(lease: &Lease, observations: &Observations) -> Option<String> {
    if !lease.has_key {
        return None;
    }
    let deleted_ms = observations.deleted_ms.get(&lease.key).copied();
    let ttl_ms = if lease.revoked { 0 } else { lease.ttl_ms() };
    let from_ms = lease.revoke_called_ms.filter(|_| lease.revoked).unwrap_or(lease.last_attempt_ms);
    let mut deadline_ms = from_ms + ttl_ms + GRACE_MS;
    for &(fault_start_ms, healed_ms) in &observations.fault_windows_ms {
        if fault_start_ms <= deadline_ms {
            deadline_ms = deadline_ms.max(healed_ms + 2 * ttl_ms + GRACE_MS);
        }
    }
    let alive_until_ms = deleted_ms.unwrap_or(observations.ended_ms);
    (alive_until_ms > deadline_ms).then(|| {
        let until = if deleted_ms.is_some() { "until" } else { "longer than" };
        format!("alive {until} {alive_until_ms} ms, but should have expired by {deadline_ms} ms: {lease:?}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Granted at 1 s with a TTL of 3 s, renewed at 3 s and abandoned at 4 s.
    fn lease() -> Lease {
        let renewal = |called_ms| Renewal { called_ms, ttl_ms: 3_000 };
        Lease {
            key: "lease/1".to_owned(),
            has_key: true,
            renewals: vec![renewal(1_000), renewal(3_000)],
            last_attempt_ms: 4_000,
            ..Lease::default()
        }
    }

    fn gone_at(deleted_ms: u64) -> Observations {
        let deleted_ms = [("lease/1".to_owned(), deleted_ms)].into();
        Observations { deleted_ms, ended_ms: 60_000, ..Observations::default() }
    }

    #[track_caller]
    fn assert_rejected(expected: &str, lease: Lease, observations: &Observations) {
        let violations = check(&[lease], observations);
        assert!(
            violations.iter().any(|violation| violation.contains(expected)),
            "{expected}: {violations:?}"
        );
    }

    #[test]
    fn expiry_within_grace_period_is_accepted() {
        for deleted_ms in [6_000, 10_000] {
            assert_eq!(check(&[lease()], &gone_at(deleted_ms)), Violations::new());
        }
    }

    #[test]
    fn early_expiry_is_rejected() {
        assert_rejected("gone at 5000 ms", lease(), &gone_at(5_000));
        assert_rejected("gone at 2000 ms", lease(), &gone_at(2_000));
        let reported_gone = Lease { reported_gone_ms: Some(5_500), ..lease() };
        assert_rejected("gone at 5500 ms", reported_gone, &gone_at(6_500));
    }

    #[test]
    fn late_or_missing_expiry_is_rejected() {
        assert_rejected("until 10500 ms", lease(), &gone_at(10_500));
        assert_rejected(
            "longer than 60000 ms",
            lease(),
            &Observations { ended_ms: 60_000, ..Observations::default() },
        );
    }

    #[test]
    fn never_renewed_lease_must_expire() {
        let first = Renewal { called_ms: 1_000, ttl_ms: 3_000 };
        let never_renewed = Lease { renewals: vec![first], last_attempt_ms: 1_010, ..lease() };
        assert_eq!(check(std::slice::from_ref(&never_renewed), &gone_at(4_200)), Violations::new());
        assert_rejected(
            "longer than 60000 ms",
            never_renewed,
            &Observations { ended_ms: 60_000, ..Observations::default() },
        );
    }

    #[test]
    fn fault_restarts_ttl() {
        let with_fault = |window| Observations { fault_windows_ms: vec![window], ..gone_at(13_500) };
        assert_eq!(check(&[lease()], &with_fault((9_000, 11_000))), Violations::new());
        assert_rejected("until 13500 ms", lease(), &with_fault((1_000, 2_000)));
        assert_rejected("until 13500 ms", lease(), &with_fault((13_200, 20_000)));
    }

    #[test]
    fn revoked_lease_must_end_promptly() {
        let revoked = Lease { revoke_called_ms: Some(4_000), revoked: true, ..lease() };
        assert_eq!(check(std::slice::from_ref(&revoked), &gone_at(4_100)), Violations::new());
        assert_rejected("gone at 3900 ms", revoked.clone(), &gone_at(3_900));
        assert_rejected("until 7500 ms", revoked, &gone_at(7_500));
        let unknown = Lease { revoke_called_ms: Some(4_000), ..lease() };
        assert_eq!(check(std::slice::from_ref(&unknown), &gone_at(4_100)), Violations::new());
        assert_eq!(check(&[unknown], &gone_at(7_500)), Violations::new());
    }

    #[test]
    fn unacknowledged_key_needs_no_delete_event() {
        let unattached = Lease { has_key: false, ..lease() };
        assert_eq!(
            check(&[unattached], &Observations { ended_ms: 60_000, ..Observations::default() }),
            Violations::new()
        );
    }
}
