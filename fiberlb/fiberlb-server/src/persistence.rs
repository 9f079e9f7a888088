//! Session persistence, as part of a pool's plan.
//!
//! The persistence cookie identifies the member by a token that every node derives independently, so nodes
//! share no state and lose none on restart. If an application cookie starts the session, the persistence
//! cookie is set alongside it and is valid only together with it.
//!
//! Persistence by source IP needs state. All nodes assign a new address to the same member, but each node
//! must remember the clients that it has already seen.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::{
    client_table::ClientTable,
    cookies::{self, SetCookie},
    metadata::handling::PersistenceRecord,
};

/// The most client addresses that a node remembers for each pool.
const ADDRESSES_MAX: usize = 65_536;
/// Attributes that FiberLB decides itself, instead of copying them from the application's cookie.
const UNINHERITED_ATTRIBUTES: [&str; 2] = ["httponly", "secure"];

/// How a pool recognizes clients.
#[derive(Debug)]
pub(crate) enum Persistence {
    /// By source address. The table is shared across plans while the pool uses this method.
    Address(Arc<ClientTable<u128>>),
    Cookie(CookiePersistence),
}

/// The cookie names and member tokens of a pool.
#[derive(Debug)]
pub(crate) struct CookiePersistence {
    /// The name of FiberLB's persistence cookie.
    cookie: String,
    /// The name of the application cookie that starts a session.
    application: Option<String>,
    /// Pairs of cookie token and member id, sorted by token.
    members: Vec<(u64, u128)>,
}

/// The session state derived from a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Session {
    /// The member that served the client before.
    pub(crate) member: Option<u128>,
    /// Whether the request has the application's cookie.
    is_started: bool,
}

impl Persistence {
    /// Builds the persistence state for a pool with these members. Keeps the address table of `previous`, if
    /// it has one.
    pub(crate) fn from_record(
        previous: Option<&Self>,
        record: &PersistenceRecord,
        pool: Uuid,
        members: impl Iterator<Item = Uuid>,
    ) -> Self {
        let application = match (record, previous) {
            (PersistenceRecord::SourceIp, Some(Self::Address(table))) => {
                return Self::Address(Arc::clone(table));
            }
            (PersistenceRecord::SourceIp, _) => {
                return Self::Address(Arc::new(ClientTable::new(ADDRESSES_MAX)));
            }
            (PersistenceRecord::HttpCookie, _) => None,
            (PersistenceRecord::AppCookie { cookie }, _) => Some(cookie.clone()),
        };
        let mut members: Vec<_> =
            members.map(|member| (member_token(pool, member), member.as_u128())).collect();
        members.sort_unstable();
        // The cookie name is specific to the pool, because one host may use several pools.
        let cookie = format!("fiberlb-{:08x}", member_token(pool, pool) >> 32);
        Self::Cookie(CookiePersistence { cookie, application, members })
    }

    /// Looks up the session of a request.
    pub(crate) fn session<'a>(
        &self,
        client: SocketAddr,
        headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> Session {
        match self {
            Self::Address(table) => {
                let member = table.update(client.ip().to_canonical(), 0, |member| *member);
                Session { member: Some(member).filter(|member| *member != 0), is_started: true }
            }
            Self::Cookie(persistence) => persistence.session(headers),
        }
    }

    /// Records the member chosen for a client.
    pub(crate) fn remember(&self, client: IpAddr, member: u128) {
        if let Self::Address(table) = self {
            table.update(client.to_canonical(), member, |stored| *stored = member);
        }
    }

    /// Returns the response headers that bind the client to `member`, or an empty string if none are needed.
    /// `response_headers` are those that the member sent.
    pub(crate) fn headers<'a>(
        &self,
        session: Session,
        member: u128,
        is_secure: bool,
        response_headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> String {
        match self {
            Self::Address(_) => String::new(),
            Self::Cookie(persistence) => {
                persistence.headers(session, member, is_secure, response_headers).unwrap_or_default()
            }
        }
    }
}

