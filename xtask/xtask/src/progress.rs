//! Progress messages. They go to stderr, so that stdout holds only results.
//!
//! While a stage runs, a terminal shows its status in one line. A log gets that line once a minute.

use std::{
    io::IsTerminal as _,
    sync::mpsc::{RecvTimeoutError, sync_channel},
    thread,
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::{Mutex, MutexGuard};

const TICK: Duration = Duration::from_millis(120);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The status line of the running stage.
fn current() -> MutexGuard<'static, Option<ProgressBar>> {
    static CURRENT: Mutex<Option<ProgressBar>> = Mutex::new(None);
    CURRENT.lock()
}

/// Runs `work` with a status line, which [`set_status`] updates.
pub(crate) fn stage<T>(name: &'static str, work: impl FnOnce() -> T) -> T {
    let line = ProgressBar::new_spinner().with_prefix(name);
    if let Ok(style) = ProgressStyle::with_template("{spinner:4} {prefix:10} {elapsed:>7}  {wide_msg}") {
        line.set_style(style);
    }
    line.enable_steady_tick(TICK);
    *current() = Some(line.clone());
    let log = || {
        if line.is_hidden() {
            print_line(&stage_line("...", name, line.elapsed(), &line.message()));
        }
    };
    let result = with_heartbeat(LOG_INTERVAL, log, work);
    *current() = None;
    line.finish_and_clear();
    result
}

/// Calls `beat` at each interval until `work` returns.
fn with_heartbeat<T>(interval: Duration, beat: impl Fn() + Send, work: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let (_running, finished) = sync_channel::<()>(0);
        scope.spawn(move || {
            while finished.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                beat();
            }
        });
        work()
    })
}

/// Formats the status or the result of a stage.
pub(crate) fn stage_line(label: &str, name: &str, elapsed: Duration, detail: &str) -> String {
    let minutes = elapsed.as_secs() / 60;
    let seconds = elapsed.as_secs() % 60;
    let line = format!("{label:4} {name:10} {minutes:4}:{seconds:02}  {detail}");
    line.trim_end().to_owned()
}

pub(crate) fn is_in_stage() -> bool {
    current().is_some()
}

pub(crate) fn set_status(status: String) {
    if let Some(line) = &*current() {
        line.set_message(status);
    }
}

/// Creates a progress bar. Without a terminal, prints one line with the description instead.
pub(crate) fn bar(description: &str, steps: usize) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        print_line(&format!("{description} ({steps} steps)"));
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(u64::try_from(steps).unwrap_or(u64::MAX));
    if let Ok(style) = ProgressStyle::with_template("{spinner} {msg} {wide_bar} {pos}/{len} {elapsed}") {
        bar.set_style(style);
    }
    bar.set_message(description.to_owned());
    bar.enable_steady_tick(TICK);
    bar
}

/// Prints a message above the status line.
#[expect(clippy::print_stderr, reason = "progress messages go to stderr")]
pub(crate) fn print_line(message: &str) {
    match &*current() {
        Some(line) => line.suspend(|| eprintln!("{message}")),
        None => eprintln!("{message}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeat_repeats_until_the_work_returns() {
        let (sender, beats) = sync_channel(0);
        let beat = move || sender.send(()).unwrap_or_default();
        let work = move || beats.iter().take(3).count();
        assert_eq!(with_heartbeat(Duration::from_millis(1), beat, work), 3);
    }
}
