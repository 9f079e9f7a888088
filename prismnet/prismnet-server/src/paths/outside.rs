//! Probes what the node needs outside the cloud: its gateway, its resolvers, and that no other device on the LAN
//! uses one of its addresses.
//!
//! A node may do without a gateway or a resolver, so each is missed only after it has answered once.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::Path,
    time::Duration,
};

use domain::base::{Message, iana::Rcode};
use parking_lot::Mutex;
use photon_addresses::{default_route, frames, link};
use photon_records::Machines;
use photon_runtime::{
    Context, Health,
    feature_level::{FeatureGate, RELEASE_0_5},
};
use prismnet_fabric::Mac;
use serde::{Deserialize, Serialize};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::neighbors::{self, Question};
use crate::{
    config::NodeConfig, devices::JsonFile, metadata::records::NodeStatusRecord, reconciler::NodeDiagnostics,
    services::resolvers::Resolvers,
};

const INTERVAL: Duration = Duration::from_secs(30);
const FAILURE_INTERVAL: Duration = Duration::from_secs(10);
/// A fault must show in every attempt. They outlast the two seconds for which a virtual IP's old holder answers.
const ATTEMPTS: usize = 3;
const ATTEMPT_DELAY: Duration = Duration::from_secs(1);
/// A larger number of addresses is probed in turns.
const ADDRESSES_PER_ROUND: usize = 200;
const CONFLICTS_NAMED_MAX: usize = 3;
const MEMORY_FILE: &str = "answered.json";
/// A recursive query for the root's NS records (RFC 1035 §4.1), which every resolver has cached.
const QUERY: [u8; 17] = [0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1];
const TURN_OFF: &str = "if that is intended, set node.probe_outside = false in its prismnet.toml";

/// How well the gateway or the resolvers work, from worst to best.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Level {
    /// There is no default route, or no resolver responds.
    #[default]
    Absent,
    /// The gateway is silent, or the resolvers respond only with errors.
    Partial,
    Working,
}

/// The best that the node has seen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Memory {
    gateway: Level,
    resolver: Level,
}

/// The result of asking the LAN once.
#[derive(Debug, Default)]
struct Survey {
    gateway: Level,
    gateway_address: Option<IpAddr>,
    /// The other device that uses each address.
    conflicts: BTreeMap<IpAddr, frames::Mac>,
    uplink_macs: BTreeSet<frames::Mac>,
}

/// What a survey asks for.
#[derive(Debug, Clone, Default)]
struct Scope {
    announced: BTreeSet<(u32, IpAddr)>,
    /// The other nodes' MAC addresses, which also answer for routers. `None` if they are not known.
    peer_macs: Option<BTreeSet<frames::Mac>>,
    /// The addresses with a conflict, which are probed in every turn.
    suspects: BTreeSet<IpAddr>,
    turn: usize,
}

pub(super) struct OutsideMonitor {
    node: NodeDiagnostics,
    nodes: Machines<NodeStatusRecord>,
    /// Older nodes do not publish their MAC addresses.
    gate: FeatureGate,
    resolvers: Resolvers,
    memory: Mutex<JsonFile<Memory>>,
    health: Health,
}

impl OutsideMonitor {
    /// Returns `None` if the node must not probe outside itself.
    pub(super) fn new(
        node: NodeDiagnostics,
        config: &NodeConfig,
        data_dir: &Path,
        nodes: Machines<NodeStatusRecord>,
        context: &Context,
    ) -> Option<Self> {
        (config.address.is_some() && config.probe_outside != Some(false)).then(|| Self {
            node,
            nodes,
            gate: context.feature_gate(RELEASE_0_5),
            resolvers: Resolvers::new(config.resolvers.clone()),
            memory: Mutex::new(JsonFile::load(data_dir.join(MEMORY_FILE))),
            health: context.health.clone(),
        })
    }

    pub(super) async fn run(self) {
        tokio::join!(self.probe_lan(), self.probe_resolvers());
    }

    /// Returns whether `level` is below the best so far, which it updates.
    fn has_declined(&self, select: fn(&mut Memory) -> &mut Level, level: Level) -> bool {
        let mut memory = self.memory.lock();
        let best = select(&mut memory.value);
        *best = level.max(*best);
        let has_declined = level < *best;
        memory.save();
        has_declined
    }

    async fn probe_lan(&self) {
        let gateway_notice = self.health.notice("gateway");
        let conflict_notice = self.health.notice("address-conflict");
        let mut rehearsal = self.health.rehearsal();
        let mut scope = Scope::default();
        loop {
            let mut survey = self.survey(&mut scope).await;
            for _ in 1..ATTEMPTS {
                if survey.conflicts.is_empty()
                    && !self.has_declined(|memory| &mut memory.gateway, survey.gateway)
                {
                    break;
                }
                sleep(ATTEMPT_DELAY).await;
                let mut later = self.survey(&mut scope).await;
                later.conflicts.retain(|address, _| survey.conflicts.contains_key(address));
                later.gateway = later.gateway.max(survey.gateway);
                survey = later;
            }
            let has_lost_gateway = self.has_declined(|memory| &mut memory.gateway, survey.gateway);
            match survey.gateway_address {
                _ if !has_lost_gateway => gateway_notice.ok(),
                Some(address) => gateway_notice.warn(
                    format!("the gateway {address} has stopped answering"),
                    format!("check that router, or correct the node's default route; {TURN_OFF}"),
                ),
                None => gateway_notice.warn(
                    "the default route is gone",
                    format!("give the node its default route again; {TURN_OFF}"),
                ),
            }
            let conflicts = survey.conflicts.iter().take(CONFLICTS_NAMED_MAX);
            let conflicts: Vec<_> = conflicts
                .map(|(address, mac)| format!("the device {} also uses {address}", Mac(*mac)))
                .collect();
            match conflicts.is_empty() {
                true => conflict_notice.ok(),
                false => conflict_notice.warn(
                    conflicts.join("; "),
                    "give that device another address, and take the cloud's addresses out of the DHCP server's range",
                ),
            }
            scope.turn += 1;
            let has_failed = has_lost_gateway || !conflicts.is_empty();
            rehearsal.next(if has_failed { FAILURE_INTERVAL } else { INTERVAL }).await;
        }
    }

