//! Lets the parts of a process share their connections to a cluster.
//!
//! An idle connection costs pings, and each client that follows the members costs a poll.

use std::{
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use tokio::runtime::{self, Handle};

use super::{Client, Shared};
use crate::{ClientConfig, Error};

static CLIENTS: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());

/// The settings in which two clients must agree to share connections.
#[derive(PartialEq, Eq)]
pub(super) struct Key {
    /// A connection ends with the runtime that opened it.
    runtime: runtime::Id,
    endpoints: Vec<String>,
    ca: Option<Vec<u8>>,
    identity: Option<(Vec<u8>, Vec<u8>)>,
    tls_domain: Option<String>,
    connect_timeout: Duration,
}

impl Client {
    /// Like [`Client::new`], but uses the connections and known nodes of another shared client, if one exists
    /// in this runtime whose settings differ at most in the request timeout. A client with a
    /// [user](ClientConfig::user) shares nothing.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the configuration is invalid.
    pub fn shared(config: ClientConfig) -> Result<Self, Error> {
        let (Ok(runtime), None) = (Handle::try_current(), &config.user) else { return Self::new(config) };
        let key = Some(Key {
            runtime: runtime.id(),
            endpoints: config.endpoints.clone(),
            ca: config.tls.as_ref().map(|tls| tls.ca.clone()),
            identity: config.tls.as_ref().and_then(|tls| tls.identity.clone()),
            tls_domain: config.tls_domain.clone(),
            connect_timeout: config.connect_timeout,
        });
        let mut clients = CLIENTS.lock().unwrap_or_else(PoisonError::into_inner);
        clients.retain(|client| client.strong_count() > 0);
        if let Some(shared) =
            clients.iter().filter_map(Weak::upgrade).find(|shared| shared.sharing_key == key)
        {
            return Ok(Self { shared, request_timeout: config.request_timeout });
        }
        let client = Self::with_sharing_key(config, key)?;
        clients.push(Arc::downgrade(&client.shared));
        Ok(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::User;

    #[tokio::test]
    async fn only_equal_endpoints_and_credentials_share_connections() {
        let config = |port: u16| ClientConfig {
            endpoints: vec![format!("http://127.0.0.1:{port}")],
            ..ClientConfig::default()
        };
        let first = Client::shared(config(1)).unwrap();
        let is_shared = |client: &Client| Arc::ptr_eq(&client.shared, &first.shared);
        let request_timeout = Duration::from_millis(7);
        let user = Some(User { name: "root".to_owned(), password: "secret".to_owned() });

        let second = Client::shared(ClientConfig { request_timeout, ..config(1) }).unwrap();

        assert!(is_shared(&second));
        assert_eq!(second.request_timeout(), request_timeout);
        assert!(!is_shared(&Client::shared(config(2)).unwrap()));
        assert!(!is_shared(&Client::shared(ClientConfig { user, ..config(1) }).unwrap()));
        assert!(!is_shared(&Client::new(config(1)).unwrap()));
    }
}
