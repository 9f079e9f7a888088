//! The key state machine: pre-publication ZSK rollover and double-KSK rollover (RFC 7583 §3.2.1, §3.3.1),
//! and the algorithm rollover that replaces RSA keys (RFC 6781 §4.1.4, the liberal approach). Pure.

use flashdns_core::dnssec::key_algorithm;

use super::private_key::is_rsa;
use crate::metadata::{
    records::Id,
    settings::{Caches, Dnssec, DnssecKey, KeyState, Policy, Role},
};

const VALIDITY_S: u32 = 28 * 86_400;
/// How often signatures are refreshed. A zone thus stays valid for at least 21 days without the metadata
/// store.
const REFRESH_S: u64 = 7 * 86_400;
/// A past event that is dated further ahead than this was dated by a wrong clock.
const AHEAD_S_MAX: u64 = super::BACKDATE_S / 2;
/// No policy makes a wait longer than this.
const WAIT_S_MAX: u64 = 36 * 86_400;
/// The longest DNSKEY TTL plus the longest propagation time.
const OLD_DNSKEYS_S_MAX: u64 = 15 * 86_400;

/// Identifies one wait for caches to expire: a key, and the stored end of the wait.
pub(crate) type Wait = (Id, u64);

impl Policy {
    /// Returns the time by which a record with this TTL, if replaced now, has expired from all caches.
    fn expired_from_caches(self, ttl_s: u32, now_s: u64) -> u64 {
        now_s + 1 + u64::from(self.propagation_s) + u64::from(ttl_s.min(VALIDITY_S))
    }
}

impl DnssecKey {
    fn wait(&self) -> Option<Wait> {
        match self.state {
            KeyState::Published { until_s } | KeyState::Retired { until_s } => Some((self.id, until_s)),
            KeyState::Active { .. } | KeyState::Ready => None,
        }
    }
}

impl Dnssec {
    pub(crate) fn new(policy: Policy, ksk: DnssecKey, zsk: DnssecKey, now_s: u64) -> Dnssec {
        let keys = vec![
            DnssecKey { state: KeyState::Ready, ..ksk },
            DnssecKey { state: KeyState::Active { since_s: now_s }, ..zsk },
        ];
        Dnssec {
            policy,
            keys,
            signed_at_s: now_s,
            disabling: false,
            unsign_at_s: None,
            is_ds_forced: false,
            caches: Caches::default(),
        }
    }

    /// Asks for no DS until the zone's unsigned answers have left all caches.
    pub(crate) fn delay_ds(&mut self, now_s: u64) {
        self.caches.unsigned_until_s =
            Some(self.policy.expired_from_caches(self.caches.longest_ttl_s, now_s));
    }

    pub(crate) fn is_ready_for_ds(&self) -> bool {
        self.caches.unsigned_until_s.is_none()
    }

    pub(crate) fn set_policy(&mut self, policy: Policy, now_s: u64) {
        if policy.dnskey_ttl_s < self.policy.dnskey_ttl_s {
            let until_s = policy.expired_from_caches(self.policy.dnskey_ttl_s, now_s);
            self.caches.old_dnskeys_until_s = self.caches.old_dnskeys_until_s.max(until_s);
        }
        self.policy = policy;
    }

    fn ds_ttl_s(&self) -> u32 {
        self.policy.parent_ds_ttl_s.max(self.caches.parent_ds_ttl_s)
    }

    fn is_changing_algorithm(&self) -> bool {
        self.keys.windows(2).any(|pair| key_algorithm(&pair[0].dnskey) != key_algorithm(&pair[1].dnskey))
    }

    /// Whether the zone has RSA keys, which FlashDNS cannot generate.
    pub(crate) fn has_rsa_keys(&self) -> bool {
        self.keys.iter().any(|key| is_rsa(&key.dnskey))
    }

