//! Where an operation sends its results, remarks and progress: to the terminal, or to a caller of the API.

use std::{io, time::Duration};

use indicatif::ProgressBar;
use photon_cluster::cloud::OperationUpdate;
use photon_runtime::{operator::with_progress, output::remark};
use tokio::{sync::mpsc, time::sleep};

use crate::outcome::report;

const SPINNER_INTERVAL: Duration = Duration::from_millis(120);
const UPDATE_INTERVAL: Duration = Duration::from_millis(500);
/// Further updates are dropped, so that a caller that stops reading cannot stall an operation.
const UNREAD_UPDATES_MAX: usize = 4_096;

/// The destination of an operation's messages.
#[derive(Debug, Clone)]
pub enum Reporter {
    /// This process's stdout and stderr.
    Terminal,
    /// A caller of the API.
    Stream(mpsc::Sender<OperationUpdate>),
}

impl Reporter {
    /// Returns a reporter and the receiver of its messages.
    pub fn stream() -> (Self, mpsc::Receiver<OperationUpdate>) {
        let (sender, receiver) = mpsc::channel(UNREAD_UPDATES_MAX);
        (Self::Stream(sender), receiver)
    }

    /// Reports a completed step.
    pub fn result(&self, text: &str) -> io::Result<()> {
        let Self::Stream(sender) = self else { return report(text) };
        sender.try_send(OperationUpdate { result: text.to_owned(), ..OperationUpdate::default() }).ok();
        Ok(())
    }

    /// Reports a warning or a hint.
    pub fn remark(&self, text: &str) {
        let Self::Stream(sender) = self else { return remark(text) };
        sender.try_send(OperationUpdate { remark: text.to_owned(), ..OperationUpdate::default() }).ok();
    }

    /// Shows the value of `progress` while `work` runs: as a spinner on a terminal, and otherwise as an
    /// occasional line.
    pub async fn with_progress<T>(&self, work: impl Future<Output = T>, progress: impl Fn() -> String) -> T {
        let work = Box::pin(work);
        let spinner = ProgressBar::new_spinner();
        match self {
            Self::Terminal if spinner.is_hidden() => with_progress(work, progress).await,
            Self::Terminal => {
                spinner.enable_steady_tick(SPINNER_INTERVAL);
                let output = on_change(work, progress, |text| {
                    spinner.set_message(photon_runtime::output::printable(&text).into_owned())
                })
                .await;
                spinner.finish_and_clear();
                output
            }
            Self::Stream(sender) => {
                let send = |progress| {
                    sender.try_send(OperationUpdate { progress, ..OperationUpdate::default() }).ok();
                };
                on_change(work, progress, send).await
            }
        }
    }

    /// Returns when the caller of the API has disconnected.
    pub async fn disconnected(&self) {
        match self {
            Self::Terminal => std::future::pending().await,
            Self::Stream(sender) => sender.closed().await,
        }
    }
}

/// Calls `show` with each new value of `progress` while `work` runs.
async fn on_change<T>(
    work: impl Future<Output = T>,
    progress: impl Fn() -> String,
    show: impl Fn(String),
) -> T {
    let watch = async {
        let mut previous = String::new();
        loop {
            let current = progress();
            if current != previous {
                show(current.clone());
            }
            previous = current;
            sleep(UPDATE_INTERVAL).await;
        }
    };
    tokio::select! {
        output = work => output,
        never = watch => never,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn stream_carries_progress_remarks_and_results_in_order() {
        let (reporter, mut updates) = Reporter::stream();

        let first = reporter.with_progress(updates.recv(), || "copying".to_owned()).await;
        reporter.remark("web is restarted");
        reporter.result("moved web").unwrap();

        assert_eq!(first.unwrap().progress, "copying");
        assert_eq!(updates.recv().await.unwrap().remark, "web is restarted");
        assert_eq!(updates.recv().await.unwrap().result, "moved web");
    }

    #[test]
    fn stalled_caller_neither_blocks_nor_fails_the_operation() {
        let (reporter, updates) = Reporter::stream();

        for _ in 0..=UNREAD_UPDATES_MAX {
            reporter.result("moved").unwrap();
        }

        assert_eq!(updates.len(), UNREAD_UPDATES_MAX);
    }
}
