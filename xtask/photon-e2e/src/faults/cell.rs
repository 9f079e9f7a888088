//! The cells of the fault matrix: one result for each combination of service, metadata store and fault.

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::{
    nemesis::{Fault, Proof, fault_name},
    services::Totals,
};

/// The result of one service under one fault.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Cell {
    pub(crate) service: String,
    /// The service's metadata store.
    pub(crate) store: String,
    pub(crate) fault: String,
    /// Evidence that the fault took effect.
    pub(crate) proof: String,
    /// The observed effect of the fault.
    pub(crate) effect: String,
    /// The number of writes that the service acknowledged during the fault.
    pub(crate) writes: u64,
    /// The number of requests that failed or timed out during the fault.
    pub(crate) refused: u64,
    /// The violations attributed to this cell.
    pub(crate) broken: Vec<String>,
}

/// Builds one cell per service from its request totals before and after the fault.
pub(super) fn cells(
    store: &str,
    fault: Fault,
    proof: &Result<Proof>,
    before: &Totals,
    after: &Totals,
) -> Vec<Cell> {
    let proof_text = |field: fn(&Proof) -> &String| proof.as_ref().map(field).cloned().unwrap_or_default();
    let pairs = before.iter().zip(after);
    pairs
        .map(|((service, before), (_, after))| Cell {
            service: (*service).to_owned(),
            store: store.to_owned(),
            fault: fault_name(fault),
            proof: proof_text(|proof| &proof.evidence),
            effect: proof_text(|proof| &proof.effect),
            writes: after.0 - before.0,
            refused: after.1 - before.1,
            broken: proof.as_ref().err().map(|error| format!("{error:#}")).into_iter().collect(),
        })
        .collect()
}

/// Attributes each final violation to all cells of the service named in its prefix, or to every cell if it
/// names none.
pub(super) fn attribute_violations(cells: &mut [Cell], violations: &[String]) {
    let services: Vec<_> = cells.iter().map(|cell| format!("{}: ", cell.service)).collect();
    for violation in violations {
        let prefix = services.iter().find(|service| violation.starts_with(*service));
        let blamed = cells.iter_mut().zip(&services);
        let blamed = blamed.filter(|(_, service)| prefix.is_none_or(|prefix| prefix == *service));
        blamed.for_each(|(cell, _)| cell.broken.push(violation.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violation_is_attributed_to_named_service_or_all() {
        let totals = vec![("fiberlb", (1, 0)), ("prismnet", (2, 0))];
        let proof = Proof { evidence: "dead".to_owned(), effect: String::new() };
        let mut cells = cells("flaredb", Fault::KillAll, &Ok(proof), &totals, &totals);
        attribute_violations(&mut cells, &["prismnet: lost".to_owned(), "hashes differ".to_owned()]);
        let violations: Vec<_> = cells.iter().map(|cell| cell.broken.len()).collect();
        assert_eq!(violations, [1, 2]);
    }
}
