//! The renewal schedule: when a certificate is ordered, and by which node. Does no I/O.
//!
//! CAs rate-limit orders and failures, with lockouts of hours or days. Every order therefore waits for the
//! due time in the certificate's record, and no outcome leaves that time in the past.
//!
//! Each process writes times by its own clock, so a clock that is months ahead could stop all renewals. An
//! implausibly distant time is therefore only honored for a limited period: see [`SuspectTimes`].

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use crate::{
    certificates::CertificateInfo,
    metadata::acme::{AcmeCaRecord, AcmeRecord, ClaimRecord, OrderRecord},
};

/// The lifetime of a claim on an order. Longer than the order timeout.
const CLAIM_MS: u64 = 150_000;
/// The delay after the first failure, which doubles with each further one. Let's Encrypt allows five failures
/// per hour.
const BACKOFF_MS: u64 = 5 * 60_000;
const BACKOFF_MS_MAX: u64 = 6 * 3_600_000;
/// No stored time is further in the future than this, except a renewal time. It is long enough to honor
/// `Retry-After` for rate limits, which last a week at most.
const AHEAD_MS_MAX: u64 = 10 * 24 * 3_600_000;
/// An order that the CA has not rejected is abandoned after this many consecutive failures. That happens
/// after 16 hours and then every 2 days, within Let's Encrypt's limit of five duplicate certificates per
/// week.
const FAILURES_PER_ORDER_MAX: u32 = 8;

/// The status message when no listener could serve the challenge. It does not count as a failure, because the
/// CA was not contacted. The text is stored in records and compared.
pub(crate) const NO_LISTENER_MESSAGE: &str = "the CA is not asked, as no listener of the project speaks HTTPS that could answer it; the \
                                         order begins when there is one";

/// The status message when no process orders a certificate, for example after ACME was disabled.
pub(crate) const OVERDUE_MESSAGE: &str =
    "renewal is overdue; an operator can enable ACME with `photon lb acme enable`";
/// Due certificates are ordered within minutes, even in a burst. A longer delay than this means that no
/// process is ordering.
const NEGLECTED_AFTER_MS: u64 = 3_600_000;

/// The renewal state of an ACME certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OrderStatus {
    Healthy,
    /// The CA rejects the order, or the order cannot be placed.
    Failing,
    /// The certificate is overdue, and no process is ordering it.
    Neglected,
}

/// The scheduler's view of an ACME certificate.
#[derive(Debug, Clone)]
pub(super) struct OrderSpec {
    pub(super) project: String,
    pub(super) id: Uuid,
    pub(super) acme: AcmeRecord,
    /// The renewal time derived from the certificate's validity period, or 0 if none was issued yet.
    pub(super) nominal_renewal_unix_ms: u64,
    /// False if the order waits for a listener, and still no challenge type is possible without asking FlashDNS.
    pub(super) has_challenge: bool,
}

/// A certificate that should be ordered now.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DueOrder {
    pub(super) project: String,
    pub(super) certificate: Uuid,
    /// The earliest order time in the record when it was scanned.
    pub(super) recorded_unix_ms: u64,
}

/// Stored times that are implausibly far in the future, and when this process first saw each.
///
/// The local clock may be the one that is wrong, while the other processes work correctly. Such a time is
/// therefore still honored for the longest backoff. By then, a live process would have stored a new one.
#[derive(Debug, Default)]
pub(super) struct SuspectTimes(BTreeMap<Uuid, SuspectTime>);

#[derive(Debug)]
struct SuspectTime {
    recorded_unix_ms: u64,
    first_seen_unix_ms: u64,
}

/// The orders to start now, and the time of the next scan.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Schedule {
    pub(super) due: Vec<DueOrder>,
    /// When the next order becomes due. `None` if that requires a record to change.
    pub(super) next_unix_ms: Option<u64>,
}