    /// Whether the zone waits for its parent to add, replace or remove the DS.
    pub(crate) fn awaits_parent(&self) -> bool {
        self.awaiting_ds().is_some() || (self.disabling && self.unsign_at_s.is_none())
    }

    pub(crate) fn expires_at_s(&self) -> u64 {
        self.signed_at_s + u64::from(VALIDITY_S)
    }

    fn keys_of(&self, role: Role) -> impl Iterator<Item = &DnssecKey> {
        self.keys.iter().filter(move |key| key.role == role)
    }

    /// The keys that sign in `role`: all KSKs, or only the active ZSK.
    pub(crate) fn signing_keys(&self, role: Role) -> impl Iterator<Item = &DnssecKey> {
        self.keys_of(role).filter(|key| key.role == Role::Ksk || matches!(key.state, KeyState::Active { .. }))
    }

    /// The KSK that the parent should have a DS for.
    pub(crate) fn parent_key(&self) -> Option<&DnssecKey> {
        let usable = self
            .keys_of(Role::Ksk)
            .filter(|key| matches!(key.state, KeyState::Ready | KeyState::Active { .. }));
        usable.last().filter(|_| !self.disabling)
    }

    /// The KSK whose DS is not confirmed yet.
    pub(crate) fn awaiting_ds(&self) -> Option<&DnssecKey> {
        self.parent_key().filter(|key| key.state == KeyState::Ready)
    }

    /// Whether no rollover of this role is in progress.
    pub(crate) fn can_roll(&self, role: Role) -> bool {
        !self.disabling
            && !self.is_changing_algorithm()
            && self.keys_of(role).all(|key| matches!(key.state, KeyState::Active { .. }))
    }

    /// Starts a rollover to `key`.
    pub(crate) fn roll(&mut self, key: DnssecKey, now_s: u64) {
        self.publish(key, self.policy.dnskey_ttl_s, now_s);
    }

    /// Starts a rollover to keys of another algorithm. Both ZSKs sign until the old KSK is removed.
    pub(crate) fn roll_algorithm(&mut self, ksk: DnssecKey, zsk: DnssecKey, max_ttl_s: u32, now_s: u64) {
        self.caches.longest_ttl_s = self.caches.longest_ttl_s.max(max_ttl_s);
        self.publish(ksk, self.policy.dnskey_ttl_s.max(self.caches.longest_ttl_s), now_s);
        self.keys.push(DnssecKey { state: KeyState::Active { since_s: now_s }, ..zsk });
    }

    fn publish(&mut self, key: DnssecKey, ttl_s: u32, now_s: u64) {
        // A later date than this was set by a wrong clock.
        let old_dnskeys_until_s = self.caches.old_dnskeys_until_s.min(now_s + OLD_DNSKEYS_S_MAX);
        let until_s = self.policy.expired_from_caches(ttl_s, now_s).max(old_dnskeys_until_s);
        self.keys.push(DnssecKey { state: KeyState::Published { until_s }, ..key });
    }

    /// Records that the parent has made the requested change.
    pub(crate) fn confirm_ds(&mut self, now_s: u64) {
        let until_s = self.policy.expired_from_caches(self.ds_ttl_s(), now_s);
        if self.disabling {
            self.unsign_at_s.get_or_insert(until_s);
        } else if self.awaiting_ds().is_some() {
            self.caches.unsigned_until_s = None;
            self.activate(Role::Ksk, now_s, until_s);
        }
    }

    /// Undoes [`Self::confirm_ds`], because the parent turns out not to have the change.
    pub(crate) fn retract_ds(&mut self, now_s: u64) {
        self.unsign_at_s = None;
        if self.keys_of(Role::Ksk).any(|key| matches!(key.state, KeyState::Retired { .. })) {
            for key in self.keys.iter_mut().filter(|key| key.role == Role::Ksk) {
                let is_old = matches!(key.state, KeyState::Retired { .. });
                key.state = if is_old { KeyState::Active { since_s: now_s } } else { KeyState::Ready };
            }
        }
    }

