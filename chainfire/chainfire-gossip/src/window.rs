//! Anti-replay window: accepts each of a session's newest 256 packets once, in any order (RFC 4303 §3.4.3).

/// Window size in packets.
const WIDTH: u64 = 256;

/// The recently accepted sequence numbers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Window {
    /// The highest accepted sequence number plus one, or 0 if none was accepted.
    end: u64,
    seen: [u64; 4],
}

impl Window {
    /// Returns whether the packet is new, and marks it as seen. Packets older than the window are rejected.
    pub(crate) fn accept(&mut self, sequence: u64) -> bool {
        if sequence == u64::MAX || sequence.saturating_add(WIDTH) < self.end {
            return false;
        }
        if sequence >= self.end {
            self.advance(sequence + 1);
        } else if self.is_seen(sequence) {
            return false;
        }
        self.mark(sequence);
        true
    }

    fn advance(&mut self, end: u64) {
        if end - self.end >= WIDTH {
            self.seen = [0; 4];
        } else {
            (self.end..end).for_each(|sequence| self.clear(sequence));
        }
        self.end = end;
    }

    fn is_seen(&self, sequence: u64) -> bool {
        let (word, bit) = word_and_mask(sequence);
        self.seen.get(word).is_some_and(|bits| bits & bit != 0)
    }

    fn mark(&mut self, sequence: u64) {
        let (word, bit) = word_and_mask(sequence);
        self.seen.get_mut(word).into_iter().for_each(|bits| *bits |= bit);
    }

    fn clear(&mut self, sequence: u64) {
        let (word, bit) = word_and_mask(sequence);
        self.seen.get_mut(word).into_iter().for_each(|bits| *bits &= !bit);
    }
}

fn word_and_mask(sequence: u64) -> (usize, u64) {
    (usize::try_from(sequence / 64 % 4).unwrap_or_default(), 1 << (sequence % 64))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn rejects_duplicate_and_too_old_packets(sequences in proptest::collection::vec(0..2000_u64, 0..400)) {
            let mut window = Window::default();
            let mut seen = BTreeSet::new();
            let mut highest = 0;
            for sequence in sequences {
                let in_window = sequence + WIDTH > highest || seen.is_empty();
                prop_assert_eq!(window.accept(sequence), in_window && !seen.contains(&sequence));
                if in_window {
                    seen.insert(sequence);
                    highest = highest.max(sequence);
                }
            }
        }
    }
}
