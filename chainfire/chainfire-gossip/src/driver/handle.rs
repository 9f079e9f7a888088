//! The handle to a running gossip node.

use std::{net::SocketAddr, sync::Arc};

use tokio::sync::{mpsc, oneshot, watch};

use crate::{
    identity::Identity,
    keyring::{Key, KeyId, KeyringError},
    metadata::Metadata,
    roster::Member,
};

/// A snapshot of all other nodes, taken after the last event.
pub type Members = Arc<Vec<Member>>;

#[derive(Debug)]
pub(super) enum Command {
    SetMetadata(Metadata, oneshot::Sender<()>),
    SetSeeds(Vec<SocketAddr>, oneshot::Sender<()>),
    ChangeKeys(KeyChange, oneshot::Sender<Result<Vec<KeyId>, KeyringError>>),
}

#[derive(Debug)]
pub(super) enum KeyChange {
    List,
    Add(Key),
    Use(KeyId),
    Remove(KeyId),
}

/// The gossip node has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("gossip has stopped")]
pub struct Stopped;

/// An error from a keyring operation. The keys are unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The keyring rejected the change.
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    /// The gossip node has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// A handle to a running gossip node. Clones refer to the same node.
#[derive(Clone, Debug)]
pub struct Handle {
    commands: mpsc::Sender<Command>,
    members: watch::Receiver<Members>,
    identity: watch::Receiver<Identity>,
}

impl Handle {
    pub(super) fn new(
        commands: mpsc::Sender<Command>,
        members: watch::Receiver<Members>,
        identity: watch::Receiver<Identity>,
    ) -> Self {
        Self { commands, members, identity }
    }

    /// The node's current identity. Its generation increases when the node is declared dead or peers remember
    /// a later generation.
    pub fn identity(&self) -> Identity {
        *self.identity.borrow()
    }

    /// Subscribes to the member list.
    pub fn members(&self) -> watch::Receiver<Members> {
        self.members.clone()
    }

    /// Replaces the node's metadata.
    ///
    /// # Errors
    /// If the node has stopped.
    pub async fn set_metadata(&self, metadata: Metadata) -> Result<(), Stopped> {
        self.command(|reply_tx| Command::SetMetadata(metadata, reply_tx)).await
    }

    /// Replaces the addresses through which the node joins.
    ///
    /// # Errors
    /// If the node has stopped.
    pub async fn set_seeds(&self, seeds: Vec<SocketAddr>) -> Result<(), Stopped> {
        self.command(|reply_tx| Command::SetSeeds(seeds, reply_tx)).await
    }

    /// Returns the key IDs, starting with the primary (encrypting) key.
    ///
    /// # Errors
    /// If the node has stopped.
    pub async fn keys(&self) -> Result<Vec<KeyId>, KeyError> {
        self.change_keys(KeyChange::List).await
    }

    /// Accepts packets encrypted with `key`. This is step 1 of a key rotation; complete each of the three
    /// steps on all nodes before the next.
    ///
    /// # Errors
    /// If the keyring is full or the node has stopped.
    pub async fn add_key(&self, key: Key) -> Result<Vec<KeyId>, KeyError> {
        self.change_keys(KeyChange::Add(key)).await
    }

    /// Makes a key the primary key, used for encryption. This is step 2 of a key rotation.
    ///
    /// # Errors
    /// If the key is unknown or the node has stopped.
    pub async fn use_key(&self, id: KeyId) -> Result<Vec<KeyId>, KeyError> {
        self.change_keys(KeyChange::Use(id)).await
    }

    /// Stops accepting packets encrypted with a key. This is step 3 of a key rotation.
    ///
    /// # Errors
    /// If the key is unknown or primary, or the node has stopped.
    pub async fn remove_key(&self, id: KeyId) -> Result<Vec<KeyId>, KeyError> {
        self.change_keys(KeyChange::Remove(id)).await
    }

    async fn change_keys(&self, change: KeyChange) -> Result<Vec<KeyId>, KeyError> {
        Ok(self.command(|reply_tx| Command::ChangeKeys(change, reply_tx)).await??)
    }

    async fn command<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Result<T, Stopped> {
        let (reply_tx, reply_rx) = oneshot::channel();
        self.commands.send(command(reply_tx)).await.map_err(|_closed| Stopped)?;
        reply_rx.await.map_err(|_dropped| Stopped)
    }
}
