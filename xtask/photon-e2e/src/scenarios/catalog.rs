//! The catalog of all scenarios, grouped by service.
//!
//! A row has the tier, the metadata backend, the typical duration in seconds, the function, its
//! prerequisites, and the flags `timed`, `exclusive` and `debian_13_qemu`; [`Scenario`] explains them. A
//! scenario is exclusive if it saturates the host, or if a concurrent scenario could starve it into a
//! failover.

use xtask::selection::{Service, Tier};

use super::Scenario;
use crate::cloud::Backend;

/// A row `isolation::NAME` names a script, and any other row a function.
macro_rules! start {
    (isolation, $name:ident, $needs:literal) => {
        |run| {
            let path = concat!("isolation/", stringify!($name), ".sh");
            Box::pin(crate::scenarios::isolation::run(run, path, $needs))
        }
    };
    ($module:ident, $name:ident, $needs:literal) => {
        |run| Box::pin(crate::scenarios::$module::$name(run))
    };
}

macro_rules! scenarios {
    ($($tier:ident $backend:ident $usual_s:literal $module:ident :: $name:ident $needs:literal $($flag:ident)*,)+) => {
        &[$(Scenario {
            name: stringify!($name),
            tier: Tier::$tier,
            backend: Backend::$backend,
            usual_s: $usual_s,
            needs: $needs,
            is_timed: false,
            is_exclusive: false,
            uses_debian_qemu: false,
            // Unit tests run no scenario, so their build need not generate the code of any.
            start: if cfg!(test) { |_| unreachable!() } else { start!($module, $name, $needs) },
        }$(.$flag())*),+]
    };
}

mod chainfire;
mod fiberlb;
mod flaredb;
mod flashdns;
mod lightningstor;
mod metadata_store;
mod photon;
mod plasmavmc;
mod prismnet;

/// Every scenario with its service.
pub(crate) fn all() -> impl Iterator<Item = (Service, &'static Scenario)> {
    let tables = [
        (Service::Flaredb, flaredb::SCENARIOS),
        (Service::Chainfire, chainfire::SCENARIOS),
        (Service::MetadataStore, metadata_store::SCENARIOS),
        (Service::Flashdns, flashdns::SCENARIOS),
        (Service::Lightningstor, lightningstor::SCENARIOS),
        (Service::Fiberlb, fiberlb::SCENARIOS),
        (Service::Prismnet, prismnet::SCENARIOS),
        (Service::Plasmavmc, plasmavmc::SCENARIOS),
        (Service::Photon, photon::SCENARIOS),
    ];
    tables.into_iter().flat_map(|(service, table)| table.iter().map(move |scenario| (service, scenario)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_needs_are_known() {
        let mut names = BTreeSet::new();
        for (_, scenario) in all() {
            assert!(names.insert(scenario.name), "{} is listed twice", scenario.name);
            assert!(
                matches!(scenario.tier, Tier::Gate | Tier::Full),
                "{}: use the flag `timed`",
                scenario.name
            );
            xtask::needs::missing(&scenario.needs.split_whitespace().collect::<Vec<_>>()).unwrap();
        }
    }
}
