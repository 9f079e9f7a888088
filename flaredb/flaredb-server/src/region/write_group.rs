//! Writes that arrive together share one namespace lookup, one admission and one wait for Raft.
//!
//! Each is still a log entry of its own, with its own outcome. Any case that needs a decision about a single
//! write, such as a full disk or a namespace that was recreated, is left to [`Region::write`].

use flaredb_engine::NamespaceInfo;
use flaredb_proto::v1::{
    FlareRequest, NamespaceMode, flare_request::Command, flare_response::Outcome, refused::Reason,
};
use flaredb_raft::CommandGroup;
use futures::future::join_all;

use super::{Region, Route, WriteOutcome, decode_outcome, is_refused, proposal_failed};
use crate::status::RequestError;

impl Region {
    /// Like [`Region::write`] to a Strong namespace for each of `writes`. Returns the results in order.
    pub(crate) async fn write_group<T>(
        &self,
        name: &str,
        writes: &[T],
        command: impl Fn(&T, u32) -> Command,
    ) -> Vec<Result<WriteOutcome, RequestError>> {
        let command = &command;
        let write_alone = |write| {
            Box::pin(self.write(Route::Local, name, NamespaceMode::Strong, move |id| command(write, id)))
        };
        let Some((namespace, outcomes)) = self.try_propose_group(name, writes, command).await else {
            return join_all(writes.iter().map(write_alone)).await;
        };
        let mut results = Vec::with_capacity(writes.len());
        for (write, outcome) in writes.iter().zip(outcomes) {
            results.push(match outcome {
                // Nothing was written, so a second attempt is safe.
                Ok(outcome)
                    if is_refused(&outcome, Reason::NoSuchNamespace)
                        || is_refused(&outcome, Reason::Moved) =>
                {
                    write_alone(write).await
                }
                outcome => outcome.and_then(|outcome| self.write_outcome(&namespace, outcome)),
            });
        }
        results
    }

    /// Returns `None` if nothing was proposed.
    async fn try_propose_group<T>(
        &self,
        name: &str,
        writes: &[T],
        command: impl Fn(&T, u32) -> Command,
    ) -> Option<(NamespaceInfo, impl Iterator<Item = Result<Outcome, RequestError>>)> {
        let namespace = self.state.namespace(name)?;
        let is_writable = namespace.mode == NamespaceMode::Strong && namespace.blocking_move().is_none();
        if !is_writable || !self.budget.admits_any_write(&namespace) {
            return None;
        }
        let request = |write| FlareRequest { command: Some(command(write, namespace.id.0)) };
        let commands = CommandGroup::encode(&writes.iter().map(request).collect::<Vec<_>>());
        let responses = self.proposals.try_propose_group(namespace.id, commands).await?;
        let outcomes =
            responses.into_iter().map(|response| decode_outcome(response.map_err(proposal_failed)?));
        Some((namespace, outcomes))
    }
}
