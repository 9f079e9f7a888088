//! Progress notices and cancellation for slow commands.

use std::{io, time::Duration};

use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

use crate::output::remark;

/// Work that finishes sooner prints no notice.
const FIRST_NOTICE_DELAY: Duration = Duration::from_secs(1);
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);

/// Runs `work` and prints the result of `progress` to stderr every few seconds, unless it is unchanged.
pub async fn with_progress<T>(work: impl Future<Output = T>, progress: impl Fn() -> String) -> T {
    let report = async {
        let mut pause = FIRST_NOTICE_DELAY;
        let mut last_message = String::new();
        loop {
            sleep(pause).await;
            let message = progress();
            if message != last_message {
                remark(&message);
            }
            pause = NOTICE_INTERVAL;
            last_message = message;
        }
    };
    tokio::select! {
        output = work => output,
        never = report => never,
    }
}

/// Runs `work` until it completes or SIGINT or SIGTERM arrives. A signal drops the future, so its destructors
/// can clean up, which they could not if the signal killed the process.
///
/// # Errors
/// [`io::ErrorKind::Interrupted`]
pub async fn cancel_on_signal<T>(work: impl Future<Output = T>) -> io::Result<T> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        output = work => return Ok(output),
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Err(io::Error::new(io::ErrorKind::Interrupted, "it was interrupted"))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reports_progress_only_for_slow_work() {
        let calls = Cell::new(0);
        let progress = || {
            calls.set(calls.get() + 1);
            "waiting".to_owned()
        };
        with_progress(sleep(Duration::from_millis(900)), progress).await;
        assert_eq!(calls.get(), 0);
        with_progress(sleep(Duration::from_secs(12)), progress).await;
        assert_eq!(calls.get(), 3);
    }
}
