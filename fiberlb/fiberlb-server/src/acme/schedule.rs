//! The renewal schedule: when a certificate is ordered, and by which node. Pure.
//!
//! CAs count orders and failures, and who has too many of them gets nothing for hours or days. So every way to an order goes by the time
//! that is noted in the certificate's record, and no outcome leaves that time in the past.
//!
//! Whoever notes a time goes by its own clock, and one that is months ahead would end all renewals. So a time that lies further ahead than
//! anybody chooses does not count for ever: see [`Doubts`].

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use crate::{
    certificates::Facts,
    metadata::acme::{AcmeRecord, ClaimRecord, OrderRecord},
};

/// Nobody else orders a certificate for so long: more than an order may take.
const CLAIM_MS: u64 = 150_000;
/// From the first failure to the next order; after each further one it is twice as long. Let's Encrypt bears five failures in an hour.
const PAUSE_MS: u64 = 5 * 60_000;
const PAUSE_MS_MAX: u64 = 6 * 3_600_000;
/// Nobody chooses a time that lies further ahead, but that at which a certificate is to be renewed. So long CAs can be heeded that want to be
/// left alone, whose limits are for a week at most.
const AHEAD_MS_MAX: u64 = 10 * 24 * 3_600_000;
/// After so many failures in a row, an order is given up that the CA has not refused. That is after 16 hours, and then every 2 days: Let's
/// Encrypt signs the same hosts five times in a week.
const FAILURES_OF_AN_ORDER: u32 = 8;

/// What is said of a certificate whose CA nobody could answer. It is no failure: the CA was not asked.
pub(crate) const NOBODY_ANSWERS: &str = "the CA is not asked, as no listener of the project speaks HTTPS that could answer it; the \
                                         order begins when there is one";

/// What is said of a certificate that nobody orders, as after the section was taken out of all configurations.
pub(crate) const NOBODY_ORDERS: &str =
    "renewal is overdue; FiberLB needs an [acme] section in its configuration";
/// What is due is ordered within minutes, also if much is due at the same time. After so long, nobody does it.
const NEGLECTED_AFTER_MS: u64 = 3_600_000;

/// How it is with a certificate that a CA is to sign and renew.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OrderStatus {
    Well,
    /// The CA does not sign it, or cannot be asked.
    Failing,
    /// It is due, and nobody orders it.
    Neglected,
}

/// A certificate that comes from a CA.
#[derive(Debug, Clone)]
pub(super) struct OrderSpec {
    pub(super) project: String,
    pub(super) id: Uuid,
    pub(super) acme: AcmeRecord,
    /// When it is to be renewed, by what the certificate itself says; 0: the CA has signed none yet.
    pub(super) ripe_unix_ms: u64,
}

/// A certificate that is to be ordered now.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Due {
    pub(super) project: String,
    pub(super) certificate: Uuid,
    /// The time for it that its record had.
    pub(super) noted_unix_ms: u64,
}

/// Times in records that lie too far ahead, and since when this process has seen each of them.
///
/// It may as well be our own clock that is behind, and the others go on as they should. So such a time counts from then on for as long as a
/// pause can last. Whoever lives has noted another one by the end of that.
#[derive(Debug, Default)]
pub(super) struct Doubts(BTreeMap<Uuid, Doubt>);

#[derive(Debug)]
struct Doubt {
    noted_unix_ms: u64,
    since_unix_ms: u64,
}

/// What there is to do.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Schedule {
    pub(super) due: Vec<Due>,
    /// When there will be more; `None`: not before something changes.
    pub(super) next_unix_ms: Option<u64>,
}

