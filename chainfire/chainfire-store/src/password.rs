//! Password hashing. It runs before a command is proposed, because it is randomized and deliberately slow.

/// The bcrypt cost. Matches etcd's default.
const COST: u32 = 10;

/// Why a password cannot be hashed.
#[derive(Debug, thiserror::Error)]
#[error("the password cannot be hashed")]
pub struct PasswordError(#[source] bcrypt::BcryptError);

/// Hashes a password for the `hashedPassword` field. Takes a large fraction of a second of CPU time.
///
/// # Errors
/// If the random number generator fails.
pub fn hash_password(password: &str) -> Result<String, PasswordError> {
    bcrypt::hash(password, COST).map_err(PasswordError)
}

/// Verifies a password against a hash. As slow as hashing.
pub(crate) fn matches(password: &str, hash: &str) -> bool {
    bcrypt::verify(password, hash).unwrap_or(false)
}
