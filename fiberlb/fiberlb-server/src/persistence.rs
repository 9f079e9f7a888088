//! Session persistence, as part of a pool's plan.
//!
//! A cookie names the member, by a number that every machine comes to by itself. So machines need not talk to each other, and forget nothing
//! when they restart. Where sessions begin with a cookie of the application's, ours goes beside it, and counts only together with it.
//!
//! Addresses are another matter. All machines give a new one to the same member, but who has come before, each machine has to remember.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use crate::{
    cookies::{self, Set},
    memory::Memory,
    metadata::handling::PersistenceRecord,
};

/// Addresses whose members a machine remembers, for each pool.
const ADDRESSES_MAX: usize = 65_536;
/// Attributes that our cookie does not take over from the application's, but always has, or never.
const OWN: [&str; 2] = ["httponly", "secure"];

/// How a pool recognizes clients.
#[derive(Debug)]
pub(crate) enum Persistence {
    /// By their addresses. It is the same object for as long as the pool does so.
    Address(Arc<Memory<u128>>),
    Cookie(Names),
}

/// What cookies are called, and whom they name.
#[derive(Debug)]
pub(crate) struct Names {
    /// Ours.
    cookie: String,
    /// The application's, with which sessions begin.
    application: Option<String>,
    /// The members' ids by their names in cookies, in the order of these.
    members: Vec<(u64, u128)>,
}

/// What a request says of its client's session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Session {
    /// Who has answered the client before.
    pub(crate) member: Option<u128>,
    /// It has a cookie of the application's.
    has_begun: bool,
}

impl Persistence {
    /// That of a record, for a pool with these members. `before` is what the same pool had until now.
    pub(crate) fn next(
        before: Option<&Self>,
        record: &PersistenceRecord,
        pool: Uuid,
        members: impl Iterator<Item = Uuid>,
    ) -> Self {
        let application = match (record, before) {
            (PersistenceRecord::SourceIp, Some(Self::Address(memory))) => {
                return Self::Address(Arc::clone(memory));
            }
            (PersistenceRecord::SourceIp, _) => return Self::Address(Arc::new(Memory::new(ADDRESSES_MAX))),
            (PersistenceRecord::HttpCookie, _) => None,
            (PersistenceRecord::AppCookie { cookie }, _) => Some(cookie.clone()),
        };
        let mut members: Vec<_> = members.map(|member| (number(pool, member), member.as_u128())).collect();
        members.sort_unstable();
        // A host may have several pools.
        let cookie = format!("fiberlb-{:08x}", number(pool, pool) >> 32);
        Self::Cookie(Names { cookie, application, members })
    }

    /// What a request says of its client's session.
    pub(crate) fn session<'a>(
        &self,
        client: SocketAddr,
        headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> Session {
        match self {
            Self::Address(memory) => {
                let member = memory.change(client.ip().to_canonical(), 0, |member| *member);
                Session { member: Some(member).filter(|member| *member != 0), has_begun: true }
            }
            Self::Cookie(names) => names.session(headers),
        }
    }

    /// Remembers who gets a request of a client.
    pub(crate) fn remember(&self, client: IpAddr, member: u128) {
        if let Self::Address(memory) = self {
            memory.change(client.to_canonical(), member, |known| *known = member);
        }
    }

    /// The headers by which a client learns whom it belongs to from now on; empty: it knows. `answer` are the headers of the member's answer.
    pub(crate) fn headers<'a>(
        &self,
        session: Session,
        member: u128,
        is_secure: bool,
        answer: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> String {
        match self {
            Self::Address(_) => String::new(),
            Self::Cookie(names) => names.headers(session, member, is_secure, answer).unwrap_or_default(),
        }
    }
}

impl Names {
    fn session<'a>(&self, headers: impl Iterator<Item = (&'a str, &'a [u8])>) -> Session {
        let mut session = Session::default();
        let sent = headers.filter(|(name, _)| name.eq_ignore_ascii_case("cookie"));
        for (name, value) in sent.flat_map(|(_, value)| cookies::sent(value)) {
            if name == self.cookie.as_bytes() {
                session.member = session.member.or_else(|| self.member(value));
            } else if self.application.as_ref().is_some_and(|application| name == application.as_bytes()) {
                session.has_begun = true;
            }
        }
        if self.application.is_some() && !session.has_begun {
            return Session::default();
        }
        session
    }

    /// Whom the value of a cookie names.
    fn member(&self, value: &[u8]) -> Option<u128> {
        let number = u64::from_str_radix(std::str::from_utf8(value).ok()?, 16).ok()?;
        let index = self.members.binary_search_by_key(&number, |(number, _)| *number).ok()?;
        Some(self.members[index].1)
    }

    fn headers<'a>(
        &self,
        session: Session,
        member: u128,
        is_secure: bool,
        answer: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> Option<String> {
        let is_known = session.member == Some(member);
        let begins = self.application.as_ref().and_then(|application| set(answer, application));
        let attributes = match begins {
            // It lasts as long as the application's, and is sent to the same pages.
            Some(begins) => attributes(begins),
            None if is_known || (self.application.is_some() && !session.has_begun) => return None,
            None => "; Path=/; SameSite=Lax".to_owned(),
        };
        let (number, _) = self.members.iter().find(|(_, id)| *id == member)?;
        let (cookie, secure) = (&self.cookie, if is_secure { "; Secure" } else { "" });
        // A cache would give one client's cookie to all.
        Some(format!(
            "Set-Cookie: {cookie}={number:016x}{attributes}; HttpOnly{secure}\r\nCache-Control: private\r\n"
        ))
    }
}

