//! Reduces a snapshot to some of its namespaces.

use std::{
    collections::HashSet,
    io::{Read, Write},
};

use flaredb_proto::v1::SnapshotChunk;

use super::{
    ArchiveError, Reader, Totals, Writer,
    records::{Row, malformed},
};

/// Copies a snapshot file without the namespaces whose names `is_selected` rejects. The result can be restored
/// like any snapshot. The whole input is verified, one chunk at a time. Blocks.
pub fn copy_namespaces(
    input: impl Read,
    output: impl Write,
    is_selected: impl Fn(&str) -> bool,
) -> Result<Totals, ArchiveError> {
    let mut reader = Reader::new(input)?;
    let mut writer = Writer::new(output)?;
    // The rows that define the namespaces precede all data.
    let mut rejected = HashSet::new();
    while let Some(chunk) = reader.next_chunk()? {
        let mut rest = chunk.data.clone();
        let mut rows = Vec::new();
        while !rest.is_empty() {
            let start = chunk.data.len() - rest.len();
            let row = Row::take(&mut rest).ok_or_else(|| malformed(chunk.sequence))?;
            let mut id = row.namespace_id();
            if let Some(namespace) =
                row.to_namespace(chunk.sequence)?.filter(|saved| !is_selected(&saved.name))
            {
                rejected.insert(namespace.id);
                id = Some(namespace.id);
            }
            if id.is_none_or(|id| !rejected.contains(&id)) {
                rows.extend_from_slice(&chunk.data[start..chunk.data.len() - rest.len()]);
            }
        }
        if chunk.last || !rows.is_empty() {
            let sequence = writer.totals.chunks;
            let crc32 = crc32fast::hash(&rows);
            writer.append(&SnapshotChunk { sequence, crc32, data: rows.into(), last: chunk.last })?;
        }
    }
    Ok(writer.finish()?.1)
}
