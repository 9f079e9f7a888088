//! The changes to the secrets that a cloud's nodes share, and their effect on a node's credential files.
//!
//! Each node keeps the latest change of each secret in a [`Ledger`], and copies newer ones from the voters. A
//! change is applied to the files once, so a later manual edit stays.
//!
//! # Invariants
//! - A change is stored before it is applied, and applying it is idempotent.
//! - A change describes its whole result, so a node can skip any number of earlier ones.
//! - Nodes whose [`Phase`]s differ by one step accept each other.
//! - No sealing key is ever removed.
//! - A worker never gets the operator token or the CA key.

mod apply;
mod create;
mod ledger;
mod peers;
mod sealing;
#[cfg(test)]
mod tests;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::{
    ledger::{LEDGER_FILE, Ledger, LockedLedger, Version, Versions},
    peers::{PEERS_FILE, Peer, Peers},
};
use crate::CredentialError;

/// The name of the operator token in the tokens file.
const OPERATOR: &str = "admin";
const OPERATOR_TOKEN_FILE: &str = "admin.token";
const TOKENS_FILE: &str = "tokens.toml";
const IMAGE_KEY_FILE: &str = "images-key.json";

/// An error from recording or applying a change.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SecretError {
    /// A file cannot be read or written.
    #[error(transparent)]
    Credential(#[from] CredentialError),
    /// A certificate or key operation failed.
    #[error(transparent)]
    Pki(#[from] photon_runtime::pki::PkiError),
    /// A file has invalid contents. They are not quoted, because they are secret.
    #[error("{0} is not valid")]
    Invalid(&'static str),
    /// The change needs something that a voter will send.
    #[error("it has not received {0} yet")]
    Waiting(&'static str),
    /// The ledger has reached its limit.
    #[error("the cloud already distributes {0} tokens and keys; reuse a name")]
    Full(usize),
}

/// A secret that can be replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Kind {
    /// The token in `admin.token`.
    OperatorToken,
    /// The key that encrypts stored secrets.
    SealingKey,
    /// The key that encrypts ChainFire's gossip.
    GossipKey,
    /// PlasmaVMC's access key for its images.
    ImageKey,
    /// The key that signs certificates.
    Ca,
}

impl Kind {
    /// All kinds, in the order of their replacement: the first two would reveal a new image key.
    pub const ALL: &[Self] =
        &[Self::OperatorToken, Self::SealingKey, Self::GossipKey, Self::ImageKey, Self::Ca];

    /// The name in commands, in the API and in the ledger.
    pub fn name(self) -> &'static str {
        match self {
            Self::OperatorToken => "operator-token",
            Self::SealingKey => "sealing-key",
            Self::GossipKey => "gossip-key",
            Self::ImageKey => "image-key",
            Self::Ca => "ca",
        }
    }

    /// Looks up a name, in any case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name().eq_ignore_ascii_case(name))
    }
}

/// A step of a replacement. The next one begins when all running nodes have loaded it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Phase {
    /// Nodes use the old secret, and accept both.
    Accept,
    /// Only for the CA: manually issued certificates are signed again, so that they can be handed out.
    Prepared,
    /// Nodes use the new secret, and accept both.
    Use,
    /// Nodes accept only the new secret.
    Done,
}

/// One value of a secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Material {
    /// What every node gets: a key, a sealing key's name, a token's hash or the CA certificate.
    shared: String,
    /// What only voters get.
    private: String,
}

impl Material {
    /// The part that every node has.
    pub fn shared(&self) -> &str {
        &self.shared
    }

    fn for_all(shared: String) -> Self {
        Self { shared, private: String::new() }
    }
}

impl fmt::Debug for Material {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Material").finish_non_exhaustive()
    }
}

/// The latest replacement of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Replacement {
    /// The secret.
    pub kind: Kind,
    /// The current step.
    pub phase: Phase,
    /// Whether it stops at [`Phase::Prepared`].
    pub is_held: bool,
    /// The replaced value. Empty once the replacement is done.
    pub old: Material,
    /// The new value.
    pub new: Material,
    /// The keys of the nodes that may know the new value, until the replacement is done.
    pub holders: Vec<String>,
}

impl Replacement {
    /// Returns the next step, unless the replacement is done or held.
    pub fn next(&self) -> Option<Self> {
        let mut next = self.clone();
        next.phase = match self.phase {
            Phase::Accept if self.kind == Kind::Ca => Phase::Prepared,
            Phase::Prepared if self.is_held => return None,
            Phase::Accept | Phase::Prepared => Phase::Use,
            Phase::Use => Phase::Done,
            Phase::Done => return None,
        };
        if next.phase == Phase::Done {
            next.old = Material::default();
            next.holders.clear();
        }
        Some(next)
    }

    /// Whether a node that may know the new value was removed before the replacement was done.
    pub fn is_compromised(&self, peers: &Peers) -> bool {
        self.holders.iter().any(|key| peers.find(key).is_none())
    }

    /// The value in use.
    fn active(&self) -> &Material {
        if self.phase < Phase::Use { &self.old } else { &self.new }
    }

    /// The value that is accepted but not used.
    fn standby(&self) -> Option<&Material> {
        match self.phase {
            Phase::Accept | Phase::Prepared => Some(&self.new),
            Phase::Use => Some(&self.old),
            Phase::Done => None,
        }
    }

    /// The accepted values, one after the other, with the one in use first.
    fn accepted_text(&self) -> String {
        let values = [self.active()].into_iter().chain(self.standby());
        values.flat_map(|value| [value.shared.trim(), "\n"]).collect()
    }

    fn lacks_private_part(&self) -> bool {
        matches!(self.kind, Kind::OperatorToken | Kind::Ca) && self.new.private.is_empty()
    }
}

/// An entry of the tokens file, without its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Grant {
    sha256: String,
    role: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Change {
    Replacement(Replacement),
    /// A token is set, or revoked if it has no grant.
    Token {
        name: String,
        grant: Option<Grant>,
    },
    /// A sealing key exists. Each has its own entry, so that none is lost to a concurrent change.
    SealingKey {
        name: String,
        secret: Material,
    },
}

impl Change {
    /// Changes with the same ID supersede each other. A sealing key sorts before its replacement.
    fn id(&self) -> String {
        match self {
            Self::Replacement(replacement) => replacement.kind.name().to_owned(),
            Self::Token { name, .. } if name == OPERATOR => Kind::OperatorToken.name().to_owned(),
            Self::Token { name, .. } => format!("token {name}"),
            Self::SealingKey { secret, .. } => format!("key {}", sealing::fingerprint(&secret.shared)),
        }
    }
}