/// The cookie of this name that an answer sets.
fn set<'a>(mut answer: impl Iterator<Item = (&'a str, &'a [u8])>, name: &str) -> Option<Set<'a>> {
    answer.find_map(|(header, value)| {
        let set = Set::read(value).filter(|_| header.eq_ignore_ascii_case("set-cookie"))?;
        (set.name == name.as_bytes()).then_some(set)
    })
}

/// What our cookie takes over from another one.
fn attributes(begins: Set<'_>) -> String {
    let is_named = |attribute: &str, name: &str| {
        attribute.split('=').next().is_some_and(|found| found.trim_end().eq_ignore_ascii_case(name))
    };
    let taken = begins.attributes().filter(|attribute| !OWN.iter().any(|name| is_named(attribute, name)));
    let mut attributes: String = taken.flat_map(|attribute| ["; ", attribute]).collect();
    if !begins.attributes().any(|attribute| is_named(attribute, "samesite")) {
        attributes.push_str("; SameSite=Lax");
    }
    attributes
}

/// What stands for a member of a pool in cookies. It tells nothing of the member, and is the same on all machines and in all versions.
fn number(pool: Uuid, member: Uuid) -> u64 {
    let hash = Sha256::new().chain_update(pool.as_bytes()).chain_update(member.as_bytes()).finalize();
    hash.iter().take(8).fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POOL: Uuid = Uuid::from_u128(7);
    const MEMBERS: [Uuid; 2] = [Uuid::from_u128(1), Uuid::from_u128(2)];

    fn persistence(record: &PersistenceRecord) -> Persistence {
        Persistence::next(None, record, POOL, MEMBERS.into_iter())
    }

    fn client() -> SocketAddr {
        "192.0.2.7:5000".parse().unwrap()
    }

    fn session(persistence: &Persistence, cookies: &str) -> Session {
        persistence.session(client(), [("Host", &b"a"[..]), ("cookie", cookies.as_bytes())].into_iter())
    }

    /// What a browser would make of the headers for a client.
    fn kept(headers: &str) -> String {
        headers.strip_prefix("Set-Cookie: ").unwrap().split(';').next().unwrap().to_owned()
    }

    #[test]
    fn cookie_names_the_member_on_every_machine() {
        let here = persistence(&PersistenceRecord::HttpCookie);
        let headers = here.headers(Session::default(), 2, true, [].into_iter());
        let cookie = kept(&headers);
        assert!(
            headers.ends_with("; Path=/; SameSite=Lax; HttpOnly; Secure\r\nCache-Control: private\r\n"),
            "{headers}"
        );
        let there = persistence(&PersistenceRecord::HttpCookie);
        let known = session(&there, &format!("a=b; {cookie}"));
        assert_eq!(known.member, Some(2));
        assert_eq!(there.headers(known, 2, true, [].into_iter()), "", "it knows already");
        assert_ne!(kept(&there.headers(known, 1, true, [].into_iter())), cookie, "another one has answered");
        for strange in ["", "fiberlb-00000000=1", "a=b"] {
            assert_eq!(session(&here, strange).member, None);
        }
    }

    #[test]
    fn session_begins_and_ends_with_the_application_s_cookie() {
        let persistence = persistence(&PersistenceRecord::AppCookie { cookie: "SID".to_owned() });
        let headers = |session, set: &'static str| {
            persistence.headers(session, 1, false, [("Set-Cookie", set.as_bytes())].into_iter())
        };
        assert_eq!(headers(Session::default(), "lang=de"), "", "there is no session yet");
        let begun = headers(Session::default(), "SID=31d4; path=/shop; Max-Age=60; Secure; HttpOnly");
        assert!(begun.contains("; path=/shop; Max-Age=60; SameSite=Lax; HttpOnly\r\n"), "{begun}");
        let own = kept(&begun);
        assert_eq!(session(&persistence, &own), Session::default(), "the application's cookie is gone");
        let known = session(&persistence, &format!("{own}; SID=31d4"));
        assert_eq!((known.member, headers(known, "lang=de")), (Some(1), String::new()));
        let lost = session(&persistence, "SID=31d4");
        assert_eq!(kept(&headers(lost, "lang=de")), own, "a session without a member gets one");
        assert_eq!(kept(&headers(known, "SID=x; Max-Age=0; SameSite=None")), own, "it ends as well");
    }

    #[test]
    fn addresses_are_remembered_when_the_pool_changes() {
        let before = persistence(&PersistenceRecord::SourceIp);
        assert_eq!(session(&before, "").member, None);
        before.remember(client().ip(), 2);
        let after = Persistence::next(Some(&before), &PersistenceRecord::SourceIp, POOL, MEMBERS.into_iter());
        assert_eq!(session(&after, "").member, Some(2));
        assert_eq!(after.headers(Session::default(), 1, true, [].into_iter()), "");
    }

    /// Whoever changes these numbers takes all clients away from their members.
    #[test]
    fn names_are_the_same_in_all_versions() {
        let headers =
            persistence(&PersistenceRecord::HttpCookie).headers(Session::default(), 1, false, [].into_iter());
        assert_eq!(kept(&headers), "fiberlb-fdfcc294=2fcebc28fa674e0d");
    }
}
