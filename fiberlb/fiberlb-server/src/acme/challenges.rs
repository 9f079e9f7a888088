//! Chooses the challenge types of an order. Pure.
//!
//! Unless the user has chosen a type, a first attempt tries each possible one in turn. CAs limit failed
//! validations, so each retry tries only the next type, and a renewal starts with the one that succeeded.

use std::collections::BTreeSet;

use uuid::Uuid;

use crate::{
    metadata::{
        acme::{AcmeRecord, Challenge},
        records::{ListenerProtocol, ListenerRecord},
    },
    plan::HTTP_PORT,
};

/// The listeners of one project that can answer challenges.
#[derive(Debug, Clone, Default)]
pub(crate) struct Responders {
    https: BTreeSet<Uuid>,
    /// HTTP and HTTPS listeners on any port, since a CDN or a router may relay the CA's request.
    web: BTreeSet<Uuid>,
    has_port_80: bool,
}

impl Responders {
    pub(crate) fn add(&mut self, id: Uuid, listener: &ListenerRecord) {
        match listener.protocol {
            _ if !listener.is_enabled => return,
            ListenerProtocol::TerminatedHttps => _ = self.https.insert(id),
            ListenerProtocol::Http => self.has_port_80 |= listener.port == HTTP_PORT,
            _ => return,
        }
        self.web.insert(id);
    }

    pub(super) fn listeners(&self, challenge: Challenge) -> BTreeSet<Uuid> {
        match challenge {
            Challenge::TlsAlpn => self.https.clone(),
            Challenge::Http => self.web.clone(),
            Challenge::Dns => BTreeSet::new(),
        }
    }

    /// The types to try now, in order. `has_zones`: FlashDNS may publish the certificate's DNS-01 records.
    pub(super) fn attempts(&self, acme: &AcmeRecord, has_zones: bool) -> Vec<Challenge> {
        if acme.uses_dns() {
            return vec![Challenge::Dns];
        }
        if let Some(chosen) = acme.challenge {
            return Vec::from_iter((!self.listeners(chosen).is_empty()).then_some(chosen));
        }
        let mut possible = Vec::new();
        possible.extend((!self.https.is_empty()).then_some(Challenge::TlsAlpn));
        possible.extend(self.has_port_80.then_some(Challenge::Http));
        // A renewal that has lost its zone reports that, instead of waiting for a listener.
        possible.extend((has_zones || acme.solved_by == Some(Challenge::Dns)).then_some(Challenge::Dns));
        possible.sort_by_key(|challenge| Some(*challenge) != acme.solved_by);
        // The CA may already be validating an interrupted order.
        let interrupted = acme.order.as_ref().and_then(|order| order.challenge);
        let resumed = possible.iter().position(|challenge| Some(*challenge) == interrupted);
        match acme.failures as usize {
            0 => possible.split_off(resumed.unwrap_or(0)),
            _ if possible.is_empty() => possible,
            failures => vec![possible[resumed.unwrap_or_else(|| (failures - 1) % possible.len())]],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Challenge::*, *};
    use crate::plan::examples;

    fn responders(listeners: &[(ListenerProtocol, u16)]) -> Responders {
        let mut responders = Responders::default();
        for &(protocol, port) in listeners {
            let listener = ListenerRecord { protocol, ..examples::listener(Uuid::nil(), port, None) };
            responders.add(Uuid::now_v7(), &listener);
        }
        responders
    }

    #[test]
    fn first_attempt_tries_all_types_and_retries_try_one_each() {
        let site = responders(&[(ListenerProtocol::TerminatedHttps, 443), (ListenerProtocol::Http, 80)]);
        let attempts = |failures, solved_by| {
            site.attempts(&AcmeRecord { failures, solved_by, ..AcmeRecord::default() }, true)
        };
        assert_eq!(attempts(0, None), [TlsAlpn, Http, Dns]);
        assert_eq!(attempts(0, Some(Dns)), [Dns, TlsAlpn, Http]);
        assert_eq!(
            [1, 2, 3, 4].map(|failures| attempts(failures, None)),
            [[TlsAlpn], [Http], [Dns], [TlsAlpn]]
        );
    }

    #[test]
    fn only_a_chosen_http_challenge_uses_other_ports() {
        let relayed = responders(&[(ListenerProtocol::Http, 8080), (ListenerProtocol::Tcp, 80)]);
        let attempts =
            |challenge| relayed.attempts(&AcmeRecord { challenge, ..AcmeRecord::default() }, false);
        assert_eq!(attempts(None), []);
        assert_eq!(attempts(Some(TlsAlpn)), []);
        assert_eq!(attempts(Some(Http)), [Http]);
    }
}