/// What there is to do for a process that has some orders `under_way`. `answering` are the projects with a listener that speaks HTTPS.
pub(super) fn agenda(
    wishes: &[OrderSpec],
    answering: &BTreeSet<String>,
    under_way: &BTreeSet<Uuid>,
    doubts: &mut Doubts,
    now_unix_ms: u64,
) -> Schedule {
    doubts.look(wishes, now_unix_ms);
    let mut agenda = Schedule::default();
    let mut asked = BTreeSet::new();
    let hosts = |wish: &OrderSpec| -> Vec<(String, String)> {
        wish.acme.hosts.iter().map(|host| (wish.project.clone(), host.clone())).collect()
    };
    for wish in wishes {
        let is_claimed = wish.acme.claim.is_some_and(|claim| claim.until_unix_ms > now_unix_ms);
        if is_claimed || under_way.contains(&wish.id) {
            asked.extend(hosts(wish));
        }
    }
    for wish in wishes.iter().filter(|wish| !under_way.contains(&wish.id)) {
        let from = doubts.free_from_unix_ms(wish);
        if from > now_unix_ms {
            agenda.next_unix_ms = Some(agenda.next_unix_ms.map_or(from, |next| next.min(from)));
            continue;
        }
        // That is said once, and looked at again when the listeners change.
        let is_in_vain = !answering.contains(&wish.project)
            && wish.acme.failure == NOBODY_ANSWERS
            && !wish.acme.uses_dns();
        // A host has one answer at a time, and a CA gives each order another question.
        let hosts = hosts(wish);
        if is_in_vain || hosts.iter().any(|host| asked.contains(host)) {
            continue;
        }
        asked.extend(hosts);
        let (project, noted_unix_ms) = (wish.project.clone(), wish.acme.free_from_unix_ms());
        agenda.due.push(Due { project, certificate: wish.id, noted_unix_ms });
    }
    agenda
}

impl Doubts {
    /// Goes by what the records say now.
    fn look(&mut self, wishes: &[OrderSpec], now_unix_ms: u64) {
        let latest = now_unix_ms.saturating_add(AHEAD_MS_MAX);
        let doubted = wishes.iter().filter_map(|wish| {
            let noted_unix_ms = wish.acme.free_from_unix_ms();
            if noted_unix_ms <= latest.max(wish.ripe_unix_ms) {
                return None;
            }
            let known = self.0.get(&wish.id).filter(|known| known.noted_unix_ms == noted_unix_ms);
            // Our clock may have been set back meanwhile.
            let since_unix_ms = known.map_or(now_unix_ms, |known| known.since_unix_ms.min(now_unix_ms));
            Some((wish.id, Doubt { noted_unix_ms, since_unix_ms }))
        });
        self.0 = doubted.collect();
    }

    /// From when on somebody may order a certificate.
    fn free_from_unix_ms(&self, wish: &OrderSpec) -> u64 {
        let Some(doubt) = self.0.get(&wish.id) else { return wish.acme.free_from_unix_ms() };
        let pause =
            if wish.acme.barred_until_unix_ms > doubt.since_unix_ms { AHEAD_MS_MAX } else { PAUSE_MS_MAX };
        // As long as the longest pause, with what chance adds to it.
        doubt.since_unix_ms.saturating_add(pause / 10 * 11).max(wish.ripe_unix_ms)
    }
}

/// Why there is no certificate, for the record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) why: String,
    /// The CA has said no, and the order is worth nothing any more.
    pub(crate) is_refused: bool,
    /// The CA has said when to come back; 0: it has not.
    pub(crate) barred_until_unix_ms: u64,
}

impl AcmeRecord {
    /// What there is to do once people have asked for these hosts, also if they had before. The order begins at once, unless the CA wants to
    /// be left alone.
    pub(crate) fn asked(self, hosts: Vec<String>, now_unix_ms: u64) -> Self {
        let latest = now_unix_ms.saturating_add(AHEAD_MS_MAX);
        let barred_until_unix_ms =
            Some(self.barred_until_unix_ms).filter(|until| *until <= latest).unwrap_or_default();
        let is_barred = barred_until_unix_ms > now_unix_ms;
        let (failures, failure) = if is_barred { (self.failures, self.failure) } else { (0, String::new()) };
        Self {
            hosts,
            is_restricted: self.is_restricted,
            is_placeholder: self.is_placeholder,
            due_unix_ms: now_unix_ms.max(barred_until_unix_ms),
            barred_until_unix_ms,
            failures,
            failure,
            claim: None,
            order: None,
        }
    }

    /// When somebody may order it next.
    fn free_from_unix_ms(&self) -> u64 {
        self.due_unix_ms.max(self.claim.map_or(0, |claim| claim.until_unix_ms))
    }

    pub(crate) fn standing(&self, now_unix_ms: u64) -> OrderStatus {
        let late_ms = now_unix_ms.saturating_sub(self.free_from_unix_ms());
        match self.failure.as_str() {
            // It waits for a listener.
            NOBODY_ANSWERS => OrderStatus::Failing,
            _ if late_ms > NEGLECTED_AFTER_MS => OrderStatus::Neglected,
            "" => OrderStatus::Well,
            _ => OrderStatus::Failing,
        }
    }

