//! Result messages of commands that print no rows: plain lines, or a single `{"message": …}` object with
//! `--output json`.

use std::{io, sync::OnceLock};

use parking_lot::Mutex;
use photon_runtime::output::{Output, line};

/// The buffered messages. Initialized only for JSON output.
static BUFFERED_MESSAGES: OnceLock<Mutex<Vec<String>>> = OnceLock::new();

/// Prints a result message, or buffers it if the output format is JSON.
pub fn report(message: &str) -> io::Result<()> {
    let Some(buffer) = BUFFERED_MESSAGES.get() else { return line(message) };
    buffer.lock().push(message.to_owned());
    Ok(())
}

/// Runs `command` and prints its [`report`] messages in the format `output`.
pub fn run_with_format(output: Output, command: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    if output == Output::Table {
        return command();
    }
    let buffer = BUFFERED_MESSAGES.get_or_init(Mutex::default);
    let result = command();
    let message = buffer.lock().join("\n");
    if !message.is_empty() {
        line(&serde_json::to_string_pretty(&serde_json::json!({ "message": message }))?)?;
    }
    result
}
