//! Edits the cloud's node records and join tokens.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use metadata_store::{StoreError, Version};
use photon_runtime::UserRef;

use super::{ATTEMPTS_MAX, Change, Editor, unix_ms};
use crate::{
    EditError, Grant, JoinError, JoinTokenSpec, JoiningNode, Machine, MachineKeys, name,
    ownership::Ownership,
    records::{self, CountRecord, JoinTokenRecord, NodeRecord},
};

/// Eligible nodes become FlareDB and ChainFire voters on joining until this count is reached. Later nodes are
/// standbys.
const AUTOMATIC_VOTERS_MAX: usize = 3;
/// More voters would slow down every write without making it safer.
const VOTERS_MAX: usize = 5;
/// Maximum keys per node, counting those of its processes and those that users issued on it.
const KEYS_MAX: usize = 1_000;
/// How long an expired join token is retained, so that it is reported as expired rather than unknown.
const EXPIRED_TOKEN_RETENTION: Duration = Duration::from_secs(24 * 3_600);
/// Maximum join tokens pruned in one commit.
const PRUNE_BATCH_MAX: usize = 100;

impl Editor {
    /// Lists all nodes in join order.
    pub async fn machines(&self) -> Result<Vec<Machine>, EditError> {
        let records = self.node_records().await?.into_iter();
        Ok(records.map(|(number, record)| Machine::new(number, record)).collect())
    }

    /// Returns a version that changes whenever a node is added, removed or updated.
    pub async fn machines_version(&self) -> Result<Version, EditError> {
        Ok(self.read::<CountRecord>(records::NODE_COUNTER).await?.unwrap_or_default().0)
    }

