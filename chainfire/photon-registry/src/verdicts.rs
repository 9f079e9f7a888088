//! Follows the nodes that ChainFire has declared dead, so that callers do not wait for them.
//!
//! Without a registry in the configuration there are no verdicts, and only operators can say that a machine is gone. While the registry does
//! not answer, what it has said last holds.

use std::{collections::BTreeSet, time::Duration};

use photon_runtime::{Context, StartError, Tls, errors::chain};
use tokio::{sync::watch, time::sleep};

use crate::{RegistryConfig, open};

const LOOK_EVERY: Duration = Duration::from_secs(2);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The names in gossip of the machines that are dead. Clones know the same.
#[derive(Debug, Clone)]
pub struct Verdicts(watch::Receiver<BTreeSet<String>>);

impl Verdicts {
    /// Follows what ChainFire says, if the process knows a registry. `service` is the caller's own name.
    ///
    /// # Errors
    /// When the configuration can never work.
    pub fn follow(
        config: &RegistryConfig,
        service: &'static str,
        context: &Context,
    ) -> Result<Self, StartError> {
        let (dead, known) = watch::channel(BTreeSet::new());
        if !config.is_on() {
            return Ok(Self(known));
        }
        let credentials = context.tls.as_deref().map(Tls::client).unwrap_or_default();
        let registry = open(config.endpoints.clone(), &credentials, ANSWER_WITHIN)?;
        let stopping = context.tasks.shutdown();
        context.tasks.spawn("verdicts", async move {
            let mut is_heard = true;
            while let Some(answer) = stopping.run_until_cancelled(registry.of_service(service)).await {
                match &answer {
                    Ok((catalog, _revision)) => {
                        dead.send_replace(catalog.verdicts().map(|verdict| verdict.node.clone()).collect());
                    }
                    // Once is enough for the log.
                    Err(error) if is_heard => {
                        tracing::warn!(error = %chain(error), "the list of failed nodes is out of date");
                    }
                    Err(_) => {}
                }
                is_heard = answer.is_ok();
                stopping.run_until_cancelled(sleep(LOOK_EVERY)).await;
            }
        });
        Ok(Self(known))
    }

    /// Whether the machine of this name in gossip is dead.
    pub fn has(&self, node: &str) -> bool {
        self.0.borrow().contains(node)
    }

    /// These machines are dead, and no others will be: for tests.
    pub fn on(nodes: &[&str]) -> Self {
        Self(watch::channel(nodes.iter().map(|node| (*node).to_owned()).collect()).1)
    }
}
