//! Limits failed logins, with the generic cell rate algorithm on the monotonic clock. Each voter counts alone.
//!
//! An attempt is charged before the password is verified, so concurrent and abandoned guesses count too.
//! One address regains attempts more slowly than a name does, so it cannot lock a user out.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Code, Status};

const KEYS_MAX: usize = 100_000;

/// What an attempt is counted against.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Key {
    Network(IpAddr),
    Name(String),
    NameFromNetwork(String, IpAddr),
    /// The ID of a user who confirms the password in a session.
    Confirmation(String),
    /// The ID of a user who gives a one-time code. Codes are short, and this needs the password or a session.
    OneTimeCode(String),
}

impl Key {
    pub(super) fn for_password(name: &str, address: IpAddr) -> Vec<Self> {
        let network = network(address);
        vec![
            Self::Network(network),
            Self::Name(name.to_owned()),
            Self::NameFromNetwork(name.to_owned(), network),
        ]
    }

    pub(super) fn for_oidc(address: IpAddr) -> Vec<Self> {
        vec![Self::Network(network(address))]
    }

    /// The failures that are allowed at once.
    fn burst(&self) -> u32 {
        match self {
            Self::Network(_) | Self::Name(_) => 30,
            Self::NameFromNetwork(..) | Self::Confirmation(_) => 5,
            Self::OneTimeCode(_) => 10,
        }
    }

    /// The time after which one more failure is allowed.
    fn interval(&self) -> Duration {
        match self {
            Self::Network(_) | Self::Name(_) => Duration::from_secs(10),
            Self::NameFromNetwork(..) | Self::Confirmation(_) => Duration::from_secs(60),
            Self::OneTimeCode(_) => Duration::from_secs(600),
        }
    }
}

/// One IPv6 client has a whole /64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

/// For each key, the time at which its failures are forgotten.
#[derive(Debug, Default)]
pub(super) struct Limiter(Mutex<HashMap<Key, Instant>>);

impl Limiter {
    /// Runs `attempt` unless a key is exhausted. Its charge is refunded if it ends without a refusal.
    pub(super) async fn run<T>(
        &self,
        keys: Vec<Key>,
        attempt: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        self.charge(&keys)?;
        let result = attempt.await;
        let code = result.as_ref().err().map(Status::code);
        if !matches!(code, Some(Code::Unauthenticated | Code::PermissionDenied)) {
            self.refund(keys);
        }
        result
    }

    fn charge(&self, keys: &[Key]) -> Result<(), Status> {
        let now = Instant::now();
        let mut entries = self.0.lock();
        let wait_for = |key: &Key| {
            let debt = entries.get(key).map(|until| until.saturating_duration_since(now)).unwrap_or_default();
            debt.saturating_sub(key.interval() * (key.burst() - 1))
        };
        let wait = keys.iter().map(wait_for).max().unwrap_or_default();
        if !wait.is_zero() {
            let wait_s = wait.as_secs() + 1;
            return Err(Status::resource_exhausted(format!(
                "too many failed logins; try again in {wait_s} s"
            )));
        }
        if entries.len() >= KEYS_MAX {
            entries.retain(|_, until| *until > now);
        }
        if entries.len() >= KEYS_MAX {
            return Err(Status::resource_exhausted("too many failed logins; try again in a minute"));
        }
        for key in keys {
            let until = entries.entry(key.clone()).or_insert(now);
            *until = now.max(*until) + key.interval();
        }
        Ok(())
    }

    fn refund(&self, keys: Vec<Key>) {
        let mut entries = self.0.lock();
        for key in keys {
            let until = entries.remove(&key).and_then(|until| until.checked_sub(key.interval()));
            entries.extend(until.filter(|until| *until > Instant::now()).map(|until| (key, until)));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::time::advance;

    use super::*;

    /// Returns whether a wrong password was evaluated.
    fn guess(limiter: &Limiter, name: &str, address: &str) -> bool {
        let wrong = async { Err::<(), _>(Status::unauthenticated("")) };
        let result = limiter.run(Key::for_password(name, address.parse().unwrap()), wrong).now_or_never();
        result.unwrap().unwrap_err().code() == Code::Unauthenticated
    }

    fn ada_at_home() -> Vec<Key> {
        Key::for_password("ada", "192.0.2.1".parse().unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn one_address_gets_five_guesses_and_cannot_lock_the_user_out() {
        let limiter = Limiter::default();
        let mut guesses = 0;
        for second in 0..600 {
            guesses += usize::from(guess(&limiter, "ada", &format!("2001:db8::{second:x}")));
            limiter.run(ada_at_home(), async { Ok(()) }).await.unwrap();
            advance(Duration::from_secs(1)).await;
        }
        assert_eq!(guesses, 5 + 9);
    }

    #[tokio::test(start_paused = true)]
    async fn many_names_or_many_addresses_get_thirty_guesses() {
        let limiter = Limiter::default();
        assert_eq!((0..99).filter(|index| guess(&limiter, &format!("user{index}"), "192.0.2.1")).count(), 30);
        assert_eq!(
            (0..99).filter(|index| guess(&limiter, "ada", &format!("198.51.100.{index}"))).count(),
            30
        );
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_attempts_count_but_successes_and_outages_do_not() {
        let limiter = Limiter::default();
        limiter.run(ada_at_home(), async { Ok(()) }).await.unwrap();
        limiter.run(ada_at_home(), async { Err::<(), _>(Status::unavailable("")) }).await.unwrap_err();
        assert!(limiter.0.lock().is_empty());

        let abandon = || limiter.run::<()>(ada_at_home(), std::future::pending()).now_or_never();
        assert_eq!((0..99).filter(|_| abandon().is_none()).count(), 5);
    }
}
