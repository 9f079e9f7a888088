//! Turns successive readings of counters into rates and running totals. Pure.

use std::{collections::BTreeMap, time::Duration};

use photon_usage::Values;

/// Cumulative counters by source: a process, disk or interface. `None` if they could not be read.
pub(super) type Counters<const N: usize> = Option<BTreeMap<String, [u64; N]>>;

/// The counters and gauges of an instance or a node at one moment.
#[derive(Debug, Clone, Default)]
pub(super) struct Reading {
    pub(super) cpus: u32,
    /// CPU time in milliseconds.
    pub(super) cpu: Counters<1>,
    /// Bytes read, bytes written and operations.
    pub(super) disks: Counters<3>,
    /// Bytes received and sent.
    pub(super) interfaces: Counters<2>,
    pub(super) memory_bytes: Option<u64>,
    pub(super) memory_total_bytes: Option<u64>,
    pub(super) disk_used_percent: Option<f64>,
}

/// The increases that a meter has seen. They never decrease, whatever the counters do.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Totals {
    pub(super) cpu_ms: [f64; 1],
    pub(super) disks: [f64; 3],
    pub(super) interfaces: [f64; 2],
}

/// The result of one reading.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Measurement {
    /// In the order of [`super::figures`].
    pub(super) values: Values,
    pub(super) totals: Totals,
    pub(super) memory_bytes: f64,
}

/// Follows the counters of one instance or node.
#[derive(Debug, Default)]
pub(super) struct Meter {
    previous: Reading,
    totals: Totals,
}

impl Meter {
    /// Takes a reading that was made `elapsed` after the previous one. The first one yields no rates.
    pub(super) fn measure(&mut self, reading: Reading, elapsed: Duration) -> Measurement {
        let Self { previous, totals } = self;
        let [cpu_ms] = rates(increases(&previous.cpu, &reading.cpu), &mut totals.cpu_ms, elapsed);
        let [read, written, operations] =
            rates(increases(&previous.disks, &reading.disks), &mut totals.disks, elapsed);
        let [received, sent] =
            rates(increases(&previous.interfaces, &reading.interfaces), &mut totals.interfaces, elapsed);
        let cpu_percent = cpu_ms.map(|ms_per_s| ms_per_s / 10.0 / f64::from(reading.cpus.max(1)));
        let memory = reading.memory_bytes.map(|bytes| bytes as f64);
        let memory_total = reading.memory_total_bytes.map(|bytes| bytes as f64);
        let disk_used = reading.disk_used_percent;
        *previous = reading;
        Measurement {
            values: [cpu_percent, memory, memory_total, read, written, operations, received, sent, disk_used],
            totals: *totals,
            memory_bytes: memory.unwrap_or_default(),
        }
    }
}

/// Sums the increases of the sources that are in both readings and were not reset. Returns `None` if there are
/// sources, but none of them qualifies.
fn increases<const N: usize>(previous: &Counters<N>, current: &Counters<N>) -> Option<[f64; N]> {
    let previous = previous.as_ref()?;
    let current = current.as_ref()?;
    let mut sums = current.is_empty().then_some([0.0; N]);
    for (source, after) in current {
        let Some(before) = previous.get(source) else { continue };
        if after.iter().zip(before).all(|(after, before)| after >= before) {
            for (index, sum) in sums.get_or_insert([0.0; N]).iter_mut().enumerate() {
                *sum += (after[index] - before[index]) as f64;
            }
        }
    }
    sums
}

/// Adds the increases to `totals`, and returns them per second.
fn rates<const N: usize>(
    increases: Option<[f64; N]>,
    totals: &mut [f64; N],
    elapsed: Duration,
) -> [Option<f64>; N] {
    let Some(increases) = increases else { return [None; N] };
    for (total, increase) in totals.iter_mut().zip(increases) {
        *total += increase;
    }
    increases.map(|increase| Some(increase / elapsed.as_secs_f64()))
}

#[cfg(test)]
mod tests {
    use plasmavmc_proto::v1::UsageFigures;

    use super::*;
    use crate::usage::figures;

    const ELAPSED: Duration = Duration::from_secs(10);

    fn counters<const N: usize>(sources: &[(&str, [u64; N])]) -> Counters<N> {
        Some(sources.iter().map(|(name, values)| ((*name).to_owned(), *values)).collect())
    }

    #[test]
    fn second_reading_yields_every_figure() {
        let reading = |factor: u64| Reading {
            cpus: 2,
            cpu: counters(&[("7", [5_000 * factor])]),
            disks: counters(&[
                ("a", [10 * factor, 20 * factor, 30 * factor]),
                ("b", [10 * factor, 10 * factor, 10 * factor]),
            ]),
            interfaces: counters(&[("tap", [50 * factor, 60 * factor])]),
            memory_bytes: Some(7),
            memory_total_bytes: Some(8),
            disk_used_percent: Some(9.0),
        };
        let mut meter = Meter::default();
        let gauges = UsageFigures {
            memory_bytes: Some(7.0),
            memory_total_bytes: Some(8.0),
            disk_used_percent: Some(9.0),
            ..UsageFigures::default()
        };

        assert_eq!(figures(meter.measure(reading(1), ELAPSED).values), gauges);
        let expected = UsageFigures {
            cpu_percent: Some(25.0),
            disk_read_bytes_per_s: Some(2.0),
            disk_written_bytes_per_s: Some(3.0),
            disk_operations_per_s: Some(4.0),
            network_received_bytes_per_s: Some(5.0),
            network_sent_bytes_per_s: Some(6.0),
            ..gauges
        };
        assert_eq!(figures(meter.measure(reading(2), ELAPSED).values), expected);
    }

    #[test]
    fn reset_unplugged_and_unreadable_counters_cause_no_spike() {
        let steps = [
            (counters(&[("a", [1_000, 0]), ("b", [1_000, 0])]), None),
            // One source is unplugged, and another appears with an old count.
            (counters(&[("a", [1_100, 0]), ("c", [9_000, 0])]), Some(10.0)),
            (counters(&[("a", [5, 0])]), None),
            (counters(&[("a", [25, 0])]), Some(2.0)),
            (None, None),
            (counters(&[("a", [7_000, 0])]), None),
            (counters(&[]), Some(0.0)),
        ];
        let mut meter = Meter::default();
        for (interfaces, expected) in steps {
            let measurement = meter.measure(Reading { interfaces, ..Reading::default() }, ELAPSED);
            assert_eq!(figures(measurement.values).network_received_bytes_per_s, expected);
        }
        assert_eq!(meter.totals.interfaces, [120.0, 0.0]);
    }
}
