//! A deliberate bug, enabled by `PHOTON_PLANTED_BUG`, that proves that the tests would catch it. Requires the
//! `planted` feature.

/// Whether tracking a lease skips earlier, unscanned grants, so that they never expire.
#[cfg(feature = "planted")]
pub(crate) fn hides_older_leases() -> bool {
    std::env::var_os("PHOTON_PLANTED_BUG").is_some_and(|bug| bug == "hide-older-leases")
}

/// Always false without the `planted` feature.
#[cfg(not(feature = "planted"))]
pub(crate) const fn hides_older_leases() -> bool {
    false
}
