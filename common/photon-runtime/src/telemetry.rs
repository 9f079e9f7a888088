//! Logging to stderr with secrets redacted: human-readable on a terminal, and otherwise one JSON object per
//! line.
//!
//! Set up once by [`run`](crate::run()); libraries and tests only emit events.

use std::io::{self, IsTerminal as _, Write, stderr};

use serde_json::{Map, Value};
use tracing_subscriber::{EnvFilter, util::SubscriberInitExt as _};

use crate::{
    config::{ConfigError, LogConfig, LogFormat},
    secret::RedactingWriter,
};

/// Starts logging, and logs panics as events instead of printing them. The configured filter overrides
/// `default_directives`.
///
/// # Errors
/// When the filter cannot be parsed.
pub fn init(config: &LogConfig, default_directives: &str) -> Result<(), ConfigError> {
    let filter = parse_filter(&format!("{default_directives}{}", config.filter))?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| LogWriter(RedactingWriter(stderr())));
    let is_human = match config.format {
        LogFormat::Auto => stderr().is_terminal(),
        LogFormat::Human => true,
        LogFormat::Json => false,
    };
    let result = match is_human {
        true => builder.with_ansi(false).finish().try_init(),
        false => builder.json().flatten_event(true).finish().try_init(),
    };
    // Keep an existing subscriber, such as one that a test installed.
    if let Err(error) = result {
        tracing::debug!(%error, "logging was set up before");
    }
    std::panic::set_hook(Box::new(|panic| tracing::error!(%panic, "panicked")));
    Ok(())
}

/// Writes log lines without source locations or control characters. Each write must be one complete line.
struct LogWriter(RedactingWriter);

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let stripped = strip_source_location(line);
        let text = String::from_utf8_lossy(stripped.as_deref().unwrap_or(line));
        self.0.write_all(crate::output::printable_lines(&text).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Removes the `log.*` fields from a JSON line. They come from the `log` crate and contain source paths of
/// the build host. Returns `None` if the line has no such fields.
fn strip_source_location(line: &[u8]) -> Option<Vec<u8>> {
    const MARK: &[u8] = br#""log.file":"#;
    line.windows(MARK.len()).find(|part| *part == MARK)?;
    let mut event: Map<String, Value> = serde_json::from_slice(line).ok()?;
    event.retain(|field, _| !field.starts_with("log."));
    let mut line = serde_json::to_vec(&event).ok()?;
    line.push(b'\n');
    Some(line)
}

/// Parses the directives of `log.filter`.
pub(crate) fn parse_filter(filter: &str) -> Result<EnvFilter, ConfigError> {
    EnvFilter::try_new(filter).map_err(|error| {
        ConfigError::invalid(
            "log.filter",
            format!("{filter:?}"),
            format!("directives such as info,h2=warn ({error})"),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_build_paths_from_json_lines() {
        let line =
            br#"{"level":"INFO","message":"recovered","log.file":"/root/x.rs","log.line":7,"target":"log"}"#;
        let stripped = strip_source_location(line).unwrap();
        assert_eq!(stripped, b"{\"level\":\"INFO\",\"message\":\"recovered\",\"target\":\"log\"}\n");
        assert_eq!(strip_source_location(br#"{"message":"recovered"}"#), None);
    }
}