/// Decides which orders to start. `in_flight` holds this process's running orders.
pub(super) fn build_schedule(
    specs: &[OrderSpec],
    in_flight: &BTreeSet<Uuid>,
    suspect_times: &mut SuspectTimes,
    now_unix_ms: u64,
) -> Schedule {
    suspect_times.update(specs, now_unix_ms);
    let mut schedule = Schedule::default();
    let mut busy_hosts = BTreeSet::new();
    let hosts = |spec: &OrderSpec| -> Vec<(String, String)> {
        spec.acme.hosts.iter().map(|host| (spec.project.clone(), host.clone())).collect()
    };
    for spec in specs {
        let is_claimed = spec.acme.claim.is_some_and(|claim| claim.until_unix_ms > now_unix_ms);
        let is_honored = suspect_times.earliest_order_unix_ms(spec) > now_unix_ms;
        if (is_claimed && is_honored) || in_flight.contains(&spec.id) {
            busy_hosts.extend(hosts(spec));
        }
    }
    for spec in specs.iter().filter(|spec| !in_flight.contains(&spec.id)) {
        let earliest_unix_ms = suspect_times.earliest_order_unix_ms(spec);
        if earliest_unix_ms > now_unix_ms {
            schedule.next_unix_ms =
                Some(schedule.next_unix_ms.map_or(earliest_unix_ms, |next| next.min(earliest_unix_ms)));
            continue;
        }
        // A missing listener is recorded once, and rechecked when the listeners change.
        let awaits_listener = !spec.has_challenge && spec.acme.failure == NO_LISTENER_MESSAGE;
        // A host can serve only one challenge at a time, and each order has a different one.
        let hosts = hosts(spec);
        if awaits_listener || hosts.iter().any(|host| busy_hosts.contains(host)) {
            continue;
        }
        busy_hosts.extend(hosts);
        let project = spec.project.clone();
        let recorded_unix_ms = spec.acme.earliest_order_unix_ms();
        schedule.due.push(DueOrder { project, certificate: spec.id, recorded_unix_ms });
    }
    schedule
}

impl SuspectTimes {
    /// Updates the set from the current records.
    fn update(&mut self, specs: &[OrderSpec], now_unix_ms: u64) {
        let latest = now_unix_ms.saturating_add(AHEAD_MS_MAX);
        let suspects = specs.iter().filter_map(|spec| {
            let recorded_unix_ms = spec.acme.earliest_order_unix_ms();
            if recorded_unix_ms <= latest.max(spec.nominal_renewal_unix_ms) {
                return None;
            }
            let previous =
                self.0.get(&spec.id).filter(|previous| previous.recorded_unix_ms == recorded_unix_ms);
            // Our clock may have been set back meanwhile.
            let first_seen_unix_ms =
                previous.map_or(now_unix_ms, |previous| previous.first_seen_unix_ms.min(now_unix_ms));
            Some((spec.id, SuspectTime { recorded_unix_ms, first_seen_unix_ms }))
        });
        self.0 = suspects.collect();
    }

    /// The earliest time at which the certificate may be ordered, with a suspect time capped.
    fn earliest_order_unix_ms(&self, spec: &OrderSpec) -> u64 {
        let Some(suspect) = self.0.get(&spec.id) else { return spec.acme.earliest_order_unix_ms() };
        let backoff_ms = if spec.acme.barred_until_unix_ms > suspect.first_seen_unix_ms {
            AHEAD_MS_MAX
        } else {
            BACKOFF_MS_MAX
        };
        // The longest backoff, plus the maximum jitter.
        suspect.first_seen_unix_ms.saturating_add(backoff_ms / 10 * 11).max(spec.nominal_renewal_unix_ms)
    }
}

/// An order failure, to be stored in the record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) reason: String,
    /// The CA rejected the order permanently, so it cannot be resumed.
    pub(crate) is_refused: bool,
    /// The time from the CA's `Retry-After`, or 0.
    pub(crate) barred_until_unix_ms: u64,
}

impl AcmeRecord {
    /// The record after a user requests a certificate for `hosts`, for the first time or again. The order is
    /// due immediately, unless a `Retry-After` is still in effect.
    pub(crate) fn requested(self, hosts: Vec<String>, now_unix_ms: u64) -> Self {
        let latest = now_unix_ms.saturating_add(AHEAD_MS_MAX);
        let barred_until_unix_ms =
            Some(self.barred_until_unix_ms).filter(|until| *until <= latest).unwrap_or_default();
        let is_barred = barred_until_unix_ms > now_unix_ms;
        let (failures, failure) = if is_barred { (self.failures, self.failure) } else { (0, String::new()) };
        Self {
            hosts,
            due_unix_ms: now_unix_ms.max(barred_until_unix_ms),
            barred_until_unix_ms,
            failures,
            failure,
            claim: None,
            order: None,
            ..self
        }
    }

