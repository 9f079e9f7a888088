//! Output of commands without rows: sentences, or with `--output json` one object, `{"message": …}`.

use std::{
    io,
    sync::{Mutex, OnceLock, PoisonError},
};

use photon_runtime::output::{Output, line};

/// Set while JSON is wanted.
static COLLECTED: OnceLock<Mutex<Vec<String>>> = OnceLock::new();

/// Says what was done.
pub(crate) fn report(sentence: &str) -> io::Result<()> {
    let Some(collected) = COLLECTED.get() else { return line(sentence) };
    collected.lock().unwrap_or_else(PoisonError::into_inner).push(sentence.to_owned());
    Ok(())
}

/// Runs a command, and prints what it has reported in the format that is wanted.
pub(crate) fn in_format(output: Output, command: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    if output == Output::Table {
        return command();
    }
    let (collected, done) = (COLLECTED.get_or_init(Mutex::default), command());
    let message = collected.lock().unwrap_or_else(PoisonError::into_inner).join("\n");
    if !message.is_empty() {
        line(&serde_json::to_string_pretty(&serde_json::json!({ "message": message }))?)?;
    }
    done
}
