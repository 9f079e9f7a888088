//! Command-line options: faults, duration and the store under test.

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};

use super::{
    Store,
    nemesis::{Fault, name_of},
};

const ALL: &str = "all";
/// No fault at all, to see that the checks accept what is not broken.
const NONE: &str = "none";

/// Which faults, and for how long.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// `all`, `none`, or names of faults, separated by commas.
    #[arg(long, default_value = ALL)]
    pub(super) faults: String,
    /// How long to go on with faults; each of those chosen happens at least once.
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(super) secs: u64,
    /// Makes the same choices again; by default a new one, which is printed.
    #[arg(long)]
    pub(super) seed: Option<u64>,
}

/// Which faults, for how long, and done to what.
#[derive(Clone, Debug, Args)]
pub(crate) struct V3Options {
    /// Break this program instead, which speaks the same API.
    #[arg(long, value_enum)]
    peer: Option<Peer>,
    #[command(flatten)]
    options: Options,
}

/// A program that speaks etcd's v3 API.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Peer {
    /// etcd's own.
    Etcd,
}

impl V3Options {
    /// What is broken, and how.
    pub(crate) fn chosen(self) -> (Store, Options) {
        match self.peer {
            None => (Store::Chainfire, self.options),
            Some(Peer::Etcd) => (Store::Etcd, self.options),
        }
    }
}

impl Options {
    /// A short run with some faults.
    pub(crate) fn short(faults: &str, secs: u64, seed: u64) -> Self {
        Self { faults: faults.to_owned(), secs, seed: Some(seed) }
    }

    /// The faults that are meant of those that a store is put to.
    ///
    /// # Errors
    /// When a name is none of them.
    pub(super) fn chosen(&self, store: &str, faults: &[Fault]) -> Result<Vec<Fault>> {
        match self.faults.as_str() {
            ALL => Ok(faults.to_vec()),
            NONE => Ok(Vec::new()),
            names => names.split(',').map(|name| named(name.trim(), store, faults)).collect(),
        }
    }
}

fn named(name: &str, store: &str, faults: &[Fault]) -> Result<Fault> {
    let found = faults.iter().find(|&&fault| name_of(fault).eq_ignore_ascii_case(name));
    found.copied().with_context(|| {
        let names: Vec<_> = faults.iter().map(|&fault| name_of(fault)).collect();
        format!("{name:?} is no fault of {store}; they are: all, none, {}", names.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_chosen_by_name_and_unknown_ones_are_refused() {
        let chosen =
            |faults: &str| Options::short(faults, 1, 1).chosen("x", &[Fault::KillLeader, Fault::OneWay]);
        assert_eq!(chosen("kill-leader, one-way").unwrap(), [Fault::KillLeader, Fault::OneWay]);
        assert_eq!(chosen("all").unwrap().len(), 2);
        assert!(chosen("kill-leeder").unwrap_err().to_string().contains("kill-leader"));
    }
}
