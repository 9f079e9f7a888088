//! Turns a fuzzer's bytes into packets and files.

use std::ops::Range;

/// In a packed file, this marker and a 16-bit count stand for that many zeros. Disk images and archives are
/// mostly zeros, on which mutations would be wasted.
const ZEROS: &[u8; 4] = b"\xfe000";
/// Shorter runs stay in a packed file, because they are probably fields.
const RUN_BYTES_MIN: usize = 96;
/// The zeros that stay at both ends of a run.
const MARGIN_BYTES: usize = 24;
const FILE_BYTES_MAX: usize = 512 << 10;

const TAR_BLOCK_BYTES: usize = 512;
const TAR_CHECKSUM: Range<usize> = 148..156;

/// The packet size to split `input` by. It depends on the length, so that inputs need no extra field.
pub(crate) fn packet_bytes(input: &[u8]) -> usize {
    1 + input.len() % 13 + input.len() / 512
}

/// The number of bytes received after each packet.
pub(crate) fn packet_ends(input: &[u8]) -> impl Iterator<Item = usize> {
    (0..input.len()).step_by(packet_bytes(input)).skip(1).chain([input.len()])
}

/// Shortens the long runs of zeros in a file.
pub(crate) fn pack(file: &[u8]) -> Vec<u8> {
    let mut packed = Vec::new();
    for run in file.chunk_by(|left, right| left == right).flat_map(|run| run.chunks(u16::MAX.into())) {
        if run[0] != 0 || run.len() < RUN_BYTES_MIN {
            packed.extend(run);
            continue;
        }
        let count = u16::try_from(run.len() - 2 * MARGIN_BYTES).unwrap();
        packed.extend([0; MARGIN_BYTES]);
        packed.extend(ZEROS);
        packed.extend(count.to_be_bytes());
        packed.extend([0; MARGIN_BYTES]);
    }
    packed
}

/// The inverse of [`pack`].
pub(crate) fn unpack(mut packed: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    while let Some(start) = packed.iter().position(|byte| *byte == ZEROS[0]) {
        file.extend(&packed[..start]);
        packed = match packed[start..].strip_prefix(ZEROS).and_then(<[u8]>::split_first_chunk) {
            Some((count, rest)) => {
                let length = file.len() + usize::from(u16::from_be_bytes(*count));
                file.resize(length.min(FILE_BYTES_MAX), 0);
                rest
            }
            None => {
                file.push(ZEROS[0]);
                &packed[start + 1..]
            }
        };
    }
    file.extend(packed);
    file
}

/// Writes `data` at `offset`, and extends the file if necessary.
pub(crate) fn put(file: &mut Vec<u8>, offset: usize, data: &[u8]) {
    let end = offset + data.len();
    file.resize(file.len().max(end), 0);
    file[offset..end].copy_from_slice(data);
}

/// Corrects the checksum of each tar header, which would otherwise reject almost every mutation.
pub(crate) fn fix_tar_checksums(file: &mut [u8]) {
    for block in file
        .as_chunks_mut::<TAR_BLOCK_BYTES>()
        .0
        .iter_mut()
        .filter(|block| block[257..].starts_with(b"ustar"))
    {
        block[TAR_CHECKSUM].fill(b' ');
        let sum: u32 = block.iter().copied().map(u32::from).sum();
        block[TAR_CHECKSUM].copy_from_slice(format!("{sum:07o}\0").as_bytes());
    }
}

/// Encodes a regular member of a tar archive. A long name gets a header of its own.
pub(crate) fn tar_member(name: &str, data: &[u8]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_size(data.len() as u64);
    builder.append_data(&mut header, name, data).unwrap();
    builder.get_ref().clone()
}

/// Encodes a PAX header, which overrides a field of the next member.
pub(crate) fn tar_attribute(key: &str, value: &str) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_pax_extensions([(key, value.as_bytes())]).unwrap();
    builder.get_ref().clone()
}

/// Encodes a GNU sparse member that consists of a hole.
pub(crate) fn tar_hole(name: &str, bytes: u64) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_path(name).unwrap();
    header.set_entry_type(tar::EntryType::GNUSparse);
    header.set_size(0);
    let gnu = header.as_gnu_mut().unwrap();
    gnu.set_real_size(bytes);
    gnu.sparse[0].set_offset(bytes);
    gnu.sparse[0].set_length(0);
    header.set_cksum();
    header.as_bytes().to_vec()
}
