//! Progress notices and cancellation for slow commands.

use std::{io, time::Duration};

use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

use crate::output::remark;

/// What is done by then needs no word.
const FIRST_AFTER: Duration = Duration::from_secs(1);
const NEXT_AFTER: Duration = Duration::from_secs(5);

/// Does some work, and says every few seconds on stderr what it waits for or how far it is, unless that is still the same.
pub async fn told<T>(work: impl Future<Output = T>, words: impl Fn() -> String) -> T {
    let tell = async {
        let (mut pause, mut last) = (FIRST_AFTER, String::new());
        loop {
            sleep(pause).await;
            let now = words();
            if now != last {
                remark(&now);
            }
            (pause, last) = (NEXT_AFTER, now);
        }
    };
    tokio::select! {
        done = work => done,
        never = tell => never,
    }
}

/// Does some work, unless the person ends it before: what it has begun goes when it is dropped, and not when the process is
/// killed.
///
/// # Errors
/// [`io::ErrorKind::Interrupted`]
pub async fn unless_ended<T>(work: impl Future<Output = T>) -> io::Result<T> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        done = work => return Ok(done),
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
    async fn what_takes_long_is_told_and_what_does_not_is_not() {
        let asked = Cell::new(0);
        let words = || {
            asked.set(asked.get() + 1);
            "waiting".to_owned()
        };
        told(sleep(Duration::from_millis(900)), words).await;
        assert_eq!(asked.get(), 0);
        told(sleep(Duration::from_secs(12)), words).await;
        assert_eq!(asked.get(), 3);
    }
}
