//! FlashDNS's answers for `photon node check`, from the served zones.
//!
//! Every node serves every zone, and keeps doing so without a quorum. A zone therefore fails only if no node is
//! left, or if resolvers know no address of a remaining one.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::successors,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use flashdns_core::{Catalog, Name, Zone, rtype, validate};
use photon_checks::{Checker, Impact, Kind, Node, NodeLoss, Outcome, PublicPort};
use tonic::Status;

use crate::primary::Primary;

/// Implements the `Checks` service.
pub(crate) struct Assessor {
    pub(crate) primary: Primary,
    /// The bound DNS addresses.
    pub(crate) addresses: Vec<SocketAddr>,
    /// This node's name, if the zones are in its embedded store.
    pub(crate) only_node: Option<String>,
}

#[tonic::async_trait]
impl Checker for Assessor {
    async fn predict(&self, loss: &NodeLoss) -> Result<Vec<Impact>, Status> {
        if self.primary.status.freshness().age.is_none() {
            return Err(Status::unavailable("the zones are not loaded yet"));
        }
        let catalog = Arc::clone(&self.primary.responder.snapshot().catalog);
        let is_store_off = self.only_node.as_ref().is_some_and(|node| loss.is_off(node));
        let predictor = Predictor {
            catalog: &catalog,
            loss,
            earlier: loss.earlier_by_reference(),
            has_server: !is_store_off && !loss.nodes.iter().all(Node::is_off),
        };
        let impacts = catalog.zones().filter_map(|zone| {
            let served = self.primary.directory.get(zone.name());
            let has_secondaries =
                served.as_ref().is_some_and(|served| !served.current.settings.secondaries.is_empty());
            let project = served.as_ref().and_then(|served| served.project()).unwrap_or_default();
            Some(predictor.impact(zone, has_secondaries)?.with_ids(project, zone.name().to_string()))
        });
        Ok(impacts.collect())
    }

    async fn public_ports(&self) -> Result<Vec<PublicPort>, Status> {
        let addresses = self.addresses.iter().filter(|address| !address.ip().is_loopback());
        Ok(addresses.map(|address| PublicPort::new(*address, "DNS", "")).collect())
    }
}

struct Predictor<'a> {
    catalog: &'a Catalog,
    loss: &'a NodeLoss,
    earlier: BTreeMap<&'a str, &'a Impact>,
    /// Whether a remaining node serves the zones.
    has_server: bool,
}

impl Predictor<'_> {
    fn impact(&self, zone: &Zone, has_secondaries: bool) -> Option<Impact> {
        let impact = |outcome, reason: &str| {
            Impact::new(Kind::Zones, outcome, zone.name().to_string().trim_end_matches('.'), reason)
        };
        if !self.has_server && !has_secondaries {
            return Some(impact(Outcome::Unavailable, "no DNS node is left"));
        }
        let (addresses, has_external_server) = self.name_servers(zone);
        let outcomes: BTreeSet<Outcome> = addresses.iter().map(|address| self.outcome_at(*address)).collect();
        if let Some(best) = outcomes.first().filter(|best| !best.works() && !has_external_server) {
            let list: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
            let mut impact = impact(*best, &format!("its name servers are only at {}", list.join(", ")));
            impact.is_expected = addresses.len() == 1;
            impact.is_inherited = list.iter().all(|address| self.earlier.contains_key(address.as_str()));
            return Some(impact);
        }
        if !self.has_server {
            return Some(impact(Outcome::FailingOver, "its secondaries answer until the zone expires"));
        }
        let is_affected = *outcomes.last()? > Outcome::Unaffected;
        is_affected.then(|| impact(Outcome::FailingOver, "resolvers retry at a remaining name server"))
    }

    /// The addresses that the served zones give the name servers, and whether a name server is outside those zones.
    fn name_servers(&self, zone: &Zone) -> (BTreeSet<IpAddr>, bool) {
        let mut addresses = BTreeSet::new();
        let mut has_external_server = false;
        let records = zone.rrset(zone.name(), rtype::NS).into_iter().flat_map(|set| set.data);
        for server in records.filter_map(|data| Name::from_wire(&data).ok()) {
            match successors(Some(server.clone()), Name::parent).find_map(|name| self.catalog.zone(&name)) {
                Some(home) => addresses.extend(validate::host_addresses(home, &server)),
                None => has_external_server = true,
            }
        }
        (addresses, has_external_server)
    }

    fn outcome_at(&self, address: IpAddr) -> Outcome {
        let address = address.to_string();
        if self.loss.is_off(&address) {
            return Outcome::Unavailable;
        }
        let impact = self.earlier.get(address.as_str());
        impact.map_or(Outcome::Unaffected, |impact| impact.outcome().min(Outcome::Unavailable))
    }
}

#[cfg(test)]
mod tests {
    use flashdns_core::present;

    use super::*;

    fn outcome(records: &str, lost: &[&str], has_secondaries: bool) -> Outcome {
        let name: Name = "example".parse().unwrap();
        let text = format!("$TTL 300\n@ SOA ns host 1 2 3 4 60\n@ NS ns\n{records}\n");
        let file = present::parse_file(text, &name).unwrap();
        let zone = Arc::new(Zone::compile(name, file.sets).unwrap());
        let loss = NodeLoss::new(vec![Node::new("a", "10.0.0.1"), Node::new("b", "10.0.0.2")], lost);
        let vip = Impact::new(Kind::Addresses, Outcome::Unknown, "", "");
        let predictor = Predictor {
            catalog: &Catalog::default().with_zone(Arc::clone(&zone)),
            loss: &loss,
            earlier: BTreeMap::from([("10.0.0.100", &vip)]),
            has_server: lost.len() < 2,
        };
        predictor.impact(&zone, has_secondaries).map_or(Outcome::Unaffected, |impact| impact.outcome())
    }

    #[test]
    fn zone_follows_its_name_servers() {
        for (records, expected) in [
            ("", Outcome::Unaffected),
            ("ns A 10.0.0.2", Outcome::Unaffected),
            ("ns A 10.0.0.1", Outcome::Unavailable),
            ("* A 10.0.0.1", Outcome::Unavailable),
            ("ns A 10.0.0.1\nns A 10.0.0.2", Outcome::FailingOver),
            ("ns A 10.0.0.1\n@ NS ns.other.", Outcome::FailingOver),
            ("ns A 10.0.0.100", Outcome::Unknown),
        ] {
            assert_eq!(outcome(records, &["a"], false), expected, "{records}");
        }
    }

    #[test]
    fn only_listed_secondaries_outlive_the_last_node() {
        assert_eq!(outcome("@ NS ns.other.", &["a", "b"], false), Outcome::Unavailable);
        assert_eq!(outcome("@ NS ns.other.", &["a", "b"], true), Outcome::FailingOver);
        assert_eq!(outcome("ns A 10.0.0.1", &["a", "b"], true), Outcome::Unavailable);
    }
}
