//! A deliberate bug that scenarios enable with `PHOTON_PLANTED_BUG`, to prove that they detect it. Requires
//! the `planted` feature.

/// Whether to open FlareDB before the gate is written in ChainFire.
#[cfg(feature = "planted")]
pub(crate) fn skips_seal() -> bool {
    std::env::var_os("PHOTON_PLANTED_BUG").is_some_and(|bug| bug == "skip-seal")
}

/// Always false without the `planted` feature.
#[cfg(not(feature = "planted"))]
pub(crate) const fn skips_seal() -> bool {
    false
}
