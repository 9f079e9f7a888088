//! Deliberate bugs, which prove that the scenarios find them. They exist only with the feature `planted`.

/// Whether `PHOTON_PLANTED_BUG` selects this bug.
pub(crate) fn has(bug: &str) -> bool {
    cfg!(feature = "planted") && std::env::var("PHOTON_PLANTED_BUG").is_ok_and(|selected| selected == bug)
}
