//! Log inspection, for checks that compare replicas.

use std::io;

use openraft::entry::RaftEntry as _;

use super::Group;

/// The ID and checksum of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct EntrySummary {
    /// The entry's position, starting at 1.
    pub index: u64,
    /// The term in which the entry was proposed.
    pub term: u64,
    /// The ID of the leader that proposed the entry.
    pub leader: u64,
    /// The CRC-32 of the encoded entry.
    pub checksum: u32,
}

/// A summary of a replica's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSummary {
    /// The position up to which the log has been purged.
    pub purged_index: u64,
    /// The position up to which the log has been written.
    pub written_index: u64,
    /// The commit position, as recorded before entries are applied. Installing a snapshot does not update it.
    pub committed_index: u64,
    /// The retained entries, which are contiguous.
    pub entries: Vec<EntrySummary>,
}

impl Group {
    /// Describes the entries of this replica's log from position `from` on.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub async fn log_summary(&self, from: u64) -> io::Result<LogSummary> {
        let log = &self.0.region_log;
        let purged_index = log.purged_position();
        let written_index = log.written_position();
        let committed_index = log.committed_position();
        let start = from.max(1) - 1;
        let entries = log.entries(start..u64::MAX, usize::MAX).await?;
        let summary = |entry: &crate::entry::Entry| {
            let log_id = entry.log_id();
            EntrySummary {
                index: log_id.index + 1,
                term: log_id.leader_id.term,
                leader: log_id.leader_id.node_id,
                checksum: crc32fast::hash(entry.record()),
            }
        };
        let entries = entries.iter().map(summary).collect();
        Ok(LogSummary { purged_index, written_index, committed_index, entries })
    }
}