impl CookiePersistence {
    fn session<'a>(&self, headers: impl Iterator<Item = (&'a str, &'a [u8])>) -> Session {
        let mut session = Session::default();
        let cookie_headers = headers.filter(|(name, _)| name.eq_ignore_ascii_case("cookie"));
        for (name, value) in cookie_headers.flat_map(|(_, value)| cookies::parse_cookie_header(value)) {
            if name == self.cookie.as_bytes() {
                session.member = session.member.or_else(|| self.member(value));
            } else if self.application.as_ref().is_some_and(|application| name == application.as_bytes()) {
                session.is_started = true;
            }
        }
        if self.application.is_some() && !session.is_started {
            return Session::default();
        }
        session
    }

    /// Returns the member that a cookie value identifies.
    fn member(&self, value: &[u8]) -> Option<u128> {
        let token = u64::from_str_radix(std::str::from_utf8(value).ok()?, 16).ok()?;
        let index = self.members.binary_search_by_key(&token, |(token, _)| *token).ok()?;
        Some(self.members[index].1)
    }

    fn headers<'a>(
        &self,
        session: Session,
        member: u128,
        is_secure: bool,
        response_headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> Option<String> {
        let is_bound = session.member == Some(member);
        let app_cookie =
            self.application.as_ref().and_then(|application| find_set_cookie(response_headers, application));
        let attributes = match app_cookie {
            // Give the persistence cookie the same lifetime and scope as the application's.
            Some(app_cookie) => inherited_attributes(app_cookie),
            None if is_bound || (self.application.is_some() && !session.is_started) => return None,
            None => "; Path=/; SameSite=Lax".to_owned(),
        };
        let (token, _) = self.members.iter().find(|(_, id)| *id == member)?;
        let cookie = &self.cookie;
        let secure = if is_secure { "; Secure" } else { "" };
        // Mark the response private, or a shared cache would give this cookie to every client.
        Some(format!(
            "Set-Cookie: {cookie}={token:016x}{attributes}; HttpOnly{secure}\r\nCache-Control: private\r\n"
        ))
    }
}

/// Finds the `Set-Cookie` header for `name` in a response.
fn find_set_cookie<'a>(
    mut response_headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    name: &str,
) -> Option<SetCookie<'a>> {
    response_headers.find_map(|(header, value)| {
        let cookie = SetCookie::parse(value).filter(|_| header.eq_ignore_ascii_case("set-cookie"))?;
        (cookie.name == name.as_bytes()).then_some(cookie)
    })
}

/// Returns the attributes that the persistence cookie inherits from the application's cookie.
fn inherited_attributes(app_cookie: SetCookie<'_>) -> String {
    let is_named = |attribute: &str, name: &str| {
        attribute.split('=').next().is_some_and(|key| key.trim_end().eq_ignore_ascii_case(name))
    };
    let inherited = app_cookie
        .attributes()
        .filter(|attribute| !UNINHERITED_ATTRIBUTES.iter().any(|name| is_named(attribute, name)));
    let mut attributes: String = inherited.flat_map(|attribute| ["; ", attribute]).collect();
    if !app_cookie.attributes().any(|attribute| is_named(attribute, "samesite")) {
        attributes.push_str("; SameSite=Lax");
    }
    attributes
}

