//! Bugs that are switched on to prove that scenarios find them. See `docs/development/planted-bugs.md`.

/// Whether `PHOTON_PLANTED_BUG` names this bug. Always false without the feature `planted`.
pub(crate) fn has(bug: &str) -> bool {
    cfg!(feature = "planted") && std::env::var("PHOTON_PLANTED_BUG").is_ok_and(|planted| planted == bug)
}
