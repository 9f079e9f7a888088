//! Signed claims to addresses, and the rule by which they take effect. This module does no I/O.

use std::{collections::BTreeMap, net::IpAddr};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use photon_runtime::pki::{is_proof, prove, public_key, sha256_hex};
use serde::{Deserialize, Serialize};

use super::MemberIds;
use crate::{
    CredentialError,
    secrets::{Peer, Peers},
};

/// A claim remembers this many addresses. A configuration file that is older must be written again.
const FORMER_ADDRESSES_MAX: usize = 16;
/// Bounds what one node can make the others store.
const STATEMENT_BYTES_MAX: usize = 2 << 10;

/// What a node signs. Of two statements, the greater one holds.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Statement {
    /// Rises with each of the node's claims.
    sequence: u64,
    pub(super) address: IpAddr,
    /// The most recent one comes first.
    pub(super) former_addresses: Vec<IpAddr>,
    pub(super) member_ids: MemberIds,
}

impl Statement {
    /// Returns the statement that supersedes `previous`.
    pub(super) fn after(
        previous: Option<&Self>,
        old_address: IpAddr,
        address: IpAddr,
        member_ids: MemberIds,
    ) -> Self {
        let mut candidates = vec![old_address];
        if let Some(previous) = previous {
            candidates.push(previous.address);
            candidates.extend(&previous.former_addresses);
        }
        let mut former_addresses = Vec::new();
        for candidate in candidates {
            if candidate != address && !former_addresses.contains(&candidate) {
                former_addresses.push(candidate);
            }
        }
        former_addresses.truncate(FORMER_ADDRESSES_MAX);
        let sequence = previous.map_or(1, |previous| previous.sequence.saturating_add(1));
        Self { sequence, address, former_addresses, member_ids }
    }
}

/// A claim as nodes store and send it. The statement stays text, so that it can gain fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SignedClaim {
    statement: String,
    /// In Base64, like the signature.
    public_key: String,
    signature: String,
}

impl SignedClaim {
    fn is_authentic(&self) -> bool {
        let Ok(public_key) = BASE64_STANDARD.decode(&self.public_key) else { return false };
        let Ok(signature) = BASE64_STANDARD.decode(&self.signature) else { return false };
        is_proof(&public_key, &message_to_sign(&self.statement), &signature)
    }
}

fn message_to_sign(statement: &str) -> Vec<u8> {
    format!("photon-join address {statement}").into_bytes()
}

/// At most one claim per node, by the hash of its key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Claims(BTreeMap<String, (Statement, SignedClaim)>);

impl Claims {
    /// Parses the output of [`Self::text`], without checking signatures.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut claims = BTreeMap::new();
        for signed in serde_json::from_str::<Vec<SignedClaim>>(text).ok()? {
            let key = sha256_hex(&BASE64_STANDARD.decode(&signed.public_key).ok()?);
            let statement = serde_json::from_str(&signed.statement).ok()?;
            claims.insert(key, (statement, signed));
        }
        Some(Self(claims))
    }

    pub(super) fn text(&self) -> String {
        let signed: Vec<_> = self.0.values().map(|(_, signed)| signed).collect();
        // Serializing strings cannot fail.
        serde_json::to_string_pretty(&signed).unwrap_or_default()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, key_sha256: &str) -> Option<&Statement> {
        self.0.get(key_sha256).map(|(statement, _)| statement)
    }

    pub(super) fn retain(&mut self, keeps_key: impl Fn(&str) -> bool) {
        self.0.retain(|key, _| keeps_key(key));
    }

    /// Replaces the claim of the node that has this private key.
    pub(super) fn sign(&mut self, key_pem: &str, statement: Statement) -> Result<(), CredentialError> {
        // The statement has only string keys, so its serialization cannot fail.
        let text = serde_json::to_string(&statement).unwrap_or_default();
        let public_key = public_key(key_pem)?;
        let signature = BASE64_STANDARD.encode(prove(key_pem, &message_to_sign(&text))?);
        let signed =
            SignedClaim { statement: text, public_key: BASE64_STANDARD.encode(&public_key), signature };
        self.0.insert(sha256_hex(&public_key), (statement, signed));
        Ok(())
    }

    /// Takes the received claims that are newer, and are signed by one of `peers`.
    pub(super) fn merge(&mut self, received: Self, peers: &Peers) {
        for (key, (statement, signed)) in received.0 {
            let address = statement.address;
            let is_usable = !address.is_loopback() && !address.is_unspecified() && !address.is_multicast();
            let is_valid = is_usable && signed.statement.len() <= STATEMENT_BYTES_MAX;
            let is_newer = self.get(&key) < Some(&statement);
            if is_valid && is_newer && peers.find(&key).is_some() && signed.is_authentic() {
                self.0.insert(key, (statement, signed));
            }
        }
    }

    /// Returns `nodes` with their claimed addresses. A node stays where it was while another has the address
    /// that it claims, so a swap takes effect when both claims are known.
    pub(super) fn settle(&self, nodes: &[Peer]) -> Vec<Peer> {
        let mut settled = nodes.to_vec();
        for node in &mut settled {
            node.address = self.get(&node.key_sha256).map_or(node.address, |claim| claim.address);
        }
        loop {
            let is_blocked = |index: &usize| {
                let address = settled[*index].address;
                let holders = settled.iter().filter(|node| node.address == address).count();
                address != nodes[*index].address && holders > 1
            };
            let blocked: Vec<_> = (0..nodes.len()).filter(is_blocked).collect();
            if blocked.is_empty() {
                return settled;
            }
            for index in blocked {
                settled[index].address = nodes[index].address;
            }
        }
    }
}