/// Returns a member's cookie token. It reveals nothing about the member, and is the same on all nodes and in
/// all releases.
fn member_token(pool: Uuid, member: Uuid) -> u64 {
    let hash = Sha256::new().chain_update(pool.as_bytes()).chain_update(member.as_bytes()).finalize();
    hash.iter().take(8).fold(0, |token, byte| (token << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POOL: Uuid = Uuid::from_u128(7);
    const MEMBERS: [Uuid; 2] = [Uuid::from_u128(1), Uuid::from_u128(2)];

    fn persistence(record: &PersistenceRecord) -> Persistence {
        Persistence::from_record(None, record, POOL, MEMBERS.into_iter())
    }

    fn client() -> SocketAddr {
        "192.0.2.7:5000".parse().unwrap()
    }

    fn session(persistence: &Persistence, cookies: &str) -> Session {
        persistence.session(client(), [("Host", &b"a"[..]), ("cookie", cookies.as_bytes())].into_iter())
    }

    /// Returns the `name=value` pair that a browser would store from `headers`.
    fn stored_cookie(headers: &str) -> String {
        headers.strip_prefix("Set-Cookie: ").unwrap().split(';').next().unwrap().to_owned()
    }

    #[test]
    fn cookie_selects_same_member_on_every_node() {
        let first_node = persistence(&PersistenceRecord::HttpCookie);
        let headers = first_node.headers(Session::default(), 2, true, [].into_iter());
        let cookie = stored_cookie(&headers);
        assert!(
            headers.ends_with("; Path=/; SameSite=Lax; HttpOnly; Secure\r\nCache-Control: private\r\n"),
            "{headers}"
        );
        let second_node = persistence(&PersistenceRecord::HttpCookie);
        let bound = session(&second_node, &format!("a=b; {cookie}"));
        assert_eq!(bound.member, Some(2));
        assert_eq!(
            second_node.headers(bound, 2, true, [].into_iter()),
            "",
            "the client already has the cookie"
        );
        assert_ne!(
            stored_cookie(&second_node.headers(bound, 1, true, [].into_iter())),
            cookie,
            "another member responded"
        );
        for unrelated in ["", "fiberlb-00000000=1", "a=b"] {
            assert_eq!(session(&first_node, unrelated).member, None);
        }
    }

    #[test]
    fn session_follows_application_cookie() {
        let persistence = persistence(&PersistenceRecord::AppCookie { cookie: "SID".to_owned() });
        let headers = |session, set_cookie: &'static str| {
            persistence.headers(session, 1, false, [("Set-Cookie", set_cookie.as_bytes())].into_iter())
        };
        assert_eq!(headers(Session::default(), "lang=de"), "", "there is no session yet");
        let first_response =
            headers(Session::default(), "SID=31d4; path=/shop; Max-Age=60; Secure; HttpOnly");
        assert!(
            first_response.contains("; path=/shop; Max-Age=60; SameSite=Lax; HttpOnly\r\n"),
            "{first_response}"
        );
        let cookie = stored_cookie(&first_response);
        assert_eq!(session(&persistence, &cookie), Session::default(), "the application's cookie is gone");
        let bound = session(&persistence, &format!("{cookie}; SID=31d4"));
        assert_eq!(bound.member, Some(1));
        assert_eq!(headers(bound, "lang=de"), "");
        let unbound = session(&persistence, "SID=31d4");
        assert_eq!(
            stored_cookie(&headers(unbound, "lang=de")),
            cookie,
            "a session without a member gets one"
        );
        assert_eq!(
            stored_cookie(&headers(bound, "SID=x; Max-Age=0; SameSite=None")),
            cookie,
            "both cookies expire together"
        );
    }

    #[test]
    fn addresses_are_remembered_when_the_pool_changes() {
        let before = persistence(&PersistenceRecord::SourceIp);
        assert_eq!(session(&before, "").member, None);
        before.remember(client().ip(), 2);
        let after =
            Persistence::from_record(Some(&before), &PersistenceRecord::SourceIp, POOL, MEMBERS.into_iter());
        assert_eq!(session(&after, "").member, Some(2));
        assert_eq!(after.headers(Session::default(), 1, true, [].into_iter()), "");
    }

    /// Changing these values would break every existing session.
    #[test]
    fn cookie_name_and_token_are_stable() {
        let headers =
            persistence(&PersistenceRecord::HttpCookie).headers(Session::default(), 1, false, [].into_iter());
        assert_eq!(stored_cookie(&headers), "fiberlb-fdfcc294=2fcebc28fa674e0d");
    }
}
