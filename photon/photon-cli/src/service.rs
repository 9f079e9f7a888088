//! Command support shared by `photon lb`, `photon net` and `photon vm`.
//!
//! Where all machines follow the same records, whatever changes something waits until every one works by it ([`Session::until_served`]). Refusals
//! are told in the words of the command line ([`Translation`]).

pub(crate) mod addresses;
pub(crate) mod change;
pub(crate) mod duration;
pub(crate) mod names;
mod translation;

use std::{cell::RefCell, time::Duration};

use anyhow::{Context as _, Result};
use clap::Args;
use photon_runtime::{operator::told, output::Output};
use tokio::time::timeout;
use tonic::{Request, Status};

use self::change::Wait;
pub(crate) use self::translation::{Translation, called};

/// So long a service waits before it says who is behind: less than any call may take.
const LOOK_MS: u32 = 500;
/// What takes longer does not come about by waiting.
const AT_MOST: Duration = Duration::from_secs(60);

/// A service that verbs call.
pub(crate) trait Service {
    /// How its API and its commands call the same things.
    const WORDS: Translation;

    /// A request with the deadline of this command.
    fn request<T>(&self, message: T) -> Request<T>;
}

/// One whose machines all follow the same records.
pub(crate) trait Follows: Service {
    /// The machines that do not work by a change yet, `wait_ms` later at most.
    async fn behind(&self, version: u64, wait_ms: u32) -> Result<Vec<String>, Status>;
}

/// Project scope of a command.
#[derive(Debug, Args)]
pub(crate) struct Owner {
    /// Project name or ID. Default: your project; for operators, `default`, or all projects when listing.
    #[arg(
        long,
        global = true,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true,
        display_order = 900
    )]
    pub(crate) project: String,
}

/// What every verb of a service works with.
#[derive(Debug)]
pub(crate) struct Session<S> {
    pub(crate) client: S,
    /// As it was given; the server knows what an empty one means.
    pub(crate) project: String,
    pub(crate) output: Output,
}

/// Something was changed as it was wanted, but does not work everywhere; exits with 5.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unserved(pub(crate) String);

impl<S: Service> Session<S> {
    /// A request with the deadline of this command.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        self.client.request(message)
    }

    pub(crate) fn project(&self) -> String {
        self.project.clone()
    }

    /// A command of the service as it can be typed next.
    pub(crate) fn command(&self, words: &[&str]) -> String {
        S::WORDS.command(&self.project, words)
    }
}

impl<S: Follows> Session<S> {
    /// Waits until all machines work by a change, if that is wanted.
    ///
    /// # Errors
    /// [`Unserved`] when one does not in time.
    pub(crate) async fn until_served(&self, version: u64, wait: &Wait) -> Result<()> {
        if wait.no_wait {
            return Ok(());
        }
        let behind = RefCell::new(vec!["the machines".to_owned()]);
        let words = || format!("waiting for {}", behind.borrow().join(", "));
        let served = timeout(AT_MOST, told(self.look(version, &behind), words)).await;
        served.unwrap_or_else(|_elapsed| {
            let (seconds, names) = (AT_MOST.as_secs(), behind.borrow().join(", "));
            Err(Unserved(format!(
                "the change is made, but after {seconds} s these nodes have not applied it: {names}. `photon status` \
                 shows which processes are down. To forget a node that is gone for good: photon {} machine remove NAME",
                S::WORDS.verb
            ))
            .into())
        })
    }

    async fn look(&self, version: u64, behind: &RefCell<Vec<String>>) -> Result<()> {
        loop {
            let answered = self.client.behind(version, LOOK_MS).await;
            let waiting_for = answered
                .map_err(|status| S::WORDS.explain(status))
                .context("the change is made, but it is unknown whether all nodes have applied it")?;
            if waiting_for.is_empty() {
                return Ok(());
            }
            behind.replace(waiting_for);
        }
    }
}

/// Everything that a list has. `page` asks for one page of it, and returns what the next one begins with.
pub(crate) async fn all<T>(mut page: impl AsyncFnMut(String) -> Result<(Vec<T>, String)>) -> Result<Vec<T>> {
    let (mut all, mut page_token) = (Vec::new(), String::new());
    loop {
        let (items, next_page_token) = page(page_token).await?;
        all.extend(items);
        if next_page_token.is_empty() {
            return Ok(all);
        }
        page_token = next_page_token;
    }
}

/// Of several changes, those before one that fails are made already.
pub(crate) fn after(changed: usize) -> &'static str {
    if changed == 0 { "" } else { "; those before it were" }
}
