//! Transfer progress: a bar on a terminal, periodic lines elsewhere.

use std::time::Duration;

use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use lightningstor_client::Meter;
use photon_runtime::{operator::with_progress, output::remark};

/// The progress of a transfer, in bytes.
#[derive(Debug)]
pub struct Progress(ProgressBar);

impl Progress {
    /// `bytes` is the total size, if known.
    pub fn new(bytes: Option<u64>) -> Self {
        let bar = bytes.map_or_else(ProgressBar::no_length, ProgressBar::new);
        let template = match bytes {
            Some(_) => "{spinner} {wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {eta}",
            None => "{spinner} {bytes} {bytes_per_sec}  {msg}",
        };
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        Self(bar)
    }

    /// Displays progress while `work` runs.
    pub async fn display_during<T>(&self, work: impl Future<Output = T>) -> T {
        if self.0.is_hidden() {
            return with_progress(work, || self.status_line()).await;
        }
        self.0.enable_steady_tick(Duration::from_millis(120));
        let output = work.await;
        self.0.finish_and_clear();
        output
    }

    pub(crate) fn status_line(&self) -> String {
        let total_bytes = self.0.length().filter(|bytes| *bytes > 0);
        let total = total_bytes.map(|bytes| format!(" of {}", HumanBytes(bytes))).unwrap_or_default();
        format!("{}{total} {}", HumanBytes(self.0.position()), self.0.message()).trim_end().to_owned()
    }

    /// Sets the message shown next to the byte count.
    pub fn set_message(&self, message: String) {
        self.0.set_message(photon_runtime::output::printable(&message).into_owned());
    }

    /// Prints a permanent line above the bar.
    pub fn print_line(&self, message: &str) {
        self.0.suspend(|| remark(message));
    }

    /// Increases the expected total.
    pub fn add_to_total(&self, bytes: u64) {
        self.0.inc_length(bytes);
    }

    /// Sets the position and total to values reported by a server.
    pub fn set(&self, position: u64, total: u64) {
        self.0.set_length(total);
        self.0.set_position(position);
    }

    /// Adds to the transferred byte count.
    pub fn add(&self, bytes: u64) {
        self.0.inc(bytes);
    }

    /// Returns the number of bytes transferred.
    pub fn bytes(&self) -> u64 {
        self.0.position()
    }

    /// Counts transferred bytes on this bar.
    pub fn meter(&self) -> Meter {
        let bar = self.0.clone();
        Meter::new(
            move |bytes| {
                if bytes < 0 { bar.dec(bytes.unsigned_abs()) } else { bar.inc(bytes.unsigned_abs()) }
            },
        )
    }
}
