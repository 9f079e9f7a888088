//! A timeline of the store's revisions. Pure: times come in, in milliseconds of the process's own clock, which never
//! jumps; what is from before the process began is below zero.

use std::collections::VecDeque;

/// Times and revisions, both rising.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Timeline(VecDeque<(i64, i64)>);

impl Timeline {
    /// Notes the newest revision; whether it is another one than before.
    pub(super) fn note(&mut self, now: i64, revision: i64) -> bool {
        let is_new = self.0.back().is_none_or(|(_, last)| revision > *last);
        if is_new {
            self.0.push_back((now, revision));
        }
        is_new
    }

    /// The revision that was the newest one at a time, as far as that is known. What was before it is forgotten.
    pub(super) fn newest_at(&mut self, time: i64) -> Option<i64> {
        while self.0.get(1).is_some_and(|(at, _)| *at <= time) {
            self.0.pop_front();
        }
        self.0.front().filter(|(at, _)| *at <= time).map(|(_, revision)| *revision)
    }

    /// As they are kept while no process runs: by the time of the day, which is `clock` now.
    pub(super) fn write(&self, now: i64, clock: i64) -> String {
        let line = |(at, revision): &(i64, i64)| format!("{} {revision}\n", clock - (now - at));
        self.0.iter().map(line).collect()
    }

    /// Reads them as a process begins. What is damaged, or from a time that has not come yet, is as old as the process.
    pub(super) fn read(text: &str, clock: i64) -> Self {
        let mut notes = Self::default();
        for line in text.lines() {
            let Some((at, revision)) = line.split_once(' ') else { continue };
            if let (Ok(at), Ok(revision)) = (at.parse::<i64>(), revision.parse()) {
                notes.note(at.saturating_sub(clock).min(0), revision);
            }
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revision_is_as_old_as_its_first_note() {
        let mut notes = Timeline::default();
        for (now, revision, is_new) in [(0, 5, true), (10, 5, false), (20, 8, true), (30, 9, true)] {
            assert_eq!(notes.note(now, revision), is_new);
        }
        let found = [-1, 0, 19, 20, 29, 30, 1_000].map(|time| notes.newest_at(time));
        assert_eq!(found, [None, Some(5), Some(5), Some(8), Some(8), Some(9), Some(9)]);
    }

    #[test]
    fn notes_outlive_the_process_and_a_clock_that_is_put_back_makes_nothing_older() {
        let mut notes = Timeline::default();
        notes.note(100, 5);
        notes.note(300, 8);
        let text = notes.write(400, 1_000_000);
        let mut later = Timeline::read(&text, 1_000_500);
        assert_eq!([-801, -800, -600].map(|time| later.newest_at(time)), [None, Some(5), Some(8)]);
        let mut earlier = Timeline::read(&text, 7);
        assert_eq!([-1, 0].map(|time| earlier.newest_at(time)), [None, Some(8)]);
        assert_eq!(Timeline::read("junk\n1 x\n", 7), Timeline::default());
    }
}