    /// The same in the hands of somebody who orders it now; `None`: it is not due, or somebody else does. A time that was `looked_at` does not
    /// count, even if it lies ahead.
    pub(crate) fn claimed(self, by: Uuid, looked_at_unix_ms: u64, now_unix_ms: u64) -> Option<Self> {
        let from = self.free_from_unix_ms();
        if from > now_unix_ms && from != looked_at_unix_ms {
            return None;
        }
        let claim = Some(ClaimRecord { by, until_unix_ms: now_unix_ms.saturating_add(CLAIM_MS) });
        let failure = if self.failure == NOBODY_ANSWERS { String::new() } else { self.failure };
        Some(Self {
            due_unix_ms: self.due_unix_ms.min(now_unix_ms),
            barred_until_unix_ms: self.barred_until_unix_ms.min(now_unix_ms),
            failure,
            claim,
            ..self
        })
    }

    pub(crate) fn is_claimed_by(&self, by: Uuid) -> bool {
        self.claim.is_some_and(|claim| claim.by == by)
    }

    /// The certificate is there, and is ordered next to renew it.
    pub(crate) fn issued(self, renewal_unix_ms: u64) -> Self {
        Self {
            hosts: self.hosts,
            is_restricted: self.is_restricted,
            due_unix_ms: renewal_unix_ms,
            ..Self::default()
        }
    }

    /// The order has come to nothing. `random` keeps those apart that have failed together.
    pub(crate) fn failed(self, failure: &Failure, now_unix_ms: u64, random: u64) -> Self {
        let failures = self.failures.saturating_add(1);
        let doublings = failures.saturating_sub(1).min(16);
        let pause = (PAUSE_MS << doublings).min(PAUSE_MS_MAX);
        let pause = pause + random % (pause / 10);
        let latest = now_unix_ms.saturating_add(AHEAD_MS_MAX);
        let barred_until_unix_ms = self.barred_until_unix_ms.max(failure.barred_until_unix_ms).min(latest);
        let is_given_up = failure.is_refused || failures.is_multiple_of(FAILURES_OF_AN_ORDER);
        let order = self.order.filter(|_order| !is_given_up);
        Self {
            due_unix_ms: now_unix_ms.saturating_add(pause).max(barred_until_unix_ms),
            barred_until_unix_ms,
            failures,
            failure: failure.why.clone(),
            claim: None,
            // Whoever goes on with it asks for the answers again.
            order: order.map(|order| OrderRecord {
                listeners: BTreeSet::new(),
                answers: Default::default(),
                ..order
            }),
            ..self
        }
    }
}

/// When a certificate begins, and for how long it lasts.
fn life_ms(facts: &Facts) -> (u64, u64) {
    let unix_ms = |unix_s: i64| u64::try_from(unix_s).unwrap_or_default().saturating_mul(1_000);
    let from = unix_ms(facts.not_before_unix_s);
    (from, unix_ms(facts.not_after_unix_s).saturating_sub(from))
}

/// When two thirds of a certificate's time are over.
pub(super) fn ripe_unix_ms(facts: &Facts) -> u64 {
    let (from, lifetime) = life_ms(facts);
    from.saturating_add(lifetime / 3 * 2)
}

