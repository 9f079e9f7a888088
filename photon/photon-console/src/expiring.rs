//! A bounded table of expiring values keyed by random codes. Holds sessions, login links and download links.

use std::{collections::HashMap, fmt, time::Duration};

use lightningstor_sigv4::hex;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Status;

const ENTRIES_MAX: usize = 10_000;
/// Beyond this, an owner's oldest entry is dropped, so that one token cannot fill the table.
const PER_OWNER_MAX: usize = 64;

pub(crate) struct Expiring<T> {
    lifetime: Duration,
    entries: Mutex<HashMap<String, Entry<T>>>,
}

struct Entry<T> {
    owner: String,
    expires: Instant,
    value: T,
}

impl<T: Clone> Expiring<T> {
    pub(crate) fn new(lifetime: Duration) -> Self {
        Self { lifetime, entries: Mutex::default() }
    }

    /// Returns the new entry's code.
    pub(crate) fn insert(&self, owner: &str, value: T) -> Result<String, Status> {
        let mut entries = self.entries.lock();
        let now = Instant::now();
        entries.retain(|_, entry| entry.expires > now);
        let owned = entries.iter().filter(|(_, entry)| entry.owner == owner);
        if owned.clone().count() >= PER_OWNER_MAX
            && let Some(oldest) = owned.min_by_key(|(_, entry)| entry.expires).map(|(code, _)| code.clone())
        {
            entries.remove(&oldest);
        }
        if entries.len() >= ENTRIES_MAX {
            return Err(Status::resource_exhausted(format!("this node has {ENTRIES_MAX} sessions or links")));
        }
        let code = hex(&rand::random::<[u8; 24]>());
        entries.insert(code.clone(), Entry { owner: owner.to_owned(), expires: now + self.lifetime, value });
        Ok(code)
    }

    pub(crate) fn get(&self, code: &str) -> Option<T> {
        self.entries
            .lock()
            .get(code)
            .filter(|entry| entry.expires > Instant::now())
            .map(|entry| entry.value.clone())
    }

    pub(crate) fn take(&self, code: &str) -> Option<T> {
        self.entries
            .lock()
            .remove(code)
            .filter(|entry| entry.expires > Instant::now())
            .map(|entry| entry.value)
    }
}

/// Omits the entries, because codes and values are secrets.
impl<T> fmt::Debug for Expiring<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Expiring").field("lifetime", &self.lifetime).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn code_works_until_it_is_taken_or_expires() {
        let table = Expiring::new(Duration::from_secs(10));
        let first_code = table.insert("ada", 1).unwrap();
        let second_code = table.insert("ada", 2).unwrap();
        assert_eq!(table.take(&first_code), Some(1));
        assert_eq!(table.take(&first_code), None);
        assert_eq!(table.get(&second_code), Some(2));
        advance(Duration::from_secs(10)).await;
        assert_eq!(table.get(&second_code), None);
        assert_eq!(table.take(&second_code), None);
    }

    #[tokio::test(start_paused = true)]
    async fn owner_evicts_only_their_own_oldest_entry() {
        let table = Expiring::new(Duration::from_secs(10));
        let bob = table.insert("bob", ()).unwrap();
        let ada = table.insert("ada", ()).unwrap();
        advance(Duration::from_secs(1)).await;
        let newer: Vec<_> = (0..PER_OWNER_MAX).map(|_| table.insert("ada", ()).unwrap()).collect();
        assert_eq!([table.get(&bob), table.get(&ada)], [Some(()), None]);
        assert!(newer.iter().all(|code| table.get(code).is_some()));
    }
}