    /// Removes a key. With the last KSK of an algorithm go the ZSKs of that algorithm.
    fn remove(&mut self, index: usize) {
        if self.keys.remove(index).role == Role::Ksk {
            self.caches.parent_ds_ttl_s = 0;
            let algorithms: Vec<u8> = self.keys_of(Role::Ksk).map(|key| key_algorithm(&key.dnskey)).collect();
            self.keys.retain(|key| algorithms.contains(&key_algorithm(&key.dnskey)));
        }
    }

    /// Cancels disabling. The parent may have removed the DS already, so it has to be confirmed again.
    pub(crate) fn resume(&mut self) {
        self.unsign_at_s = None;
        if std::mem::take(&mut self.disabling) && self.can_roll(Role::Ksk) {
            self.keys
                .iter_mut()
                .filter(|key| key.role == Role::Ksk)
                .for_each(|key| key.state = KeyState::Ready);
        }
    }

    /// Activates the new key of a role and retires the old one.
    fn activate(&mut self, role: Role, now_s: u64, until_s: u64) {
        for key in self.keys.iter_mut().filter(|key| key.role == role) {
            key.state = match key.state {
                KeyState::Published { .. } | KeyState::Ready => KeyState::Active { since_s: now_s },
                KeyState::Active { .. } | KeyState::Retired { .. } => KeyState::Retired { until_s },
            };
        }
    }

    /// When the key's next automatic transition is due.
    pub(crate) fn next_transition_s(&self, key: &DnssecKey) -> Option<u64> {
        let lifetime_s =
            if key.role == Role::Ksk { self.policy.ksk_lifetime_s } else { self.policy.zsk_lifetime_s };
        match key.state {
            KeyState::Published { until_s } | KeyState::Retired { until_s } => Some(until_s),
            KeyState::Active { since_s }
                if lifetime_s > 0 && self.can_roll(key.role) && !self.has_rsa_keys() =>
            {
                Some(since_s + u64::from(lifetime_s))
            }
            KeyState::Active { .. } | KeyState::Ready => None,
        }
    }

    /// How long a published or retired key must stay in that state.
    fn wait_s(&self, key: &DnssecKey, max_ttl_s: impl Fn() -> u32) -> u64 {
        let ttl_s = match (key.state, key.role) {
            (KeyState::Published { .. }, _) if self.is_changing_algorithm() => {
                self.caches.longest_ttl_s.max(max_ttl_s())
            }
            (KeyState::Published { .. }, _) => self.policy.dnskey_ttl_s,
            (_, Role::Ksk) => self.ds_ttl_s(),
            (_, Role::Zsk) => self.caches.retired_ttl_s.max(max_ttl_s()),
        };
        self.policy.expired_from_caches(ttl_s, 0)
    }

    fn unsign_wait(&self) -> Option<Wait> {
        Some((self.keys_of(Role::Ksk).last()?.id, self.unsign_at_s?))
    }

    fn unsigned_answers_wait(&self) -> Option<Wait> {
        Some((self.keys_of(Role::Zsk).next()?.id, self.caches.unsigned_until_s?))
    }

    /// The waits in progress.
    pub(crate) fn waits(&self) -> impl Iterator<Item = Wait> {
        self.keys
            .iter()
            .filter_map(DnssecKey::wait)
            .chain(self.unsign_wait())
            .chain(self.unsigned_answers_wait())
    }

    /// The full length of one of [`Self::waits`].
    pub(crate) fn length_s(&self, wait: Wait, max_ttl_s: impl Fn() -> u32) -> u64 {
        match self.keys.iter().find(|key| key.wait() == Some(wait)) {
            Some(key) => self.wait_s(key, max_ttl_s),
            None if Some(wait) == self.unsign_wait() => self.policy.expired_from_caches(self.ds_ttl_s(), 0),
            None => self.policy.expired_from_caches(self.caches.longest_ttl_s, 0),
        }
    }