    async fn survey(&self, scope: &mut Scope) -> Survey {
        scope.announced.clone_from(&self.node.announced.borrow());
        scope.peer_macs = None;
        if !scope.announced.is_empty()
            && self.gate.is_open()
            && let Ok(Ok(nodes)) = timeout(ATTEMPT_DELAY, self.nodes.all()).await
        {
            scope.peer_macs = Some(nodes.into_values().flat_map(|status| status.uplink_macs).collect());
        }
        let task_scope = scope.clone();
        let survey = spawn_blocking(move || survey(&task_scope)).await.unwrap_or_default();
        scope.suspects = survey.conflicts.keys().copied().collect();
        self.node.reporter.set_uplink_macs(survey.uplink_macs.clone());
        survey
    }

    async fn probe_resolvers(&self) {
        let notice = self.health.notice("resolver");
        let mut rehearsal = self.health.rehearsal();
        loop {
            let mut level = self.ask_resolvers().await;
            for _ in 1..ATTEMPTS {
                if self.has_declined(|memory| &mut memory.resolver, level) {
                    level = level.max(self.ask_resolvers().await);
                }
            }
            let has_failed = self.has_declined(|memory| &mut memory.resolver, level);
            if has_failed {
                let addresses: Vec<_> =
                    self.resolvers.addresses().await.iter().map(IpAddr::to_string).collect();
                let problem = match level {
                    _ if addresses.is_empty() => "/etc/resolv.conf no longer names a resolver".to_owned(),
                    Level::Absent => {
                        format!("the resolver {} has stopped answering", addresses.join(" and "))
                    }
                    _ => format!("the resolver {} answers only with errors", addresses.join(" and ")),
                };
                notice.warn(
                    problem,
                    format!("repair it, or name one that works in /etc/resolv.conf; {TURN_OFF}"),
                );
            } else {
                notice.ok();
            }
            rehearsal.next(if has_failed { FAILURE_INTERVAL } else { INTERVAL }).await;
        }
    }

    /// Sends a query as for a guest.
    async fn ask_resolvers(&self) -> Level {
        let reply = self.resolvers.resolve(&QUERY, false).await;
        match reply.and_then(|reply| Some(Message::from_octets(reply).ok()?.header().rcode())) {
            None => Level::Absent,
            Some(Rcode::SERVFAIL | Rcode::REFUSED) => Level::Partial,
            Some(_) => Level::Working,
        }
    }
}

/// Blocks.
fn survey(scope: &Scope) -> Survey {
    let cards = neighbors::cards().unwrap_or_default();
    let mut own = Vec::new();
    let mut survey = Survey::default();
    for card in cards.values() {
        let announced = scope.announced.iter().filter(|(uplink, _)| *uplink == card.index);
        survey.uplink_macs.extend(announced.clone().next().map(|_| card.mac));
        let announced = announced.map(|(_, address)| *address).filter(|_| scope.peer_macs.is_some());
        let targets =
            card.addresses.iter().copied().chain(announced).filter(|target| link::is_routable(*target));
        own.extend(targets.map(|target| Question { card, target, is_own: true }));
    }
    let turns = own.len().div_ceil(ADDRESSES_PER_ROUND).max(1);
    let is_due = |(position, question): &(usize, Question<'_>)| {
        position % turns == scope.turn % turns || scope.suspects.contains(&question.target)
    };
    let mut questions: Vec<_> =
        own.into_iter().enumerate().filter(is_due).map(|(_, question)| question).collect();
    if let Some((interface, gateway)) = default_route::gateway() {
        // A tunnel or a modem has no gateway to ask.
        survey.gateway = Level::Working;
        survey.gateway_address = gateway;
        let question = |(card, target)| Question { card, target, is_own: false };
        questions.extend(cards.get(&interface).zip(gateway).map(question));
    }
    for (question, devices) in questions.iter().zip(neighbors::ask(&questions)) {
        let Some(devices) = devices else { continue };
        if !question.is_own {
            survey.gateway = if devices.is_empty() { Level::Partial } else { Level::Working };
            continue;
        }
        // Linux answers for all its addresses on every card.
        let is_shared = !question.card.addresses.contains(&question.target);
        let is_ours = |mac: &frames::Mac| {
            cards.values().any(|card| card.mac == *mac)
                || (is_shared && scope.peer_macs.iter().any(|macs| macs.contains(mac)))
        };
        survey
            .conflicts
            .extend(devices.into_iter().find(|mac| !is_ours(mac)).map(|mac| (question.target, mac)));
    }
    survey
}
