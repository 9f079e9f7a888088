//! Lets nodes change their addresses, also all at once.
//!
//! A node that moves signs a *claim* to its new address with its node key. Nodes exchange claims directly, because
//! no store can answer while its members cannot find each other. Each node derives its roster, its list of peers
//! and [`photon_runtime::moves`] from the claims, and the voters update the node records once they have a quorum.
//!
//! # Invariants
//! - Only a node's own key changes its address. Neither the CA nor a clock plays a part.
//! - A claim takes effect only when no other node has that address, so no node passes for another.
//! - A running node answers a claim in its name to another address with a newer one.

mod announce;
mod claims;
mod exchange;
#[cfg(test)]
mod tests;
mod text;

use std::{collections::BTreeMap, net::IpAddr};

use photon_projects::Machine;
use photon_runtime::{
    moves::{MOVES_FILE, Voter, Voters},
    pki::sha256_hex,
};

use self::claims::{Claims, Statement};
pub use self::{
    announce::{Move, MoveError},
    exchange::{ClaimService, follow},
    text::{mentions, replace_mentions},
};
use crate::{
    CredentialError, CredentialStore, ROSTER,
    secrets::{Peer, Peers},
};

/// The newest claim of each node that has ever moved, in the credential directory.
pub(crate) const CLAIMS_FILE: &str = "address-claims.json";

/// A node's member ID in each store, by the name of the service.
pub type MemberIds = BTreeMap<String, u64>;

impl CredentialStore {
    /// Claims `address` for this node, in place of `old_address`. Other nodes learn of it once it runs.
    ///
    /// # Errors
    /// If the directory cannot be read or written.
    pub fn claim_address(
        &self,
        old_address: IpAddr,
        address: IpAddr,
        member_ids: MemberIds,
    ) -> Result<(), CredentialError> {
        let own_key = self.node_key_sha256()?;
        self.edit_claims(|claims| {
            let previous = claims.get(&own_key);
            if previous.map_or(old_address, |claim| claim.address) == address {
                return Ok(());
            }
            let statement = Statement::after(previous, old_address, address, member_ids);
            claims.sign(&self.node_private_key()?, statement)
        })
    }

    /// Withdraws a claim of this node to any other address, as a cancelled move leaves it.
    ///
    /// # Errors
    /// If the directory cannot be read or written.
    pub fn confirm_address(&self, address: IpAddr) -> Result<(), CredentialError> {
        match self.own_claim().filter(|claim| claim.address != address) {
            Some(claim) => self.claim_address(claim.address, address, claim.member_ids),
            None => Ok(()),
        }
    }

    /// Returns the numbers of the nodes whose records have an address that they have left, with their new ones.
    pub fn outdated_addresses(&self, records: &[Machine]) -> Vec<(u64, IpAddr)> {
        let claims = self.claims();
        let nodes = Peers::new(0, records).nodes;
        let mut outdated = Vec::new();
        for (record, node) in records.iter().zip(claims.settle(&nodes)) {
            // A record with any other address is newer than the claim.
            let has_left = |claim: &Statement| claim.former_addresses.contains(&record.address);
            if node.address != record.address && claims.get(&node.key_sha256).is_some_and(has_left) {
                outdated.push((record.number, node.address));
            }
        }
        outdated
    }

    /// Returns the addresses that the cloud's nodes have left, each with the node's present entry.
    pub fn former_addresses(&self) -> Vec<(IpAddr, Peer)> {
        let claims = self.claims();
        let mut former_addresses = Vec::new();
        for node in claims.settle(&self.peers().nodes) {
            let Some(claim) = claims.get(&node.key_sha256) else { continue };
            let left = claim.former_addresses.iter().filter(|former| **former != node.address);
            former_addresses.extend(left.map(|former| (*former, node.clone())));
        }
        former_addresses
    }

    /// The address that this node has claimed last, if it has ever moved.
    pub(crate) fn claimed_address(&self) -> Option<IpAddr> {
        Some(self.own_claim()?.address)
    }

    /// The addresses that this node has left.
    pub(crate) fn own_former_addresses(&self) -> Vec<IpAddr> {
        self.own_claim().map(|claim| claim.former_addresses).unwrap_or_default()
    }

    fn own_claim(&self) -> Option<Statement> {
        let claims = self.claims();
        if claims.is_empty() {
            return None;
        }
        claims.get(&self.node_key_sha256().ok()?).cloned()
    }

    fn node_key_sha256(&self) -> Result<String, CredentialError> {
        Ok(sha256_hex(&self.node_public_key()?))
    }

    /// A damaged file counts as empty, because the other nodes send its claims again.
    fn claims(&self) -> Claims {
        Claims::parse(&self.read_text(CLAIMS_FILE).unwrap_or_default()).unwrap_or_default()
    }

    /// Stores the claims that members have signed, if they are newer than the stored ones.
    fn merge_claims(&self, received: Claims) -> Result<(), CredentialError> {
        self.edit_claims(|claims| {
            claims.merge(received, &self.peers());
            Ok(())
        })
    }

    /// Changes the claims, and then rewrites the files that follow from them.
    fn edit_claims(
        &self,
        edit: impl FnOnce(&mut Claims) -> Result<(), CredentialError>,
    ) -> Result<(), CredentialError> {
        let _lock = self.lock()?;
        let mut claims = self.claims();
        edit(&mut claims)?;
        if claims.is_empty() {
            return Ok(());
        }
        let mut peers = self.peers();
        let own_key = self.node_key_sha256()?;
        claims.retain(|key| key == own_key || peers.nodes.is_empty() || peers.find(key).is_some());
        self.write(CLAIMS_FILE, claims.text().as_bytes())?;

        let mut nodes = claims.settle(&peers.nodes);
        if nodes != peers.nodes {
            peers.nodes.clone_from(&nodes);
            self.write_files(&[peers.to_file()])?;
        }
        self.update_roster(&nodes)?;
        // A cloud's first node has no list of peers until its database has answered.
        if let Some(claim) = claims.get(&own_key).filter(|_| nodes.is_empty()) {
            let voter = self.is_voter();
            nodes.push(Peer { name: String::new(), address: claim.address, voter, key_sha256: own_key });
        }
        // These types have only string keys, so their serialization cannot fail.
        let voters = serde_json::to_string_pretty(&list_voters(&nodes, &claims)).unwrap_or_default();
        self.write(MOVES_FILE, voters.as_bytes())
    }

    fn update_roster(&self, nodes: &[Peer]) -> Result<(), CredentialError> {
        let stored = self.roster()?;
        let mut roster = stored.clone();
        for entry in &mut roster.machines {
            if let Some(node) = nodes.iter().find(|node| entry.keys.contains(&node.key_sha256)) {
                entry.address = node.address;
            }
        }
        if roster == stored { Ok(()) } else { self.write(ROSTER, roster.text().as_bytes()) }
    }
}

/// Leaves out the workers, so that none can redirect a store's member or its clients.
fn list_voters(nodes: &[Peer], claims: &Claims) -> Voters {
    let mut list = Voters::default();
    for node in nodes.iter().filter(|node| node.voter) {
        let mut voter = Voter::at(node.address);
        if let Some(claim) = claims.get(&node.key_sha256) {
            voter.member_ids.clone_from(&claim.member_ids);
            voter.former_addresses.clone_from(&claim.former_addresses);
            voter.former_addresses.retain(|former| *former != node.address);
        }
        list.voters.push(voter);
    }
    list
}
