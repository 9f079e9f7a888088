//! Case counts that depend on the test tier.

use std::env;

/// Returns `full` in the full and soak tiers, and `gate` otherwise, also under plain `cargo test`.
///
/// Use it for numbers of random cases, not for a size that a test needs to cross a limit.
pub fn cases<T>(gate: T, full: T) -> T {
    match env::var("TEST_TIER").as_deref() {
        Ok("full" | "soak") => full,
        _ => gate,
    }
}
