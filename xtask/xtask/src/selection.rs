//! Test selection by tier and service.

use std::fmt;

use clap::ValueEnum;

/// The environment variable that tells a test process its tier.
pub const TIER_VARIABLE: &str = "TEST_TIER";

/// The gate uses a fixed seed, so that its runs are repeatable.
pub const GATE_SEED: u64 = 1;

/// How much is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Tier {
    /// What every change must pass, with a fixed seed.
    #[value(alias = "pr")]
    Gate,
    /// The gate and everything else, with a fresh seed.
    Full,
    /// The tests that have time or CPU budgets, which are enforced: one at a time, on a release build.
    Perf,
    /// The full tier's scenarios again and again, with a fresh seed for each round.
    Soak,
}

/// The part of the cloud that a test belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Service {
    /// The metadata database.
    Flaredb,
    /// Coordination with etcd's API.
    Chainfire,
    /// DNS.
    Flashdns,
    /// Object storage.
    Lightningstor,
    /// Load balancers.
    Fiberlb,
    /// Networks.
    Prismnet,
    /// Virtual machines.
    Plasmavmc,
    /// The metadata backends and migrations between them.
    MetadataStore,
    /// The cloud as a whole, the CLI and shared code.
    Photon,
}

impl fmt::Display for Tier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

impl fmt::Display for Service {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}
