//! Splits port ranges into prefixes for a longest-prefix-match table.

use std::{iter, ops::RangeInclusive};

/// Returns the fewest prefixes that cover a range exactly, each as its first port and prefix length.
pub(crate) fn port_prefixes(ports: &RangeInclusive<u16>) -> impl Iterator<Item = (u16, u8)> + use<> {
    let mut first = u32::from(*ports.start());
    let last = u32::from(*ports.end());
    iter::from_fn(move || {
        if first > last {
            return None;
        }
        // Take the largest prefix that the first port's alignment and the remaining range allow.
        let free_bits = first.trailing_zeros().min((last - first + 1).ilog2());
        let prefix = (u16::try_from(first).ok()?, u8::try_from(16 - free_bits).ok()?);
        first += 1 << free_bits;
        Some(prefix)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_splits_into_fewest_prefixes() {
        let split = |ports| port_prefixes(&ports).collect::<Vec<_>>();
        assert_eq!(split(0..=65535), [(0, 0)]);
        assert_eq!(split(443..=443), [(443, 16)]);
        assert_eq!(split(1000..=1023), [(1000, 13), (1008, 12)]);
        assert_eq!(split(65535..=65535), [(65535, 16)]);
        assert_eq!(split(1..=65534).len(), 30);
        let first = 2;
        let last = 1;
        assert!(split(first..=last).is_empty());
    }

    #[test]
    fn prefixes_cover_range_exactly() {
        for (first, last) in [(0, 0), (1, 6), (7, 4099), (32768, 65535), (5, 65534), (0, 32768)] {
            let ports = port_prefixes(&(first..=last)).flat_map(|(port, bits)| {
                let low_bits = u16::MAX.checked_shr(bits.into()).unwrap_or(0);
                port..=port | low_bits
            });
            assert!(ports.eq(first..=last), "{first} to {last}");
        }
    }
}
