//! Deliberate bugs in the repair, used to prove that the tests detect them. Requires the `planted` feature.

/// The leader permits dropping a state without asking the voters.
pub(super) const DROP_WITHOUT_MAJORITY: &str = "drop-without-majority";
/// Replacing the state also gives up the intact log.
pub(super) const DISCARD_LOG_WITH_STATE: &str = "discard-log-with-state";

/// Whether `PHOTON_PLANTED_BUG` enables a bug.
pub(super) fn has(bug: &str) -> bool {
    cfg!(feature = "planted") && std::env::var("PHOTON_PLANTED_BUG").is_ok_and(|name| name == bug)
}
