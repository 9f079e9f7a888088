//! Logs: for people on a terminal, one JSON object a line elsewhere, always on stderr, and never with a secret.
//!
//! Set up once by [`run`](crate::run()); libraries and tests only emit events.

use std::io::{self, IsTerminal as _, Write, stderr};

use serde_json::{Map, Value};
use tracing_subscriber::{EnvFilter, util::SubscriberInitExt as _};

use crate::{
    config::{ConfigError, LogConfig, LogFormat},
    secret::Discreet,
};

/// Starts logging, and logs panics as events instead of printing them. `unless_told` are directives that hold where the
/// configured filter says nothing else.
///
/// # Errors
/// When the filter cannot be parsed.
pub fn init(config: &LogConfig, unless_told: &str) -> Result<(), ConfigError> {
    let filter = parse_filter(&format!("{unless_told}{}", config.filter))?;
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| Lines(Discreet(stderr())));
    let human = match config.format {
        LogFormat::Auto => stderr().is_terminal(),
        LogFormat::Human => true,
        LogFormat::Json => false,
    };
    let started = match human {
        true => builder.with_ansi(stderr().is_terminal()).finish().try_init(),
        false => builder.json().flatten_event(true).finish().try_init(),
    };
    // A process that has a subscriber already, as a test may, keeps it.
    if let Err(error) = started {
        tracing::debug!(%error, "logging was set up before");
    }
    std::panic::set_hook(Box::new(|panic| tracing::error!(%panic, "panicked")));
    Ok(())
}

/// Where lines of a log go, each as a whole.
struct Lines(Discreet);

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match without_sources(line) {
            Some(shorter) => self.0.write_all(&shorter)?,
            None => self.0.write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// A JSON line without what the `log` crate adds: where the sources of a library were on the machine that built the program.
/// `None`: nothing of that is in it.
fn without_sources(line: &[u8]) -> Option<Vec<u8>> {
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
    fn log_does_not_tell_where_the_program_was_built() {
        let line =
            br#"{"level":"INFO","message":"recovered","log.file":"/root/x.rs","log.line":7,"target":"log"}"#;
        let shorter = without_sources(line).unwrap();
        assert_eq!(shorter, b"{\"level\":\"INFO\",\"message\":\"recovered\",\"target\":\"log\"}\n");
        assert_eq!(without_sources(br#"{"message":"recovered"}"#), None);
    }
}
