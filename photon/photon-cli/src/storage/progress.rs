//! How far data is: a bar on a terminal, and a line now and then elsewhere.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use lightningstor_client::Data;
use photon_runtime::{operator::told, output::remark};

/// Bytes on their way.
pub(crate) struct Progress(ProgressBar);

/// What one attempt has brought.
pub(super) struct Attempt {
    bar: ProgressBar,
    bytes: Arc<AtomicU64>,
}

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

    /// Data that counts while it passes.
    pub(super) fn attempt(&self) -> Attempt {
        Attempt { bar: self.0.clone(), bytes: Arc::default() }
    }
}

impl Attempt {
    pub(super) fn count(&self, data: Data) -> Data {
        let (bar, bytes) = (self.bar.clone(), Arc::clone(&self.bytes));
        let count = move |piece: &Bytes| {
            let length = piece.len() as u64;
            bytes.fetch_add(length, Ordering::Relaxed);
            bar.inc(length);
        };
        data.inspect_ok(count).boxed()
    }

    /// The attempt has failed: its bytes do not count.
    pub(super) fn undo(&self) {
        self.bar.dec(self.bytes.swap(0, Ordering::Relaxed));
    }
}
