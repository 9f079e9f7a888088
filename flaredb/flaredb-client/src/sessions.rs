//! Session state for monotonic reads of Eventual namespaces.
//!
//! A token is the server's: "everything up to this place of the log". All that is known of it here is that tokens of
//! one log are equally long and order as bytes, which keeps an answer that was overtaken on its way from taking a
//! session back.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

use bytes::Bytes;
use flaredb_proto::resolve_namespace;

/// The newest token of each namespace. It holds no more entries than there were namespaces spoken to.
#[derive(Debug, Default)]
pub(crate) struct Sessions(Mutex<HashMap<String, Bytes>>);

impl Sessions {
    /// The token to read with; empty when nothing was seen yet.
    pub(crate) fn of(&self, namespace: &str) -> Bytes {
        let namespace = resolve_namespace(namespace);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(namespace).cloned().unwrap_or_default()
    }

    /// Takes the token of an answer to a read that was asked for with `sent`. A server answers such a read with all that
    /// `sent` stands for. So if it says less, the log that `sent` is from is no more, because the cluster was restored.
    pub(crate) fn note_answer(&self, namespace: &str, sent: &Bytes, token: &Bytes) {
        let namespace = resolve_namespace(namespace);
        if !token.is_empty() && token.len() == sent.len() && token < sent {
            let mut sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(known) = sessions.get_mut(namespace).filter(|known| **known == *sent) {
                *known = token.clone();
                return;
            }
        }
        self.note(namespace, token);
    }

    /// Takes a token that an answer carried.
    pub(crate) fn note(&self, namespace: &str, token: &Bytes) {
        let namespace = resolve_namespace(namespace);
        if token.is_empty() {
            return;
        }
        let mut sessions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match sessions.get_mut(namespace) {
            Some(known) if is_newer(token, known) => *known = token.clone(),
            Some(_) => {}
            None => drop(sessions.insert(namespace.to_owned(), token.clone())),
        }
    }
}

/// Tokens of different lengths are of different formats; then the one that came last counts.
fn is_newer(token: &Bytes, known: &Bytes) -> bool {
    token.len() != known.len() || token > known
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overtaken_answer_does_not_take_a_session_back() {
        let sessions = Sessions::default();
        for token in [b"1005", b"1009", b"1007"] {
            sessions.note("n", &Bytes::from_static(token));
        }
        sessions.note("n", &Bytes::new());
        assert_eq!(sessions.of("n"), "1009");
        assert_eq!(sessions.of("other"), "");
    }

    #[test]
    fn empty_name_shares_the_default_session() {
        let sessions = Sessions::default();
        sessions.note("", &Bytes::from_static(b"1005"));
        assert_eq!(sessions.of("default"), "1005");
        assert_eq!(sessions.of(""), "1005");
    }

    #[test]
    fn session_of_a_log_that_is_no_more_is_given_up() {
        let sessions = Sessions::default();
        let token = Bytes::from_static;
        sessions.note("n", &token(b"1005"));
        sessions.note_answer("n", &token(b"1005"), &token(b"0007"));
        assert_eq!(sessions.of("n"), "0007");
        sessions.note_answer("n", &token(b"1005"), &token(b"0006"));
        assert_eq!(sessions.of("n"), "0007", "an answer that was overtaken");
    }
}