    fn is_misdated(&self, now_s: u64) -> bool {
        let latest_s = now_s + AHEAD_S_MAX;
        let is_future =
            |key: &DnssecKey| matches!(key.state, KeyState::Active { since_s } if since_s > latest_s);
        self.signed_at_s > latest_s
            || self.keys.iter().any(is_future)
            || self.waits().any(|(_, until_s)| until_s > now_s + WAIT_S_MAX)
    }

    /// Moves future dates to the present, and restarts the waits.
    fn redated(&self, now_s: u64, max_ttl_s: impl Fn() -> u32) -> Dnssec {
        let mut next = Dnssec { signed_at_s: now_s, ..self.clone() };
        next.unsign_at_s = self.unsign_wait().map(|wait| now_s + self.length_s(wait, &max_ttl_s));
        if !self.is_ready_for_ds() {
            next.delay_ds(now_s);
        }
        for (key, old) in next.keys.iter_mut().zip(&self.keys) {
            match &mut key.state {
                KeyState::Published { until_s } | KeyState::Retired { until_s } => {
                    *until_s = now_s + self.wait_s(old, &max_ttl_s);
                }
                KeyState::Active { since_s } => *since_s = now_s.min(*since_s),
                KeyState::Ready => {}
            }
        }
        next
    }

    /// Takes one step, if one is due. A wait ends only if `has_elapsed` confirms it, whatever `now_s` is.
    pub(crate) fn advance<E>(
        &self,
        now_s: u64,
        has_elapsed: impl Fn(Wait) -> bool,
        max_ttl_s: impl Fn() -> u32,
        generate: impl FnOnce(Role) -> Result<DnssecKey, E>,
    ) -> Result<Option<Step>, E> {
        let is_due = |at_s: Option<u64>| at_s.is_some_and(|at_s| at_s <= now_s);
        if self.is_misdated(now_s) {
            let next = Some(self.redated(now_s, max_ttl_s));
            return Ok(Some(Step { next, comment: "future dates corrected" }));
        }
        if is_due(Some(self.signed_at_s + REFRESH_S)) {
            let mut next = Dnssec { signed_at_s: now_s, ..self.clone() };
            next.caches.longest_ttl_s = self.caches.longest_ttl_s.max(max_ttl_s());
            return Ok(Some(Step { next: Some(next), comment: "signatures refreshed" }));
        }
        if is_due(self.unsign_at_s) && self.unsign_wait().is_none_or(&has_elapsed) {
            return Ok(Some(Step { next: None, comment: "DNSSEC disabled" }));
        }
        if is_due(self.caches.unsigned_until_s) && self.unsigned_answers_wait().is_none_or(&has_elapsed) {
            let mut next = self.clone();
            next.caches.unsigned_until_s = None;
            return Ok(Some(Step { next: Some(next), comment: "the zone is ready for its DS" }));
        }
        let is_ready =
            |key: &DnssecKey| is_due(self.next_transition_s(key)) && key.wait().is_none_or(&has_elapsed);
        let Some(index) = self.keys.iter().position(is_ready) else {
            return Ok(None);
        };
        let mut next = self.clone();
        let comment = match (self.keys[index].state, self.keys[index].role) {
            (KeyState::Published { .. }, Role::Zsk) => {
                next.caches.longest_ttl_s = max_ttl_s();
                next.caches.retired_ttl_s = self.caches.longest_ttl_s.max(next.caches.longest_ttl_s);
                let until_s = self.policy.expired_from_caches(next.caches.retired_ttl_s, now_s);
                next.activate(Role::Zsk, now_s, until_s);
                "new ZSK activated"
            }
            (KeyState::Published { .. }, Role::Ksk) => {
                next.keys[index].state = KeyState::Ready;
                "new KSK is ready for its DS"
            }
            (KeyState::Retired { .. }, _) => {
                next.remove(index);
                "retired key removed"
            }
            (KeyState::Active { .. } | KeyState::Ready, role) => {
                next.roll(generate(role)?, now_s);
                "scheduled key rollover started"
            }
        };
        Ok(Some(Step { next: Some(next), comment }))
    }
}

