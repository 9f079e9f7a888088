//! Command support shared by `photon lb`, `photon net` and `photon vm`.
//!
//! In services whose nodes all apply the same records, a mutating command waits until every node has applied
//! the change ([`Session::wait_until_applied`]). API errors are rewritten in command-line terms
//! ([`Translation`]).

pub(crate) mod change;
pub(crate) mod names;

use std::{cell::RefCell, time::Duration};

use anyhow::{Context as _, Result};
pub(crate) use photon_client::{
    duration,
    failure::NotApplied,
    pages::collect_pages,
    syntax::addresses,
    translation::{Translation, name_or_id},
};
use photon_client::{
    interruptions::{self, Announcer, Call},
    reporter::Reporter,
};
use photon_runtime::{operator::with_progress, output::Output};
use tokio::time::timeout;
use tonic::{Request, Status};

use self::change::Wait;
use crate::selection::{
    self, hint,
    list::{self, ProjectRow},
    lookup::FindProject,
};

/// How long the server waits in each poll before it reports the lagging nodes. Shorter than any request
/// deadline.
const POLL_WAIT_MS: u32 = 500;
/// How long to wait for all nodes to apply a change. A node that needs longer is assumed to be stuck.
const APPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// The client of a service that commands call.
pub(crate) trait Service {
    /// Maps the API's terms to the command line's.
    const TRANSLATION: Translation;
    /// The service that assesses this client's calls.
    const ASSESSOR: interruptions::Service;

    fn announcer(&self) -> &Announcer;

    /// Wraps `message` in a request with this command's deadline.
    fn request<T>(&self, message: T) -> Request<T>;
}

/// A service whose nodes all apply the same versioned records.
pub(crate) trait VersionedService: Service {
    /// Waits up to `wait_ms` for all nodes to apply `version`, and returns the names of those that have not.
    async fn lagging_nodes(&self, version: u64, wait_ms: u32) -> Result<Vec<String>, Status>;
}

/// The client and options shared by all commands of a service.
#[derive(Debug)]
pub(crate) struct Session<S> {
    pub(crate) client: S,
    /// The selected project. If it is empty, the server applies its default.
    pub(crate) project: String,
    pub(crate) output: Output,
}

impl<S: FindProject> Session<S> {
    /// Prints a list that may span projects.
    pub(crate) async fn print_list(&self, rows: &[impl ProjectRow]) -> Result<()> {
        list::print(rows, &self.client, self.output).await
    }
}

impl<S: Service> Session<S> {
    pub(crate) fn new(client: S, output: Output) -> Self {
        Self { client, project: selection::project().unwrap_or_default(), output }
    }

    /// Wraps `message` in a request with this command's deadline.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        self.client.request(message)
    }

    /// Prints what a call to `Service/Method` will interrupt, if anything.
    pub(crate) async fn announce(&self, method: &str, request: &impl prost::Message) {
        self.announce_all(vec![self.call(method, request)]).await;
    }

    /// Like [`Self::announce`], for the calls of a command that makes several.
    pub(crate) async fn announce_all(&self, calls: Vec<Call>) {
        let announcer = self.client.announcer();
        Box::pin(announcer.announce(vec![calls.into()], &self.project, &Reporter::Terminal)).await;
    }

    #[expect(clippy::unused_self, reason = "the session's type selects the service")]
    pub(crate) fn call(&self, method: &str, request: &impl prost::Message) -> Call {
        S::ASSESSOR.call(method, request)
    }

    pub(crate) fn project(&self) -> String {
        self.project.clone()
    }

    /// Formats a follow-up command of this service, for use in a hint.
    pub(crate) fn command(&self, args: &[&str]) -> String {
        S::TRANSLATION.command(&hint::project(), args)
    }
}

impl<S: VersionedService> Session<S> {
    /// Waits until all nodes have applied `version`, unless `--no-wait` was given. Fails with [`NotApplied`]
    /// on timeout.
    pub(crate) async fn wait_until_applied(&self, version: u64, wait: &Wait) -> Result<()> {
        if wait.no_wait {
            return Ok(());
        }
        let lagging = RefCell::new(vec!["the nodes".to_owned()]);
        let progress_message = || format!("waiting for {}", lagging.borrow().join(", "));
        let polling = with_progress(self.poll_until_applied(version, &lagging), progress_message);
        let result = timeout(APPLY_TIMEOUT, polling).await;
        result.unwrap_or_else(|_elapsed| {
            let seconds = APPLY_TIMEOUT.as_secs();
            let names = lagging.borrow().join(", ");
            Err(NotApplied(format!(
                "the change is made, but after {seconds} s these nodes have not applied it: {names}. `photon status` \
                 shows which processes are down. To forget a node that is gone for good: photon node remove NAME --service {}",
                S::TRANSLATION.subcommand
            ))
            .into())
        })
    }

    async fn poll_until_applied(&self, version: u64, lagging: &RefCell<Vec<String>>) -> Result<()> {
        loop {
            let response = self.client.lagging_nodes(version, POLL_WAIT_MS).await;
            let waiting_for = response
                .map_err(|status| S::TRANSLATION.explain(status))
                .context("the change is made, but it is unknown whether all nodes have applied it")?;
            if waiting_for.is_empty() {
                return Ok(());
            }
            lagging.replace(waiting_for);
        }
    }
}

/// Returns the suffix for an error in a batch, which notes that the preceding changes succeeded. Empty if the
/// first change failed.
pub(crate) fn partial_success_note(changed_count: usize) -> &'static str {
    if changed_count == 0 { "" } else { "; the preceding ones were" }
}
