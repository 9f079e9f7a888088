//! Looks up the DS records that a zone's parent serves: in a zone of this cloud, or at the parental agents.

use std::{net::SocketAddr, sync::Arc};

use anyhow::{Context as _, Result};
use flashdns_core::{Name, RrSet, dnssec::ds_matches, rtype};
use photon_projects::Projects;

use crate::{
    client,
    delegation::{may_maintain, plan::ancestors},
    metadata::settings::{Dnssec, KeyState, Role, Settings},
    responder::Responder,
    served_zones::Directory,
};

#[derive(Debug, Clone)]
pub(crate) struct Parents {
    pub(crate) responder: Responder,
    pub(crate) directory: Directory,
    pub(crate) projects: Projects,
    pub(crate) agents: Arc<[SocketAddr]>,
}

/// A parent zone in this cloud.
#[derive(Debug)]
pub(crate) struct LocalParent {
    pub(crate) name: Name,
    pub(crate) is_signed: bool,
    /// False for another owner's zone, which need not be the real parent.
    pub(crate) is_trusted: bool,
    pub(crate) has_delegation: bool,
    pub(crate) ds: Option<RrSet>,
    /// The time that a change needs to reach the parent's secondaries.
    pub(crate) propagation_s: u32,
}

impl LocalParent {
    /// Whether this zone's DS records settle what the parent has, without asking the agents.
    pub(crate) fn is_decisive(&self) -> bool {
        self.is_signed && self.is_trusted
    }

    pub(crate) fn records(&self) -> &[Box<[u8]>] {
        self.ds.as_ref().map_or(&[], |set| &set.data)
    }
}

/// The DS records according to one source.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) source: String,
    pub(crate) records: Vec<Box<[u8]>>,
}

impl Parents {
    pub(crate) fn local(&self, child: &Name, settings: &Settings) -> Option<LocalParent> {
        let zone = self.responder.parent_zone(child)?;
        let name = zone.name().clone();
        let is_cut = |ancestor: &Name| *ancestor != name && zone.rrset(ancestor, rtype::NS).is_some();
        if ancestors(child, &name).iter().any(is_cut) {
            return None;
        }
        let served = self.directory.get(&name);
        let parent = served.map(|served| Arc::clone(&served.current.settings)).unwrap_or_default();
        let is_trusted = self.projects.domains().is_some_and(|grants| {
            may_maintain(parent.owner.as_ref(), settings.owner.as_ref(), &child.to_string(), &grants)
        });
        let dnssec = parent.dnssec.as_ref().filter(|_| !parent.secondaries.is_empty());
        Some(LocalParent {
            name,
            is_signed: parent.dnssec.is_some(),
            is_trusted,
            has_delegation: zone.rrset(child, rtype::NS).is_some(),
            ds: zone.rrset(child, rtype::DS),
            propagation_s: dnssec.map_or(0, |dnssec| dnssec.policy.propagation_s),
        })
    }

    /// Asks every source. Without a signed parent in this cloud and without agents, there is none.
    pub(crate) async fn look_up(&self, child: &Name, settings: &Settings) -> Result<Vec<Answer>> {
        let local = self.local(child, settings);
        let local = local.filter(|local| local.is_decisive() || (local.is_signed && self.agents.is_empty()));
        if let Some(local) = local {
            let source = format!("the parent zone {}", local.name);
            return Ok(vec![Answer { source, records: local.records().to_vec() }]);
        }
        let mut answers = Vec::new();
        for &agent in self.agents.iter() {
            let source = format!("parental agent {agent}");
            let records = client::query_ds(agent, child).await.with_context(|| source.clone())?;
            answers.push(Answer { source, records });
        }
        Ok(answers)
    }
}

impl Dnssec {
    /// Whether the parent's DS records are what the zone asks for.
    pub(crate) fn is_request_met(&self, zone: &Name, records: &[Box<[u8]>]) -> bool {
        match self.parent_key() {
            Some(key) => records.iter().any(|ds| ds_matches(zone, &key.dnskey, ds)),
            None => records.is_empty(),
        }
    }
}

/// Whether a zone in the state `dnssec` validates, or counts as unsigned, under the parent's DS records.
pub(super) fn resolves(zone: &Name, dnssec: Option<&Dnssec>, records: &[Box<[u8]>]) -> bool {
    let ksks = dnssec.iter().flat_map(|dnssec| dnssec.signing_keys(Role::Ksk));
    let mut lasting = ksks.filter(|key| !matches!(key.state, KeyState::Retired { .. }));
    records.is_empty() || lasting.any(|key| records.iter().any(|ds| ds_matches(zone, &key.dnskey, ds)))
}
