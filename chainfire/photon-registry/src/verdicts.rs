//! Tracks the nodes that ChainFire has marked down, so that callers do not wait for them.
//!
//! Without a configured registry there are no verdicts, and only an operator can declare a node dead. While
//! the registry is unreachable, the last known set is kept.

use std::{collections::BTreeSet, time::Duration};

use photon_runtime::{Context, StartError, Tls, errors::chain};
use tokio::sync::watch;

use crate::{RegistryConfig, open};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The gossip names of the nodes that are marked down. Clones share the same set.
#[derive(Debug, Clone)]
pub struct Verdicts(watch::Receiver<BTreeSet<String>>);

impl Verdicts {
    /// Starts watching the registry, if one is configured. `service` is the caller's own service name.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn follow(
        config: &RegistryConfig,
        service: &'static str,
        context: &Context,
    ) -> Result<Self, StartError> {
        let (sender, receiver) = watch::channel(BTreeSet::new());
        if !config.is_on() {
            return Ok(Self(receiver));
        }
        let credentials = context.tls.as_deref().map(Tls::client).unwrap_or_default();
        let registry = open(config.endpoints.clone(), &credentials, REQUEST_TIMEOUT)?;
        let stopping = context.tasks.shutdown();
        context.tasks.spawn("verdicts", async move {
            let mut was_reachable = true;
            let follow = registry.follow_verdicts(|result| {
                match result {
                    Ok(catalog) => {
                        sender.send_replace(catalog.verdicts().map(|verdict| verdict.node.clone()).collect());
                    }
                    // Log only the first of consecutive failures.
                    Err(error) if was_reachable => {
                        tracing::warn!(service, error = %chain(error), "the list of failed nodes is out of date");
                    }
                    Err(_) => {}
                }
                was_reachable = result.is_ok();
            });
            stopping.run_until_cancelled(follow).await;
        });
        Ok(Self(receiver))
    }

    /// Whether the node with this gossip name is marked down.
    pub fn has(&self, node: &str) -> bool {
        self.0.borrow().contains(node)
    }

    /// A fixed set of down nodes, for tests.
    pub fn on(nodes: &[&str]) -> Self {
        Self(watch::channel(nodes.iter().map(|node| (*node).to_owned()).collect()).1)
    }
}