/// When a certificate is renewed: after two thirds of its time, or a little earlier, as many may have begun together.
pub(super) fn renewal_unix_ms(facts: &Facts, now_unix_ms: u64, random: u64) -> u64 {
    let (_, lifetime) = life_ms(facts);
    let renewal = ripe_unix_ms(facts).saturating_sub(random % (lifetime / 20 + 1));
    // If our clock and the CA's are apart, the next certificate would be due as well, and the next.
    renewal.max(now_unix_ms.saturating_add((lifetime / 10).min(AHEAD_MS_MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000;
    const DAY_MS: u64 = 24 * 3_600_000;

    fn wish(project: &str, hosts: &[&str], due_unix_ms: u64) -> OrderSpec {
        let hosts = hosts.iter().map(|&host| host.to_owned()).collect();
        let acme = AcmeRecord { hosts, due_unix_ms, ..AcmeRecord::default() };
        OrderSpec { project: project.to_owned(), id: Uuid::now_v7(), acme, ripe_unix_ms: 0 }
    }

    /// What there is to do for a process that has just started.
    fn first(wishes: &[OrderSpec], answering: &BTreeSet<String>, under_way: &[Uuid]) -> Schedule {
        agenda(wishes, answering, &under_way.iter().copied().collect(), &mut Doubts::default(), NOW)
    }

    fn ids(agenda: &Schedule) -> Vec<Uuid> {
        agenda.due.iter().map(|due| due.certificate).collect()
    }

    fn answering(projects: &[&str]) -> BTreeSet<String> {
        projects.iter().map(|&project| project.to_owned()).collect()
    }

    #[test]
    fn one_process_at_a_time_orders_and_another_one_takes_over_from_the_dead() {
        let (one, other) = (Uuid::now_v7(), Uuid::now_v7());
        let free = wish("shop", &["a.example"], NOW).acme;
        assert_eq!(free.clone().claimed(one, 0, NOW - 1), None);
        let claimed = free.claimed(one, 0, NOW).unwrap();
        assert!(claimed.is_claimed_by(one) && !claimed.is_claimed_by(other));
        assert_eq!(claimed.clone().claimed(other, NOW, NOW + CLAIM_MS - 1), None);
        let order = Some(OrderRecord { url: "o".to_owned(), ..OrderRecord::default() });
        let taken = AcmeRecord { order, ..claimed }.claimed(other, 0, NOW + CLAIM_MS).unwrap();
        assert!(taken.is_claimed_by(other) && taken.order.is_some(), "it goes on with the order");
    }

    #[test]
    fn only_what_is_due_and_can_be_answered_is_ordered() {
        let (due, later) = (wish("shop", &["a.example"], NOW), wish("shop", &["b.example"], NOW + 5));
        let mut deaf = wish("blog", &["c.example"], NOW);
        let all = |deaf: &OrderSpec| [due.clone(), later.clone(), deaf.clone()];
        let shop = answering(&["shop"]);
        let agenda = first(&all(&deaf), &shop, &[]);
        assert_eq!((agenda.next_unix_ms, ids(&agenda)), (Some(NOW + 5), vec![due.id, deaf.id]));
        deaf.acme.failure = NOBODY_ANSWERS.to_owned();
        assert_eq!(ids(&first(&all(&deaf), &shop, &[])), [due.id]);
        let both = answering(&["shop", "blog"]);
        assert_eq!(ids(&first(&all(&deaf), &both, &[due.id])), [deaf.id]);
        let begun = deaf.acme.claimed(Uuid::now_v7(), 0, NOW).unwrap();
        assert_eq!(begun.failure, "");
    }

    #[test]
    fn host_is_asked_for_by_one_order_of_its_project_at_a_time() {
        let (one, other) =
            (wish("shop", &["a.example"], NOW), wish("shop", &["a.example", "www.a.example"], NOW));
        let stranger = wish("blog", &["a.example"], NOW);
        let projects = answering(&["shop", "blog"]);
        let all = [one.clone(), other.clone(), stranger.clone()];
        let due = |under_way: &[Uuid]| ids(&first(&all, &projects, under_way));
        assert_eq!(due(&[]), [one.id, stranger.id]);
        assert_eq!(due(&[one.id]), [stranger.id]);
        assert!(due(&[other.id, stranger.id]).is_empty());
    }

    #[test]
    fn failures_are_further_and_further_apart_and_ca_is_left_alone_when_it_says_so() {
        let mut acme = wish("shop", &["a.example"], NOW).acme;
        let failure = Failure { why: "no".to_owned(), ..Failure::default() };
        let (mut now, mut in_first_hour) = (NOW, 1);
        for _ in 0..40 {
            let random = u64::from(acme.failures) * 7_919;
            acme = acme.failed(&failure, now, random);
            assert!((PAUSE_MS..=PAUSE_MS_MAX / 10 * 11).contains(&(acme.due_unix_ms - now)));
            now = acme.due_unix_ms;
            in_first_hour += u32::from(now < NOW + 3_600_000);
        }
        assert_eq!((in_first_hour, acme.failures), (4, 40));

        let busy = Failure { barred_until_unix_ms: now + DAY_MS, ..failure };
        let barred = acme.failed(&busy, now, 0);
        assert_eq!(barred.due_unix_ms, now + DAY_MS);
        let again = barred.asked(vec!["b.example".to_owned()], now + 1);
        assert_eq!((again.due_unix_ms, again.failure.as_str()), (now + DAY_MS, "no"));
        let later = again.asked(vec!["b.example".to_owned()], now + DAY_MS);
        assert_eq!((later.due_unix_ms, later.failure.as_str(), later.failures), (now + DAY_MS, "", 0));
    }

    /// Another process has noted it whose clock is months ahead.
    #[test]
    fn time_that_lies_too_far_ahead_counts_for_no_longer_than_a_pause() {
        let (shop, mut doubts) = (answering(&["shop"]), Doubts::default());
        let mut look = |wish: &OrderSpec, now| {
            agenda(std::slice::from_ref(wish), &shop, &BTreeSet::new(), &mut doubts, now)
        };
        let late = wish("shop", &["a.example"], NOW + 100 * DAY_MS);
        let at = look(&late, NOW).next_unix_ms.unwrap();
        assert_eq!(at, NOW + PAUSE_MS_MAX / 10 * 11);
        assert_eq!(look(&late, at - 1).next_unix_ms, Some(at));
        let due = look(&late, at).due.pop().unwrap();
        let claimed = late.acme.clone().claimed(due.certificate, due.noted_unix_ms, at).unwrap();
        assert_eq!(claimed.clone().claimed(Uuid::now_v7(), due.noted_unix_ms, at), None, "one is enough");
        assert!(claimed.failed(&Failure::default(), at, 0).due_unix_ms < at + DAY_MS);

        // If it is our clock that is behind, the others note a new time before that.
        let later = OrderSpec {
            acme: AcmeRecord { due_unix_ms: NOW + 101 * DAY_MS, ..late.acme.clone() },
            ..late.clone()
        };
        assert_eq!(look(&later, at).next_unix_ms, Some(at + PAUSE_MS_MAX / 10 * 11));
        let barred = AcmeRecord { barred_until_unix_ms: NOW + 100 * DAY_MS, ..late.acme.clone() };
        assert_eq!(barred.clone().asked(Vec::new(), NOW).due_unix_ms, NOW, "people may ask at once");
        assert!(look(&OrderSpec { acme: barred, ..late }, at).next_unix_ms.unwrap() >= at + AHEAD_MS_MAX);
    }

    #[test]
    fn certificate_itself_says_how_far_ahead_its_renewal_may_be() {
        let shop = answering(&["shop"]);
        let next = |due_unix_ms| {
            let issued =
                OrderSpec { ripe_unix_ms: NOW + 60 * DAY_MS, ..wish("shop", &["a.example"], due_unix_ms) };
            first(&[issued], &shop, &[]).next_unix_ms.unwrap()
        };
        assert_eq!(next(NOW + 58 * DAY_MS), NOW + 58 * DAY_MS);
        assert_eq!(next(NOW + 95 * DAY_MS), NOW + 60 * DAY_MS);
    }

    #[test]
    fn order_outlives_a_failure_unless_the_ca_has_refused_it() {
        let order = OrderRecord {
            url: "o".to_owned(),
            answers: [("a.example".to_owned(), "x".to_owned())].into(),
            ..OrderRecord::default()
        };
        let acme = AcmeRecord { order: Some(order), ..wish("shop", &["a.example"], NOW).acme };
        let kept = acme.clone().failed(&Failure::default(), NOW, 0).order.unwrap();
        assert!(kept.url == "o" && kept.answers.is_empty());
        let refused = Failure { is_refused: true, ..Failure::default() };
        assert_eq!(acme.clone().failed(&refused, NOW, 0).order, None);
        let often = (0..FAILURES_OF_AN_ORDER).fold(acme, |acme, number| {
            assert!(acme.order.is_some(), "{number} failures");
            acme.failed(&Failure::default(), NOW, 0)
        });
        assert_eq!(often.order, None, "it would never come to anything");
    }

    #[test]
    fn certificate_is_renewed_when_a_third_of_its_time_is_left() {
        let day = |unix_ms: u64| i64::try_from(unix_ms / 1_000).unwrap();
        let facts = Facts {
            not_before_unix_s: day(NOW),
            not_after_unix_s: day(NOW + 90 * DAY_MS),
            ..Facts::default()
        };
        assert_eq!(renewal_unix_ms(&facts, NOW, 0), NOW + 60 * DAY_MS);
        assert_eq!(ripe_unix_ms(&facts), NOW + 60 * DAY_MS);
        for random in [1, u64::MAX / 3, u64::MAX] {
            let renewal = renewal_unix_ms(&facts, NOW, random);
            assert!((NOW + 55 * DAY_MS..=NOW + 60 * DAY_MS).contains(&renewal), "{random}");
        }
        let ahead = NOW + 200 * DAY_MS;
        assert_eq!(renewal_unix_ms(&facts, ahead, 0), ahead + 9 * DAY_MS);
    }
}