    /// Makes the order due now if another CA than the chosen one has issued the certificate. A staging CA replaces
    /// no certificate early, because clients do not trust it. After a failure, the backoff applies.
    pub(crate) fn for_ca(self, ca: Option<&AcmeCaRecord>) -> Self {
        let is_from_other = |ca: &AcmeCaRecord| {
            if self.issuer.is_empty() { ca.is_replacement } else { self.issuer != ca.directory }
        };
        let is_outdated = ca.is_some_and(|ca| is_from_other(ca) && !ca.directory.contains("staging"));
        if is_outdated && !self.is_placeholder && self.failures == 0 {
            return Self { due_unix_ms: self.barred_until_unix_ms, ..self };
        }
        self
    }

    /// The due time or the claim's expiry, whichever is later.
    fn earliest_order_unix_ms(&self) -> u64 {
        self.due_unix_ms.max(self.claim.map_or(0, |claim| claim.until_unix_ms))
    }

    pub(crate) fn order_status(&self, now_unix_ms: u64) -> OrderStatus {
        let late_ms = now_unix_ms.saturating_sub(self.earliest_order_unix_ms());
        match self.failure.as_str() {
            // The order is waiting for a listener.
            NO_LISTENER_MESSAGE => OrderStatus::Failing,
            _ if late_ms > NEGLECTED_AFTER_MS => OrderStatus::Neglected,
            "" => OrderStatus::Healthy,
            _ => OrderStatus::Failing,
        }
    }

    /// The record with a new claim, or `None` if the order is not due or is already claimed. A future time
    /// that equals `observed_unix_ms` is ignored, because the scheduler has already seen it and found the
    /// order due.
    pub(crate) fn claimed(self, claim_id: Uuid, observed_unix_ms: u64, now_unix_ms: u64) -> Option<Self> {
        let earliest_unix_ms = self.earliest_order_unix_ms();
        if earliest_unix_ms > now_unix_ms && earliest_unix_ms != observed_unix_ms {
            return None;
        }
        let claim = Some(ClaimRecord { by: claim_id, until_unix_ms: now_unix_ms.saturating_add(CLAIM_MS) });
        let failure = if self.failure == NO_LISTENER_MESSAGE { String::new() } else { self.failure };
        Some(Self {
            due_unix_ms: self.due_unix_ms.min(now_unix_ms),
            barred_until_unix_ms: self.barred_until_unix_ms.min(now_unix_ms),
            failure,
            claim,
            ..self
        })
    }

    pub(crate) fn is_claimed_by(&self, claim_id: Uuid) -> bool {
        self.claim.is_some_and(|claim| claim.by == claim_id)
    }

    /// The record after issuance, with the next order due at the renewal time.
    pub(crate) fn issued(self, renewal_unix_ms: u64) -> Self {
        Self {
            hosts: self.hosts,
            is_restricted: self.is_restricted,
            is_by_operator: self.is_by_operator,
            challenge: self.challenge,
            dns_alias: self.dns_alias,
            issuer: self.order.as_ref().map(|order| order.directory.clone()).unwrap_or_default(),
            solved_by: self.order.and_then(|order| order.challenge),
            due_unix_ms: renewal_unix_ms,
            ..Self::default()
        }
    }

    /// The record after a failure, with exponential backoff. `random` adds jitter, to spread out orders that
    /// failed together.
    pub(crate) fn failed(self, failure: &Failure, now_unix_ms: u64, random: u64) -> Self {
        let failures = self.failures.saturating_add(1);
        let doublings = failures.saturating_sub(1).min(16);
        let backoff_ms = (BACKOFF_MS << doublings).min(BACKOFF_MS_MAX);
        let backoff_ms = backoff_ms + random % (backoff_ms / 10);
        let latest = now_unix_ms.saturating_add(AHEAD_MS_MAX);
        let barred_until_unix_ms = self.barred_until_unix_ms.max(failure.barred_until_unix_ms).min(latest);
        let is_abandoned = failure.is_refused || failures.is_multiple_of(FAILURES_PER_ORDER_MAX);
        let order = self.order.filter(|_order| !is_abandoned);
        Self {
            due_unix_ms: now_unix_ms.saturating_add(backoff_ms).max(barred_until_unix_ms),
            barred_until_unix_ms,
            failures,
            failure: failure.reason.clone(),
            claim: None,
            // The process that resumes the order fetches the challenges again.
            order: order.map(|order| OrderRecord {
                listeners: BTreeSet::new(),
                answers: BTreeMap::new(),
                http_answers: BTreeMap::new(),
                ..order
            }),
            ..self
        }
    }
}

