//! Chooses the challenge types of an order. Pure.
//!
//! Unless the user has chosen a type, a first attempt tries each possible one in turn. CAs limit failed
//! validations, so each retry tries only the next type, and a renewal starts with the one that succeeded.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use crate::{
    desired_state::DesiredState,
    host_names::covers,
    metadata::{
        acme::{AcmeRecord, Challenge},
        records::{ListenerProtocol, ListenerRecord},
        tls::Authentication,
    },
    plan::HTTP_PORT,
};

/// How many equivalent listeners with other host names also answer an order's challenges. Every node rebuilds the
/// listeners of an order, so it must not name all sites of a large project.
const FALLBACKS_MAX: usize = 4;

/// The listeners of one project that can answer challenges.
#[derive(Debug, Clone, Default)]
pub(crate) struct Responders {
    https: BTreeSet<Uuid>,
    /// HTTP and HTTPS listeners on any port, since a CDN or a router may relay the CA's request.
    web: BTreeSet<Uuid>,
    has_port_80: bool,
}

impl Responders {
    /// Selects the listeners that may get requests for `hosts`, and a few others on each port. The others answer
    /// if no listener has the name yet, or if the CA cannot pass that listener's restrictions.
    pub(crate) fn select(state: &DesiredState, project: &str, hosts: &[String]) -> Self {
        let mut responders = Self::default();
        let mut fallbacks = BTreeMap::<_, usize>::new();
        // Newest first, because routers prefer the newest responder.
        for (id, listener) in state.listeners.iter().rev() {
            if !listener.is_enabled || state.project_of(listener.balancer) != project {
                continue;
            }
            let Some(balancer) = state.balancers.get(&listener.balancer) else { continue };
            let names = &listener.handling.host_names;
            let has_host = names.iter().any(|name| hosts.iter().any(|host| covers(name, host)));
            let is_usable = balancer.is_enabled && is_open(listener);
            let class = (balancer.address, listener.port, listener.protocol as u8, is_usable);
            let count = fallbacks.entry(class).or_default();
            *count += 1;
            if names.is_empty() || has_host || *count <= FALLBACKS_MAX {
                responders.add(*id, listener);
            }
        }
        responders
    }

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

/// Whether a listener admits every client's connection.
fn is_open(listener: &ListenerRecord) -> bool {
    !listener.handling.restricts_clients()
        && listener
            .certificates
            .as_ref()
            .is_none_or(|served| served.tls.authentication == Authentication::None)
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
    fn order_names_own_listener_and_few_others_of_its_project() {
        let id = Uuid::from_u128;
        let mut state = DesiredState::default();
        for (balancer, project) in [(id(100), "shop"), (id(101), "bank")] {
            state.balancers.insert(balancer, examples::balancer());
            state.projects.insert(balancer, project.to_owned());
        }
        for number in 0..50 {
            let mut listener = examples::listener(id(100), 443, None);
            listener.protocol = ListenerProtocol::TerminatedHttps;
            listener.handling.host_names = vec![format!("s{number}.example")];
            listener.handling.client_connections_max = 1;
            state.listeners.insert(id(number), listener);
        }
        state.listeners[&id(1)].handling.host_names.clear();
        state.listeners[&id(2)].handling.client_connections_max = 0;
        state.listeners[&id(3)].port = 8443;
        state.listeners[&id(49)].balancer = id(101);

        let responders = Responders::select(&state, "shop", &["s7.example".to_owned()]);

        assert_eq!(responders.listeners(TlsAlpn), [1, 2, 3, 7, 45, 46, 47, 48].map(id).into());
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
