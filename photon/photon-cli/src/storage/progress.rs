//! Transfer progress: a bar on a terminal, periodic lines elsewhere.

use std::time::Duration;

use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use lightningstor_client::Meter;
use photon_runtime::{operator::told, output::remark};

/// Bytes on their way.
pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// `bytes` is all that will come, where that is known.
    pub(crate) fn new(bytes: Option<u64>) -> Self {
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

    /// Shows how far it is while some work is done.
    pub(crate) async fn shown<T>(&self, work: impl Future<Output = T>) -> T {
        if self.0.is_hidden() {
            return told(work, || self.words()).await;
        }
        self.0.enable_steady_tick(Duration::from_millis(120));
        let done = work.await;
        self.0.finish_and_clear();
        done
    }

    fn words(&self) -> String {
        let all = self
            .0
            .length()
            .filter(|all| *all > 0)
            .map(|all| format!(" of {}", HumanBytes(all)))
            .unwrap_or_default();
        format!("{}{all} {}", HumanBytes(self.0.position()), self.0.message()).trim_end().to_owned()
    }

    /// Shows a text beside the bytes.
    pub(crate) fn note(&self, words: String) {
        self.0.set_message(words);
    }

    /// Prints a line that stays.
    pub(super) fn tell(&self, words: &str) {
        self.0.suspend(|| remark(words));
    }

    /// Adds to the bytes that are expected.
    pub(super) fn expect(&self, bytes: u64) {
        self.0.inc_length(bytes);
    }

    /// Takes over what a server reports.
    pub(crate) fn set(&self, done: u64, total: u64) {
        self.0.set_length(total);
        self.0.set_position(done);
    }

    /// Adds to the bytes that have arrived.
    pub(crate) fn add(&self, bytes: u64) {
        self.0.inc(bytes);
    }

    /// All bytes that have arrived.
    pub(super) fn bytes(&self) -> u64 {
        self.0.position()
    }

    /// Counts transferred bytes on this bar.
    pub(super) fn meter(&self) -> Meter {
        let bar = self.0.clone();
        Meter::new(
            move |bytes| {
                if bytes < 0 { bar.dec(bytes.unsigned_abs()) } else { bar.inc(bytes.unsigned_abs()) }
            },
        )
    }
}