/// A transition with its comment for the change log.
#[derive(Debug)]
pub(crate) struct Step {
    /// The new state, or `None` if the zone becomes unsigned.
    pub(crate) next: Option<Dnssec>,
    pub(crate) comment: &'static str,
}

impl Step {
    /// Whether the step deletes a KSK of `before`.
    pub(crate) fn deletes_ksk(&self, before: &Dnssec) -> bool {
        self.next
            .as_ref()
            .is_none_or(|next| next.keys_of(Role::Ksk).count() < before.keys_of(Role::Ksk).count())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::dnssec::waits::Waits;

    fn key(role: Role) -> DnssecKey {
        DnssecKey {
            id: Id::random(),
            role,
            state: KeyState::Ready,
            dnskey: Box::default(),
            sealed_secret: String::new(),
        }
    }

    fn advance(dnssec: Dnssec, now_s: u64, max_ttl_s: u32) -> Option<Dnssec> {
        dnssec
            .advance(now_s, |_| true, || max_ttl_s, |role| Ok::<_, ()>(key(role)))
            .unwrap()
            .map_or(Some(dnssec), |step| step.next)
    }

    #[test]
    fn signatures_stay_valid_for_three_weeks_until_the_ds_is_gone() {
        let mut dnssec = Dnssec::new(Policy::default(), key(Role::Ksk), key(Role::Zsk), 0);
        let day = 86_400;
        for today in 0..400 {
            dnssec.disabling = today > 300;
            dnssec = advance(dnssec, today * day, 300).unwrap();
            assert!(dnssec.expires_at_s() >= (today + 21) * day);
        }
        dnssec.confirm_ds(400 * day);
        let still_signed = advance(dnssec, 401 * day, 300).unwrap();
        assert_eq!(advance(still_signed, 402 * day, 300), None);
    }

    /// Takes all steps that are due.
    fn settle(mut dnssec: Dnssec, now_s: u64, max_ttl_s: u32) -> Dnssec {
        for _ in 0..5 {
            dnssec = advance(dnssec, now_s, max_ttl_s).unwrap();
        }
        dnssec
    }

    const FAST: Policy = Policy {
        zsk_lifetime_s: 0,
        ksk_lifetime_s: 0,
        dnskey_ttl_s: 2,
        propagation_s: 1,
        parent_ds_ttl_s: 2,
    };

    #[test]
    fn rollover_waits_for_lowered_ttls() {
        let mut dnssec = Dnssec::new(Policy { dnskey_ttl_s: 50, ..FAST }, key(Role::Ksk), key(Role::Zsk), 0);
        dnssec.caches.longest_ttl_s = 120;
        dnssec.set_policy(FAST, 0);
        dnssec.roll(key(Role::Zsk), 0);
        assert_eq!(settle(dnssec.clone(), 51, 2), dnssec);
        dnssec = settle(dnssec, 52, 2);
        assert_eq!(dnssec.keys[1].state, KeyState::Retired { until_s: 174 });
        assert_eq!(dnssec.length_s(dnssec.waits().next().unwrap(), || 2), 122);
        assert_eq!(dnssec.caches.longest_ttl_s, 2);
    }

    #[test]
    fn ds_is_requested_after_unsigned_answers_expire() {
        let mut dnssec = Dnssec::new(FAST, key(Role::Ksk), key(Role::Zsk), 0);
        dnssec.caches.longest_ttl_s = 120;
        dnssec.delay_ds(0);
        assert!(!settle(dnssec.clone(), 121, 2).is_ready_for_ds());
        assert!(settle(dnssec, 122, 2).is_ready_for_ds());
    }

    #[test]
    fn both_algorithms_sign_until_the_old_ds_expires() {
        let with_algorithm = |role, number| DnssecKey { dnskey: [1, 0, 3, number].into(), ..key(role) };
        let policy = Policy { zsk_lifetime_s: 5, ..FAST };
        let mut dnssec = Dnssec::new(policy, with_algorithm(Role::Ksk, 8), with_algorithm(Role::Zsk, 8), 0);
        dnssec.confirm_ds(0);
        assert_eq!(settle(dnssec.clone(), 100, 60), dnssec, "RSA keys have no schedule");
        dnssec.roll_algorithm(with_algorithm(Role::Ksk, 13), with_algorithm(Role::Zsk, 13), 60, 100);
        assert!(!settle(dnssec.clone(), 161, 60).awaits_parent());
        dnssec = settle(dnssec, 162, 60);
        dnssec.confirm_ds(162);
        dnssec.retract_ds(163);
        dnssec = settle(dnssec, 1000, 60);
        assert!(dnssec.awaits_parent());
        dnssec.confirm_ds(1000);
        assert_eq!(settle(dnssec.clone(), 1003, 60).signing_keys(Role::Zsk).count(), 2);
        assert!(!settle(dnssec, 1004, 60).has_rsa_keys());
    }

    proptest! {
        #[test]
        fn any_cached_ds_dnskey_and_signature_validate_together(
            [dnskey_ttl_s, propagation_s, parent_ds_ttl_s, max_ttl_s, zsk_lifetime_s, ksk_lifetime_s] in prop::array::uniform6(1_u32..8),
            parent_period_s in 1_u64..20,
            // The clock's error in years, for each five of the first 50 seconds.
            errors in prop::collection::vec(-1_i64..=1, 0..=10),
        ) {
            let policy = Policy { zsk_lifetime_s, ksk_lifetime_s, dnskey_ttl_s, propagation_s, parent_ds_ttl_s };
            let mut dnssec = Dnssec::new(policy, key(Role::Ksk), key(Role::Zsk), 0);
            let mut ds = dnssec.keys[0].id;
            let mut past = Vec::new();
            let mut waits = Waits::default();
            let mut first_correct = 0;
            for true_s in 0..200_u64 {
                let error = errors.get(past.len() / 5).copied().unwrap_or(0);
                let now_s = (1_800_000_000 + true_s).saturating_add_signed(error * 365 * 86_400);
                if error != 0 {
                    first_correct = past.len() + 1;
                }
                waits.update(Duration::from_secs(1), [(&dnssec, || max_ttl_s)]);
                let step = dnssec.advance(now_s, |wait| waits.has_elapsed(wait), || max_ttl_s, |role| Ok::<_, ()>(key(role)));
                dnssec = step.unwrap().map_or(dnssec, |step| step.next.unwrap());
                prop_assert!((dnssec.signed_at_s..dnssec.expires_at_s()).contains(&now_s));
                if true_s % parent_period_s == 0 {
                    ds = dnssec.parent_key().unwrap().id;
                    dnssec.confirm_ds(now_s);
                }
                past.push((dnssec.clone(), ds, dnssec.signing_keys(Role::Zsk).next().unwrap().id));
                let cached = |ttl_s: u32| past.iter().rev().take((ttl_s + propagation_s + 1) as usize);
                for (dnskeys, ..) in cached(dnskey_ttl_s) {
                    prop_assert!(cached(parent_ds_ttl_s).all(|(_, ds, _)| dnskeys.signing_keys(Role::Ksk).any(|key| key.id == *ds)));
                    prop_assert!(cached(max_ttl_s).all(|(.., zsk)| dnskeys.keys.iter().any(|key| key.id == *zsk)));
                }
            }
            prop_assert!(dnssec.keys.iter().all(|key| key.id != past[first_correct].1 && key.id != past[first_correct].2));
        }
    }
}
