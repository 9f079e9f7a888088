//! Connection options from the command line, with defaults from the context.

use std::path::PathBuf;

use super::{Context, ContextError, Contexts};
use crate::client::{ClientError, ClientTls, CredentialFiles};

/// What a command line, or its environment, says about a cluster.
#[derive(Debug, Clone, Default)]
pub struct ConnectionOptions {
    /// The context to use; by default the current one.
    pub context: Option<String>,
    /// The nodes to ask.
    pub endpoints: Vec<String>,
    /// The CA that signed their certificates.
    pub ca: Option<PathBuf>,
    /// The caller's certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// A file with the caller's token.
    pub token_file: Option<PathBuf>,
}

/// How the cluster is called.
#[derive(Debug, Clone)]
pub struct ConnectionTarget {
    /// The nodes to ask.
    pub endpoints: Vec<String>,
    /// What to show them.
    pub credentials: ClientTls,
    /// The context that says so; none when the command line does.
    pub context: Option<String>,
}

/// Why nobody can be called.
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
    /// Fills in what was not given: from the context, whose endpoints of the wanted service `of` picks, or else by
    /// `otherwise`, which is where a node listens that was told nothing.
    ///
    /// # Errors
    /// When there is no such context, or a file cannot be used.
    pub fn reach(
        self,
        of: impl FnOnce(&Context) -> Vec<String>,
        otherwise: &str,
    ) -> Result<ConnectionTarget, ConnectionTargetError> {
        let (name, context) = match self.needs_context() {
            true => self.look_up()?,
            false => (None, None),
        };
        let endpoints = context.as_ref().map(of).unwrap_or_default();
        let (endpoints, files) = self.filled(context, endpoints, otherwise);
        Ok(ConnectionTarget { endpoints, credentials: ClientTls::read(&files)?, context: name })
    }

    /// Who has said where the nodes are and whom to believe does not hear of contexts.
    fn needs_context(&self) -> bool {
        let is_plain = self.endpoints.iter().all(|endpoint| endpoint.starts_with("http://"));
        self.endpoints.is_empty() || (self.ca.is_none() && !is_plain)
    }

    /// The context; nothing when there is none and none was asked for.
    fn look_up(&self) -> Result<(Option<String>, Option<Context>), ContextError> {
        let contexts = match Contexts::path() {
            Ok(path) => Contexts::read(&path)?,
            Err(_nowhere) => Contexts::default(),
        };
        match contexts.select(self.context.as_deref()) {
            Ok((name, context)) => Ok((Some(name.to_owned()), Some(context.clone()))),
            Err(ContextError::None) => Ok((None, None)),
            Err(error) => Err(error),
        }
    }

    /// Pure. Credentials of a context are for its own endpoints, and for others that its CA vouches for; who names another CA
    /// means another cloud.
    fn filled(
        self,
        context: Option<Context>,
        known: Vec<String>,
        otherwise: &str,
    ) -> (Vec<String>, CredentialFiles) {
        let is_reached = !self.endpoints.is_empty() || !known.is_empty();
        let own = context.filter(|_| self.ca.is_none() && self.needs_context() && is_reached);
        let endpoints = match (self.endpoints.is_empty(), known.is_empty()) {
            (false, _) => self.endpoints,
            (true, false) => known,
            (true, true) => vec![otherwise.to_owned()],
        };
        let identity = own.as_ref().and_then(|own| own.cert.clone().zip(own.key.clone()));
        let files = CredentialFiles {
            ca: self.ca.or_else(|| own.as_ref().map(|own| own.ca.clone())),
            identity: self.identity.or(identity),
            token: self.token_file.or_else(|| own.map(|own| own.token_file)),
        };
        (endpoints, files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHERWISE: &str = "http://127.0.0.1:1";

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

    /// Which node is asked, and which CA, token and certificate are used.
    fn reached(given: ConnectionOptions, context: Option<Context>) -> String {
        let known = context.as_ref().map(|context| context.flaredb_endpoints.clone()).unwrap_or_default();
        let (endpoints, files) = given.filled(context, known, OTHERWISE);
        let shown =
            |path: Option<PathBuf>| path.map_or_else(|| "-".to_owned(), |path| path.display().to_string());
        let cert = files.identity.map(|(cert, _)| cert);
        format!("{} {} {} {}", endpoints.join(","), shown(files.ca), shown(files.token), shown(cert))
    }

    #[test]
    fn context_is_used_for_what_was_not_given() {
        let given = |endpoint: &str| ConnectionOptions {
            endpoints: vec![endpoint.to_owned()],
            ..ConnectionOptions::default()
        };
        assert_eq!(reached(ConnectionOptions::default(), Some(context())), "https://db1:1 /ca /token /cert");
        assert_eq!(reached(ConnectionOptions::default(), None), "http://127.0.0.1:1 - - -");
        assert_eq!(reached(given("https://db2:1"), Some(context())), "https://db2:1 /ca /token /cert");
        let other = ConnectionOptions { token_file: Some("/other".into()), ..ConnectionOptions::default() };
        assert_eq!(reached(other, Some(context())), "https://db1:1 /ca /other /cert");
    }

    #[test]
    fn contexts_credentials_go_to_nobody_else() {
        let plain = ConnectionOptions {
            endpoints: vec!["http://127.0.0.1:9".to_owned()],
            ..ConnectionOptions::default()
        };
        assert!(!plain.needs_context());
        assert_eq!(reached(plain, Some(context())), "http://127.0.0.1:9 - - -");
        let elsewhere = ConnectionOptions {
            endpoints: vec!["https://db9:1".to_owned()],
            ca: Some("/their-ca".into()),
            ..ConnectionOptions::default()
        };
        assert!(!elsewhere.needs_context());
        assert_eq!(reached(elsewhere, Some(context())), "https://db9:1 /their-ca - -");
        let without = Context { flaredb_endpoints: Vec::new(), ..context() };
        assert_eq!(reached(ConnectionOptions::default(), Some(without)), "http://127.0.0.1:1 - - -");
    }
}
