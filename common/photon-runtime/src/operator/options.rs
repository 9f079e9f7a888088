//! Connection options from the command line, with defaults from the context.

use std::path::PathBuf;

use super::{Context, ContextError, Contexts};
use crate::client::{ClientError, ClientTls, CredentialFiles};

/// Connection settings from flags and environment variables.
#[derive(Debug, Clone, Default)]
pub struct ConnectionOptions {
    /// The context to use; by default the current one.
    pub context: Option<String>,
    /// The URLs of the nodes to connect to.
    pub endpoints: Vec<String>,
    /// The CA that signed the nodes' certificates.
    pub ca: Option<PathBuf>,
    /// The caller's certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// A file with the caller's token.
    pub token_file: Option<PathBuf>,
}

/// The resolved endpoints and credentials of a cluster.
#[derive(Debug, Clone)]
pub struct ConnectionTarget {
    /// The URLs of the nodes to connect to.
    pub endpoints: Vec<String>,
    /// The CA and the client's credentials.
    pub credentials: ClientTls,
    /// The name of the context that was used, if any.
    pub context: Option<String>,
}

/// An error from resolving [`ConnectionOptions`].
#[derive(Debug, thiserror::Error)]
pub enum ConnectionTargetError {
    /// The context cannot be used.
    #[error(transparent)]
    Context(#[from] ContextError),
    /// A file of credentials cannot be used.
    #[error(transparent)]
    Credentials(#[from] ClientError),
}

impl ConnectionOptions {
    /// Fills in missing options from the context and loads the credentials. `select_endpoints` picks the
    /// service's endpoints from the context. Without any endpoints, `default_endpoint` is used, which should
    /// be the service's default listen address.
    ///
    /// # Errors
    /// If the named context does not exist, or a file cannot be loaded.
    pub fn resolve(
        self,
        select_endpoints: impl FnOnce(&Context) -> Vec<String>,
        default_endpoint: &str,
    ) -> Result<ConnectionTarget, ConnectionTargetError> {
        let (name, context) = match self.needs_context() {
            true => self.load_context()?,
            false => (None, None),
        };
        let endpoints = context.as_ref().map(select_endpoints).unwrap_or_default();
        let (endpoints, files) = self.merge(context, endpoints, default_endpoint);
        Ok(ConnectionTarget { endpoints, credentials: ClientTls::read(&files)?, context: name })
    }

    /// False if the options already give the endpoints and, for TLS endpoints, the CA.
    fn needs_context(&self) -> bool {
        let is_plaintext = self.endpoints.iter().all(|endpoint| endpoint.starts_with("http://"));
        self.endpoints.is_empty() || (self.ca.is_none() && !is_plaintext)
    }

    /// Loads the selected context and its name. Both are `None` if no context is specified and no default is
    /// set.
    fn load_context(&self) -> Result<(Option<String>, Option<Context>), ContextError> {
        let contexts = match Contexts::path() {
            Ok(path) => Contexts::read(&path)?,
            Err(_no_path) => Contexts::default(),
        };
        match contexts.select(self.context.as_deref()) {
            Ok((name, context)) => Ok((Some(name.to_owned()), Some(context.clone()))),
            Err(ContextError::None) => Ok((None, None)),
            Err(error) => Err(error),
        }
    }

    /// Merges the options with the context, without I/O. The context's credentials are used only together
    /// with its own CA, because an explicit CA implies a different cloud.
    fn merge(
        self,
        context: Option<Context>,
        context_endpoints: Vec<String>,
        default_endpoint: &str,
    ) -> (Vec<String>, CredentialFiles) {
        let has_endpoints = !self.endpoints.is_empty() || !context_endpoints.is_empty();
        let defaults = context.filter(|_| self.ca.is_none() && self.needs_context() && has_endpoints);
        let endpoints = match (self.endpoints.is_empty(), context_endpoints.is_empty()) {
            (false, _) => self.endpoints,
            (true, false) => context_endpoints,
            (true, true) => vec![default_endpoint.to_owned()],
        };
        let identity = defaults.as_ref().and_then(|defaults| defaults.cert.clone().zip(defaults.key.clone()));
        let files = CredentialFiles {
            ca: self.ca.or_else(|| defaults.as_ref().map(|defaults| defaults.ca.clone())),
            identity: self.identity.or(identity),
            token: self.token_file.or_else(|| defaults.map(|defaults| defaults.token_file)),
        };
        (endpoints, files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:1";

    fn context() -> Context {
        Context {
            flaredb_endpoints: vec!["https://db1:1".to_owned()],
            ca: "/ca".into(),
            token_file: "/token".into(),
            cert: Some("/cert".into()),
            key: Some("/key".into()),
            ..Context::default()
        }
    }

    /// Formats the merged endpoints, CA, token and certificate.
    fn describe_merge(options: ConnectionOptions, context: Option<Context>) -> String {
        let context_endpoints =
            context.as_ref().map(|context| context.flaredb_endpoints.clone()).unwrap_or_default();
        let (endpoints, files) = options.merge(context, context_endpoints, DEFAULT_ENDPOINT);
        let display =
            |path: Option<PathBuf>| path.map_or_else(|| "-".to_owned(), |path| path.display().to_string());
        let cert = files.identity.map(|(cert, _)| cert);
        format!("{} {} {} {}", endpoints.join(","), display(files.ca), display(files.token), display(cert))
    }

    #[test]
    fn context_fills_missing_options() {
        let with_endpoint = |endpoint: &str| ConnectionOptions {
            endpoints: vec![endpoint.to_owned()],
            ..ConnectionOptions::default()
        };
        assert_eq!(
            describe_merge(ConnectionOptions::default(), Some(context())),
            "https://db1:1 /ca /token /cert"
        );
        assert_eq!(describe_merge(ConnectionOptions::default(), None), "http://127.0.0.1:1 - - -");
        assert_eq!(
            describe_merge(with_endpoint("https://db2:1"), Some(context())),
            "https://db2:1 /ca /token /cert"
        );
        let other = ConnectionOptions { token_file: Some("/other".into()), ..ConnectionOptions::default() };
        assert_eq!(describe_merge(other, Some(context())), "https://db1:1 /ca /other /cert");
    }

    #[test]
    fn context_credentials_are_not_sent_to_other_servers() {
        let plain = ConnectionOptions {
            endpoints: vec!["http://127.0.0.1:9".to_owned()],
            ..ConnectionOptions::default()
        };
        assert!(!plain.needs_context());
        assert_eq!(describe_merge(plain, Some(context())), "http://127.0.0.1:9 - - -");
        let other_ca = ConnectionOptions {
            endpoints: vec!["https://db9:1".to_owned()],
            ca: Some("/their-ca".into()),
            ..ConnectionOptions::default()
        };
        assert!(!other_ca.needs_context());
        assert_eq!(describe_merge(other_ca, Some(context())), "https://db9:1 /their-ca - -");
        let no_endpoints = Context { flaredb_endpoints: Vec::new(), ..context() };
        assert_eq!(
            describe_merge(ConnectionOptions::default(), Some(no_endpoints)),
            "http://127.0.0.1:1 - - -"
        );
    }
}