/// The start and the length of a certificate's validity period.
fn validity_ms(facts: &CertificateInfo) -> (u64, u64) {
    let unix_ms = |unix_s: i64| u64::try_from(unix_s).unwrap_or_default().saturating_mul(1_000);
    let from = unix_ms(facts.not_before_unix_s);
    (from, unix_ms(facts.not_after_unix_s).saturating_sub(from))
}

/// The time at which two thirds of a certificate's lifetime have passed.
pub(super) fn nominal_renewal_unix_ms(facts: &CertificateInfo) -> u64 {
    let (from, lifetime) = validity_ms(facts);
    from.saturating_add(lifetime / 3 * 2)
}

/// The renewal time: two thirds of the lifetime, minus jitter to spread out certificates that were issued
/// together.
pub(super) fn renewal_unix_ms(facts: &CertificateInfo, now_unix_ms: u64, random: u64) -> u64 {
    let (_, lifetime) = validity_ms(facts);
    let renewal = nominal_renewal_unix_ms(facts).saturating_sub(random % (lifetime / 20 + 1));
    // Enforce a minimum delay. If the local clock is far ahead of the CA's, every new certificate would
    // otherwise be due immediately.
    renewal.max(now_unix_ms.saturating_add((lifetime / 10).min(AHEAD_MS_MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000;
    const DAY_MS: u64 = 24 * 3_600_000;

    fn order_spec(project: &str, hosts: &[&str], due_unix_ms: u64) -> OrderSpec {
        let hosts = hosts.iter().map(|&host| host.to_owned()).collect();
        let acme = AcmeRecord { hosts, due_unix_ms, ..AcmeRecord::default() };
        OrderSpec {
            project: project.to_owned(),
            id: Uuid::now_v7(),
            acme,
            nominal_renewal_unix_ms: 0,
            has_challenge: true,
        }
    }

    /// The schedule of a process that has just started.
    fn initial_schedule(
        specs: &[OrderSpec],
        serving_projects: &BTreeSet<String>,
        in_flight: &[Uuid],
    ) -> Schedule {
        let with_listeners = |spec: &OrderSpec| OrderSpec {
            has_challenge: serving_projects.contains(&spec.project),
            ..spec.clone()
        };
        build_schedule(
            &specs.iter().map(with_listeners).collect::<Vec<_>>(),
            &in_flight.iter().copied().collect(),
            &mut SuspectTimes::default(),
            NOW,
        )
    }

    fn ids(schedule: &Schedule) -> Vec<Uuid> {
        schedule.due.iter().map(|due| due.certificate).collect()
    }

    #[test]
    fn certificate_of_another_ca_is_due_unless_the_new_one_is_for_staging() {
        let due = |issuer: &str, directory: &str, is_replacement| {
            let acme = AcmeRecord { issuer: issuer.to_owned(), due_unix_ms: 9, ..AcmeRecord::default() };
            let ca =
                AcmeCaRecord { directory: directory.to_owned(), is_replacement, ..AcmeCaRecord::default() };
            acme.for_ca(Some(&ca)).due_unix_ms
        };
        assert_eq!([due("staging", "a", true), due("", "a", true)], [0, 0]);
        assert_eq!([due("a", "a", true), due("", "a", false), due("a", "staging", true)], [9, 9, 9]);
    }

    #[test]
    fn claim_from_a_fast_clock_does_not_block_renewal() {
        let mut specs = [order_spec("shop", &["a.test"], NOW)];
        specs[0].acme.claim = Some(ClaimRecord { by: Uuid::nil(), until_unix_ms: NOW + 365 * DAY_MS });
        let mut suspects = SuspectTimes::default();
        for (now, orders) in [(NOW, 0), (NOW + DAY_MS / 3, 1)] {
            let schedule = build_schedule(&specs, &BTreeSet::new(), &mut suspects, now);
            assert_eq!(schedule.due.len(), orders);
        }
    }

    fn project_set(projects: &[&str]) -> BTreeSet<String> {
        projects.iter().map(|&project| project.to_owned()).collect()
    }

    #[test]
    fn claim_is_exclusive_until_it_expires() {
        let one = Uuid::now_v7();
        let other = Uuid::now_v7();
        let free = order_spec("shop", &["a.example"], NOW).acme;
        assert_eq!(free.clone().claimed(one, 0, NOW - 1), None);
        let claimed = free.claimed(one, 0, NOW).unwrap();
        assert!(claimed.is_claimed_by(one) && !claimed.is_claimed_by(other));
        assert_eq!(claimed.clone().claimed(other, NOW, NOW + CLAIM_MS - 1), None);
        let order = Some(OrderRecord { url: "o".to_owned(), ..OrderRecord::default() });
        let taken_over = AcmeRecord { order, ..claimed }.claimed(other, 0, NOW + CLAIM_MS).unwrap();
        assert!(
            taken_over.is_claimed_by(other) && taken_over.order.is_some(),
            "the new claimant resumes the order"
        );
    }

    #[test]
    fn schedule_skips_future_orders_and_those_awaiting_a_listener() {
        let due = order_spec("shop", &["a.example"], NOW);
        let later = order_spec("shop", &["b.example"], NOW + 5);
        let mut no_listener = order_spec("blog", &["c.example"], NOW);
        let all = |no_listener: &OrderSpec| [due.clone(), later.clone(), no_listener.clone()];
        let shop = project_set(&["shop"]);
        let schedule = initial_schedule(&all(&no_listener), &shop, &[]);
        assert_eq!((schedule.next_unix_ms, ids(&schedule)), (Some(NOW + 5), vec![due.id, no_listener.id]));
        no_listener.acme.failure = NO_LISTENER_MESSAGE.to_owned();
        assert_eq!(ids(&initial_schedule(&all(&no_listener), &shop, &[])), [due.id]);
        let both = project_set(&["shop", "blog"]);
        assert_eq!(ids(&initial_schedule(&all(&no_listener), &both, &[due.id])), [no_listener.id]);
        let claimed = no_listener.acme.claimed(Uuid::now_v7(), 0, NOW).unwrap();
        assert_eq!(claimed.failure, "");
    }

    #[test]
    fn orders_for_same_project_and_host_are_serialized() {
        let one = order_spec("shop", &["a.example"], NOW);
        let other = order_spec("shop", &["a.example", "www.a.example"], NOW);
        let other_project = order_spec("blog", &["a.example"], NOW);
        let projects = project_set(&["shop", "blog"]);
        let all = [one.clone(), other.clone(), other_project.clone()];
        let due = |in_flight: &[Uuid]| ids(&initial_schedule(&all, &projects, in_flight));
        assert_eq!(due(&[]), [one.id, other_project.id]);
        assert_eq!(due(&[one.id]), [other_project.id]);
        assert!(due(&[other.id, other_project.id]).is_empty());
    }

    #[test]
    fn failures_back_off_and_honor_retry_after() {
        let mut acme = order_spec("shop", &["a.example"], NOW).acme;
        let failure = Failure { reason: "no".to_owned(), ..Failure::default() };
        let mut now = NOW;
        let mut in_first_hour = 1;
        for _ in 0..40 {
            let random = u64::from(acme.failures) * 7_919;
            acme = acme.failed(&failure, now, random);
            assert!((BACKOFF_MS..=BACKOFF_MS_MAX / 10 * 11).contains(&(acme.due_unix_ms - now)));
            now = acme.due_unix_ms;
            in_first_hour += u32::from(now < NOW + 3_600_000);
        }
        assert_eq!((in_first_hour, acme.failures), (4, 40));

        let busy = Failure { barred_until_unix_ms: now + DAY_MS, ..failure };
        let barred = acme.failed(&busy, now, 0);
        assert_eq!(barred.due_unix_ms, now + DAY_MS);
        let again = barred.requested(vec!["b.example".to_owned()], now + 1);
        assert_eq!((again.due_unix_ms, again.failure.as_str()), (now + DAY_MS, "no"));
        let later = again.requested(vec!["b.example".to_owned()], now + DAY_MS);
        assert_eq!((later.due_unix_ms, later.failure.as_str(), later.failures), (now + DAY_MS, "", 0));
    }

    /// The time was stored by a process whose clock is months ahead.
    #[test]
    fn far_future_due_time_is_capped_at_max_backoff() {
        let mut suspect_times = SuspectTimes::default();
        let mut scan = |spec: &OrderSpec, now| {
            build_schedule(std::slice::from_ref(spec), &BTreeSet::new(), &mut suspect_times, now)
        };
        let late = order_spec("shop", &["a.example"], NOW + 100 * DAY_MS);
        let at = scan(&late, NOW).next_unix_ms.unwrap();
        assert_eq!(at, NOW + BACKOFF_MS_MAX / 10 * 11);
        assert_eq!(scan(&late, at - 1).next_unix_ms, Some(at));
        let due = scan(&late, at).due.pop().unwrap();
        let claimed = late.acme.clone().claimed(due.certificate, due.recorded_unix_ms, at).unwrap();
        assert_eq!(
            claimed.clone().claimed(Uuid::now_v7(), due.recorded_unix_ms, at),
            None,
            "a second claim must fail"
        );
        assert!(claimed.failed(&Failure::default(), at, 0).due_unix_ms < at + DAY_MS);

        // If the local clock is behind instead, the other processes store a new time before the cap.
        let later = OrderSpec {
            acme: AcmeRecord { due_unix_ms: NOW + 101 * DAY_MS, ..late.acme.clone() },
            ..late.clone()
        };
        assert_eq!(scan(&later, at).next_unix_ms, Some(at + BACKOFF_MS_MAX / 10 * 11));
        let barred = AcmeRecord { barred_until_unix_ms: NOW + 100 * DAY_MS, ..late.acme.clone() };
        assert_eq!(
            barred.clone().requested(Vec::new(), NOW).due_unix_ms,
            NOW,
            "a new request is due immediately"
        );
        assert!(scan(&OrderSpec { acme: barred, ..late }, at).next_unix_ms.unwrap() >= at + AHEAD_MS_MAX);
    }

    #[test]
    fn validity_period_bounds_the_renewal_time() {
        let shop = project_set(&["shop"]);
        let next = |due_unix_ms| {
            let issued = OrderSpec {
                nominal_renewal_unix_ms: NOW + 60 * DAY_MS,
                ..order_spec("shop", &["a.example"], due_unix_ms)
            };
            initial_schedule(&[issued], &shop, &[]).next_unix_ms.unwrap()
        };
        assert_eq!(next(NOW + 58 * DAY_MS), NOW + 58 * DAY_MS);
        assert_eq!(next(NOW + 95 * DAY_MS), NOW + 60 * DAY_MS);
    }

    #[test]
    fn order_survives_transient_failures_up_to_a_limit() {
        let order = OrderRecord {
            url: "o".to_owned(),
            answers: [("a.example".to_owned(), "x".to_owned())].into(),
            ..OrderRecord::default()
        };
        let acme = AcmeRecord { order: Some(order), ..order_spec("shop", &["a.example"], NOW).acme };
        let retained = acme.clone().failed(&Failure::default(), NOW, 0).order.unwrap();
        assert!(retained.url == "o" && retained.answers.is_empty());
        let refused = Failure { is_refused: true, ..Failure::default() };
        assert_eq!(acme.clone().failed(&refused, NOW, 0).order, None);
        let exhausted = (0..FAILURES_PER_ORDER_MAX).fold(acme, |acme, number| {
            assert!(acme.order.is_some(), "{number} failures");
            acme.failed(&Failure::default(), NOW, 0)
        });
        assert_eq!(exhausted.order, None, "the order should be abandoned");
    }

    #[test]
    fn renewal_is_due_after_two_thirds_of_lifetime() {
        let unix_s = |unix_ms: u64| i64::try_from(unix_ms / 1_000).unwrap();
        let facts = CertificateInfo {
            not_before_unix_s: unix_s(NOW),
            not_after_unix_s: unix_s(NOW + 90 * DAY_MS),
            ..CertificateInfo::default()
        };
        assert_eq!(renewal_unix_ms(&facts, NOW, 0), NOW + 60 * DAY_MS);
        assert_eq!(nominal_renewal_unix_ms(&facts), NOW + 60 * DAY_MS);
        for random in [1, u64::MAX / 3, u64::MAX] {
            let renewal = renewal_unix_ms(&facts, NOW, random);
            assert!((NOW + 55 * DAY_MS..=NOW + 60 * DAY_MS).contains(&renewal), "{random}");
        }
        let ahead = NOW + 200 * DAY_MS;
        assert_eq!(renewal_unix_ms(&facts, ahead, 0), ahead + 9 * DAY_MS);
    }
}
