//! Session state for monotonic reads of Eventual namespaces.
//!
//! A token is issued by the server and represents a log position. The client relies only on tokens of one log
//! having equal length and sorting bytewise. That prevents a delayed response from moving a session
//! backwards.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use flaredb_proto::resolve_namespace;

/// The newest token of each namespace that the client has accessed.
#[derive(Debug, Default)]
pub(crate) struct Sessions(Mutex<HashMap<String, Bytes>>);

impl Sessions {
    /// Returns the token to send with a read, or an empty one if there is no session yet.
    pub(crate) fn token(&self, namespace: &str) -> Bytes {
        let namespace = resolve_namespace(namespace);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(namespace).cloned().unwrap_or_default()
    }

    /// Records the token of a read response. The server always responds at or after `sent_token`. An older
    /// token therefore means that the cluster was restored with a new log, and it replaces `sent_token`.
    pub(crate) fn observe_read(&self, namespace: &str, sent_token: &Bytes, token: &Bytes) {
        let namespace = resolve_namespace(namespace);
        if !token.is_empty() && token.len() == sent_token.len() && token < sent_token {
            let mut sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(current) = sessions.get_mut(namespace).filter(|current| **current == *sent_token) {
                *current = token.clone();
                return;
            }
        }
        self.advance(namespace, token);
    }

    /// Advances the session to `token` if that is newer.
    pub(crate) fn advance(&self, namespace: &str, token: &Bytes) {
        let namespace = resolve_namespace(namespace);
        if token.is_empty() {
            return;
        }
        let mut sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match sessions.get_mut(namespace) {
            Some(current) if is_newer(token, current) => *current = token.clone(),
            Some(_) => {}
            None => drop(sessions.insert(namespace.to_owned(), token.clone())),
        }
    }
}

/// Tokens of different lengths have different formats. In that case the most recently received one wins.
fn is_newer(token: &Bytes, current: &Bytes) -> bool {
    token.len() != current.len() || token > current
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delayed_response_does_not_rewind_session() {
        let sessions = Sessions::default();
        for token in [b"1005", b"1009", b"1007"] {
            sessions.advance("n", &Bytes::from_static(token));
        }
        sessions.advance("n", &Bytes::new());
        assert_eq!(sessions.token("n"), "1009");
        assert_eq!(sessions.token("other"), "");
    }

    #[test]
    fn empty_name_shares_the_default_session() {
        let sessions = Sessions::default();
        sessions.advance("", &Bytes::from_static(b"1005"));
        assert_eq!(sessions.token("default"), "1005");
        assert_eq!(sessions.token(""), "1005");
    }

    #[test]
    fn session_resets_after_restore() {
        let sessions = Sessions::default();
        let token = Bytes::from_static;
        sessions.advance("n", &token(b"1005"));
        sessions.observe_read("n", &token(b"1005"), &token(b"0007"));
        assert_eq!(sessions.token("n"), "0007");
        sessions.observe_read("n", &token(b"1005"), &token(b"0006"));
        assert_eq!(sessions.token("n"), "0007", "a delayed response must be ignored");
    }
}