    /// Records the node on which the cloud was created. Does nothing if a node has been recorded before.
    pub async fn create_first_machine(&self, new_node: &JoiningNode) -> Result<(), EditError> {
        name::check("name", &new_node.name)?;
        if self.read::<CountRecord>(records::NODE_COUNTER).await?.is_some() {
            return Ok(());
        }
        let mut change = Change::default();
        change.create(records::node(1), &new_node_record(new_node, true, ""))?;
        change.create(records::NODE_COUNTER.to_owned(), &CountRecord { count: 1 })?;
        match self.0.commit(change.into()).await {
            // A conflict means that another client has just recorded the first node.
            Ok(_) | Err(StoreError::Conflict(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Creates a join token from the SHA-256 of its secret, and prunes tokens that expired over a day ago.
    pub async fn create_join_token(&self, secret_sha256: &str, spec: JoinTokenSpec) -> Result<(), EditError> {
        self.create_join_token_as(None, secret_sha256, spec).await
    }

    /// Like [`Self::create_join_token`]. The token works only while `creator` is an operator.
    pub async fn create_join_token_as(
        &self,
        creator: Option<UserRef>,
        secret_sha256: &str,
        spec: JoinTokenSpec,
    ) -> Result<(), EditError> {
        let owner = creator.map(|user| Ownership::new(user, Grant::Admin));
        let now_ms = unix_ms();
        let expires_unix_ms = now_ms.saturating_add(millis(spec.lifetime));
        let record = JoinTokenRecord {
            created_unix_ms: now_ms,
            uses: spec.uses,
            expires_unix_ms,
            voter: spec.voter,
            owner,
        };
        let mut change = Change::default();
        change.create(records::join_token(secret_sha256), &record)?;
        let mut expired_keys = Vec::new();
        for entry in self.scan_all(records::JOIN_TOKENS).await? {
            let token: JoinTokenRecord = entry.decode()?;
            if token.expires_unix_ms.saturating_add(millis(EXPIRED_TOKEN_RETENTION)) < now_ms
                || token.is_misdated(now_ms)
            {
                expired_keys.push(entry.key);
            }
        }
        for key in expired_keys.into_iter().take(PRUNE_BATCH_MAX) {
            change.delete_unchecked(key);
        }
        self.0.commit(change.into()).await?;
        Ok(())
    }

    /// Returns the remaining uses and lifetime of each valid join token, keyed by the SHA-256 of its secret.
    pub async fn join_tokens(&self) -> Result<BTreeMap<String, JoinTokenSpec>, EditError> {
        let mut valid = BTreeMap::new();
        for entry in self.scan_all(records::JOIN_TOKENS).await? {
            let JoinTokenRecord { uses, expires_unix_ms, voter, .. } = entry.decode()?;
            let lifetime = Duration::from_millis(expires_unix_ms.saturating_sub(unix_ms()));
            if uses > 0 && !lifetime.is_zero() {
                valid.insert(
                    entry.key[records::JOIN_TOKENS.len()..].to_owned(),
                    JoinTokenSpec { uses, lifetime, voter },
                );
            }
        }
        Ok(valid)
    }

    /// Returns the owners of those of [`Self::join_tokens`] that have one.
    pub async fn join_token_owners(&self) -> Result<BTreeMap<String, Ownership>, EditError> {
        let mut owners = BTreeMap::new();
        for sha256 in self.join_tokens().await?.into_keys() {
            let entry = self.read::<JoinTokenRecord>(&records::join_token(&sha256)).await?;
            owners.extend(entry.and_then(|(_, token)| token.owner).map(|owner| (sha256, owner)));
        }
        Ok(owners)
    }

    /// Revokes a join token.
    ///
    /// # Errors
    /// [`EditError::Missing`] if the token is unknown, used up or expired.
    pub async fn revoke_join_token(&self, secret_sha256: &str) -> Result<(), EditError> {
        if !self.join_tokens().await?.contains_key(secret_sha256) {
            return Err(EditError::Missing { what: "token", name: secret_sha256.to_owned() });
        }
        let mut change = Change::default();
        change.delete_unchecked(records::join_token(secret_sha256));
        Ok(self.0.commit(change.into()).await.map(drop)?)
    }

    /// Adds a node that presented a join token. Returns the new node and all other nodes. Idempotent, so the
    /// node can retry after a lost response.
    ///
    /// # Errors
    /// See [`JoinError`]. Nothing has been changed, unless the database failed to respond.
    pub async fn join(
        &self,
        secret_sha256: &str,
        new_node: &JoiningNode,
    ) -> Result<(Machine, Vec<Machine>), JoinError> {
        name::check("name", &new_node.name)?;
        for _ in 1..ATTEMPTS_MAX {
            match self.try_join(secret_sha256, new_node).await {
                Err(JoinError::Edit(EditError::Store(StoreError::Conflict(_)))) => {}
                result => return result,
            }
        }
        self.try_join(secret_sha256, new_node).await
    }

    async fn try_join(
        &self,
        secret_sha256: &str,
        new_node: &JoiningNode,
    ) -> Result<(Machine, Vec<Machine>), JoinError> {
        // Read the counter first. Every node change rewrites it, so its version check covers the node records
        // read below.
        let (counter_version, CountRecord { count }) =
            self.read(records::NODE_COUNTER).await?.unwrap_or_default();
        let key = records::join_token(secret_sha256);
        let entry = self.read::<JoinTokenRecord>(&key).await?;
        let (version, token) = entry.ok_or(JoinError::Unknown)?;
        if let Some(owner) = &token.owner
            && !self.owner_state(owner).await?.is_valid()
        {
            return Err(JoinError::Unknown);
        }
        let mut nodes = self.node_records().await?;
        let is_same = |(_, existing): &(u64, NodeRecord)| is_repeated_join(existing, secret_sha256, new_node);
        let admitted_node = match nodes.iter().position(is_same) {
            Some(index) => nodes.remove(index),
            None => {
                validate_join(&token, new_node, &nodes)?;
                let voters = nodes.iter().filter(|(_, node)| node.voter).count();
                let number = count + 1;
                let voter = token.voter && voters < AUTOMATIC_VOTERS_MAX;
                let node = NodeRecord { voter, ..new_node_record(new_node, token.voter, secret_sha256) };
                let mut change = Change::default();
                let updated_token = JoinTokenRecord { uses: token.uses - 1, ..token };
                change.replace(key, version, &updated_token)?;
                change.replace(
                    records::NODE_COUNTER.to_owned(),
                    counter_version,
                    &CountRecord { count: number },
                )?;
                change.create(records::node(number), &node)?;
                self.0.commit(change.into()).await?;
                (number, node)
            }
        };
        let others = nodes.into_iter().map(|(number, record)| Machine::new(number, record));
        Ok((Machine::new(admitted_node.0, admitted_node.1), others.collect()))
    }

    /// Replaces a node's registered keys.
    pub async fn set_machine_keys(&self, number: u64, keys: &MachineKeys) -> Result<(), EditError> {
        if keys.len() > KEYS_MAX {
            return Err(EditError::Full { what: "key", most: KEYS_MAX as u64 });
        }
        let is_target = |node: &Machine| node.number == number;
        let name_or_number = number.to_string();
        let update = self.edit_node(&name_or_number, is_target, |node, _others| {
            Ok(Some(NodeRecord { keys: keys.clone(), ..node }))
        });
        update.await
    }

    /// Updates a node's address.
    pub async fn set_machine_address(&self, number: u64, address: IpAddr) -> Result<(), EditError> {
        let is_target = |node: &Machine| node.number == number;
        self.edit_node(&number.to_string(), is_target, |node, _others| {
            Ok(Some(NodeRecord { address, ..node }))
        })
        .await
    }

    /// Marks a standby node as a FlareDB and ChainFire voter. The node completes the promotion itself.
    ///
    /// # Errors
    /// [`EditError::NoVoter`] if its join token did not allow voting, [`EditError::Full`] if there are
    /// already five voters.
    pub async fn promote_machine(&self, node: &Machine) -> Result<(), EditError> {
        let is_target = |other: &Machine| other.number == node.number;
        let promotion = self.edit_node(&node.name, is_target, |node, others| {
            if !node.may_vote {
                return Err(EditError::NoVoter { name: node.name });
            }
            if others.iter().filter(|(_, other)| other.voter).count() >= VOTERS_MAX {
                return Err(EditError::Full { what: "voter", most: VOTERS_MAX as u64 });
            }
            Ok(Some(NodeRecord { voter: true, ..node }))
        });
        promotion.await
    }

    /// Removes a node. Its name and address can be reused, but not its number. If it was a voter, the same
    /// commit promotes `successor`, provided that this node may vote.
    pub async fn remove_machine(
        &self,
        name_or_number: &str,
        successor: Option<u64>,
    ) -> Result<(), EditError> {
        let is_target = |node: &Machine| node.is_called(name_or_number);
        let removal = self.edit_node(name_or_number, is_target, |node, others| {
            let candidate = others.iter_mut().find(|(number, _)| Some(*number) == successor);
            if let Some((_, successor)) = candidate.filter(|(_, other)| node.voter && other.may_vote) {
                successor.voter = true;
            }
            Ok(None)
        });
        removal.await
    }

    /// Replaces the target node's record with the result of `edit`, or deletes it on `None`. Changes that
    /// `edit` makes to other nodes go in the same commit, which is serialized with all other node changes.
    async fn edit_node(
        &self,
        name_or_number: &str,
        is_target: impl Fn(&Machine) -> bool,
        edit: impl Fn(NodeRecord, &mut [(u64, NodeRecord)]) -> Result<Option<NodeRecord>, EditError>,
    ) -> Result<(), EditError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let (counter_version, count) =
                self.read::<CountRecord>(records::NODE_COUNTER).await?.unwrap_or_default();
            let mut others = self.node_records().await?;
            let index =
                others.iter().position(|(number, record)| is_target(&Machine::new(*number, record.clone())));
            let index =
                index.ok_or_else(|| EditError::Missing { what: "node", name: name_or_number.to_owned() })?;
            let (number, node) = others.remove(index);
            let original_others = others.clone();
            let mut change = Change::default();
            change.replace(records::NODE_COUNTER.to_owned(), counter_version, &count)?;
            match edit(node, &mut others)? {
                Some(node) => change.put_unchecked(records::node(number), &node)?,
                None => change.delete_unchecked(records::node(number)),
            }
            for (number, other) in others.iter().filter(|other| !original_others.contains(other)) {
                change.put_unchecked(records::node(*number), other)?;
            }
            match self.0.commit(change.into()).await {
                Err(StoreError::Conflict(_)) if attempts < ATTEMPTS_MAX => {}
                result => return Ok(result.map(drop)?),
            }
        }
    }

    async fn node_records(&self) -> Result<Vec<(u64, NodeRecord)>, StoreError> {
        let mut nodes = Vec::new();
        for entry in self.scan_all(records::NODES).await? {
            // Every key under this prefix ends in a node number.
            let number = entry.key[records::NODES.len()..].parse().unwrap_or_default();
            nodes.push((number, entry.decode()?));
        }
        nodes.sort_by_key(|(number, _)| *number);
        Ok(nodes)
    }
}

/// Whether a join request repeats the one that created `existing`.
fn is_repeated_join(existing: &NodeRecord, secret_sha256: &str, new_node: &JoiningNode) -> bool {
    let is_same = existing.name == new_node.name && existing.address == new_node.address;
    is_same && existing.token == secret_sha256 && existing.keys == new_node.keys
}

/// Checks that the join token is still valid, and that the new node's name and address are unused.
fn validate_join(
    token: &JoinTokenRecord,
    new_node: &JoiningNode,
    nodes: &[(u64, NodeRecord)],
) -> Result<(), JoinError> {
    if token.uses == 0 {
        return Err(JoinError::Used);
    }
    if token.expires_unix_ms <= unix_ms() || token.is_misdated(unix_ms()) {
        return Err(JoinError::Expired);
    }
    let JoiningNode { name, address, .. } = new_node;
    match nodes.iter().find(|(_, other)| other.name == *name || other.address == *address) {
        Some((_, other)) if other.name == *name => Err(JoinError::Name(name.clone())),
        Some((_, other)) => Err(JoinError::Address { name: other.name.clone(), address: *address }),
        None => Ok(()),
    }
}

fn new_node_record(new_node: &JoiningNode, may_vote: bool, token: &str) -> NodeRecord {
    NodeRecord {
        name: new_node.name.clone(),
        address: new_node.address,
        voter: may_vote,
        may_vote,
        joined_unix_ms: unix_ms(),
        token: token.to_owned(),
        keys: new_node.keys.clone(),
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
