//! Password rules, and Argon2id hashes with a bound on the CPU and memory that logins can take.

use std::{ops::RangeInclusive, sync::Arc};

use argon2::{Argon2, PasswordHash, PasswordHasher as _, PasswordVerifier as _};
use metadata_store::Entity;
use photon_runtime::{Secret, advice::invalid_field};
use serde::{Deserialize, Serialize};
use tokio::{sync::Semaphore, task::spawn_blocking};
use tonic::Status;

const PASSWORD_CHARS: RangeInclusive<usize> = 12..=256;
/// Each hash takes one core and 19 MiB, the library's default and OWASP's recommendation.
const RUNNING_MAX: usize = 2;
const ADMITTED_MAX: usize = 64;
/// Without `0`, `1`, `l` and `o`, which are easily confused. Each character has five bits.
const GENERATED_ALPHABET: &[u8; 32] = b"23456789abcdefghijkmnpqrstuvwxyz";

#[derive(Serialize, Deserialize)]
pub(super) struct PasswordRecord {
    /// In PHC format, which includes the salt and the cost.
    hash: String,
}

impl Entity for PasswordRecord {
    const KIND: &'static str = "Password";
    const SCHEMA: u32 = 1;
}

/// A password that follows the rules.
#[derive(Debug)]
pub(crate) struct NewPassword {
    text: Secret,
    is_generated: bool,
}

impl NewPassword {
    /// Validates the request's field `field`.
    pub(crate) fn parse(field: &str, text: &str) -> Result<Self, Status> {
        let chars = text.chars().count();
        let problem = if !PASSWORD_CHARS.contains(&chars) {
            format!("{chars} characters, expected {} to {}", PASSWORD_CHARS.start(), PASSWORD_CHARS.end())
        } else if text.contains(char::is_control) {
            "it has a line break or another control character".to_owned()
        } else {
            return Ok(Self { text: Secret::new(text), is_generated: false });
        };
        Err(invalid_field(field, problem))
    }

    /// Like [`Self::parse`], but an empty text gives a random password of 100 bits.
    pub(crate) fn parse_or_generate(text: &str) -> Result<Self, Status> {
        if !text.is_empty() {
            return Self::parse("password", text);
        }
        let character =
            |byte: u8| char::from(GENERATED_ALPHABET[usize::from(byte) % GENERATED_ALPHABET.len()]);
        let groups = rand::random::<[[u8; 5]; 4]>().map(|group| String::from_iter(group.map(character)));
        Ok(Self { text: Secret::new(groups.join("-")), is_generated: true })
    }

    /// The password if it was generated, and otherwise an empty text.
    pub(crate) fn generated(&self) -> String {
        if self.is_generated { self.text.expose().to_owned() } else { String::new() }
    }
}

pub(super) struct Hasher {
    admitted: Semaphore,
    running: Arc<Semaphore>,
}

impl Default for Hasher {
    fn default() -> Self {
        Self { admitted: Semaphore::new(ADMITTED_MAX), running: Arc::new(Semaphore::new(RUNNING_MAX)) }
    }
}

impl Hasher {
    pub(super) async fn hash(&self, password: &NewPassword) -> Result<PasswordRecord, Status> {
        let text = password.text.clone();
        let hash = self.run(move || hash(&text)).await?;
        Ok(PasswordRecord { hash: hash.map_err(|error| Status::internal(error.to_string()))? })
    }

    /// Without a record, does the same work and returns false.
    pub(super) async fn verify(
        &self,
        record: Option<PasswordRecord>,
        password: &str,
    ) -> Result<bool, Status> {
        let text = Secret::new(password);
        self.run(move || match record.and_then(|record| PasswordHash::new(&record.hash).ok()) {
            Some(stored) => Argon2::default().verify_password(text.expose().as_bytes(), &stored).is_ok(),
            None => {
                drop(std::hint::black_box(hash(&text)));
                false
            }
        })
        .await
    }

    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
        let busy = || Status::resource_exhausted("too many logins are in progress; try again");
        let _admitted = self.admitted.try_acquire().map_err(|_full| busy())?;
        let running = Arc::clone(&self.running).acquire_owned().await.map_err(|_closed| busy())?;
        // The thread holds the permit, because it continues if the caller disconnects.
        let result = spawn_blocking(move || {
            let _running = running;
            work()
        });
        result.await.map_err(|error| Status::internal(error.to_string()))
    }
}

fn hash(password: &Secret) -> argon2::password_hash::Result<String> {
    let salt: [u8; 16] = rand::random();
    Ok(Argon2::default().hash_password_with_salt(password.expose().as_bytes(), &salt)?.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_hashed_password_verifies() {
        let hasher = Hasher::default();
        let password = NewPassword::parse_or_generate("").unwrap();
        let PasswordRecord { hash } = hasher.hash(&password).await.unwrap();
        assert!(hash.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{hash}");
        let record = || Some(PasswordRecord { hash: hash.clone() });
        assert!(hasher.verify(record(), &password.generated()).await.unwrap());
        assert!(!hasher.verify(record(), &password.generated()[1..]).await.unwrap());
        assert!(!hasher.verify(None, &password.generated()).await.unwrap());
    }

    #[tokio::test]
    async fn full_queue_refuses_at_once() {
        let hasher = Hasher::default();
        let _all = hasher.admitted.try_acquire_many(u32::try_from(ADMITTED_MAX).unwrap()).unwrap();
        assert_eq!(hasher.verify(None, "").await.unwrap_err().code(), tonic::Code::ResourceExhausted);
    }

    #[test]
    fn length_counts_characters_and_errors_omit_the_password() {
        assert_eq!(NewPassword::parse("password", &"é".repeat(256)).unwrap().generated(), "");
        for text in ["hunter2", "hunter2 hunter2\n", &"hunter2".repeat(40)] {
            assert!(!NewPassword::parse("password", text).unwrap_err().message().contains("hunter2"));
        }
    }
}
