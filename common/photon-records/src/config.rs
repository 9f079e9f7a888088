//! Errors in a service's `[metadata]` configuration.

use metadata_store::ConfigIssue;
use photon_runtime::ConfigError;

/// Converts a problem in the `[metadata]` section to an error that names the full key.
pub fn metadata_config_error(issue: ConfigIssue) -> ConfigError {
    ConfigError::invalid(format!("metadata.{}", issue.field), issue.found, issue.accepted)
}
