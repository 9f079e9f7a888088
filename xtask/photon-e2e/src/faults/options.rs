//! Command-line options: faults, duration and the store under test.

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};

use super::{
    Store,
    nemesis::{Fault, fault_name},
};

const ALL: &str = "all";
/// Injects no faults, to verify that the checkers accept a healthy run.
const NONE: &str = "none";

/// Options of a fault test.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// `all`, `none`, or names of faults, separated by commas.
    #[arg(long, default_value = ALL)]
    pub(super) faults: String,
    /// Seconds to keep injecting faults. Each selected fault occurs at least once.
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub(super) secs: u64,
    /// Random seed, to repeat a run. By default a new seed is generated and printed.
    #[arg(long)]
    pub(super) seed: Option<u64>,
}

/// Options of a fault test against the etcd v3 API.
#[derive(Clone, Debug, Args)]
pub(crate) struct V3Options {
    /// Test this implementation instead of ChainFire.
    #[arg(long, value_enum)]
    peer: Option<Peer>,
    #[command(flatten)]
    options: Options,
}

/// Another implementation of the etcd v3 API.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Peer {
    /// Upstream etcd.
    Etcd,
}

impl V3Options {
    /// Returns the store under test and the remaining options.
    pub(crate) fn into_parts(self) -> (Store, Options) {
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

    /// Resolves `--faults` against the `faults` that the store supports.
    pub(super) fn selected_faults(&self, store: &str, faults: &[Fault]) -> Result<Vec<Fault>> {
        match self.faults.as_str() {
            ALL => Ok(faults.to_vec()),
            NONE => Ok(Vec::new()),
            names => names.split(',').map(|name| parse_fault(name.trim(), store, faults)).collect(),
        }
    }
}

fn parse_fault(name: &str, store: &str, faults: &[Fault]) -> Result<Fault> {
    let fault = faults.iter().find(|&&fault| fault_name(fault).eq_ignore_ascii_case(name));
    fault.copied().with_context(|| {
        let names: Vec<_> = faults.iter().map(|&fault| fault_name(fault)).collect();
        format!("unknown fault {name:?} for {store}; expected one of: all, none, {}", names.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_selected_by_name() {
        let select = |faults: &str| {
            Options::short(faults, 1, 1).selected_faults("x", &[Fault::KillLeader, Fault::OneWay])
        };
        assert_eq!(select("kill-leader, one-way").unwrap(), [Fault::KillLeader, Fault::OneWay]);
        assert_eq!(select("all").unwrap().len(), 2);
        assert!(select("kill-leeder").unwrap_err().to_string().contains("kill-leader"));
    }
}
