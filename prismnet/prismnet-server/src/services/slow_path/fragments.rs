//! Fragments IPv4 packets (RFC 791 §3.2). Pure.

use photon_addresses::frames::checksum;

use super::HEADER_BYTES;

const MORE_FRAGMENTS: u16 = 0x2000;
const OFFSET: u16 = 0x1fff;

/// Splits a packet into fragment frames. Returns `None` if the packet is malformed.
pub(super) fn split(frame: &[u8], mtu: usize) -> Option<Vec<Vec<u8>>> {
    let (ethernet, packet) = frame.split_at_checked(HEADER_BYTES)?;
    let word = |at: usize| packet.get(at..)?.first_chunk().map(|bytes| u16::from_be_bytes(*bytes));
    let header_bytes = Some(usize::from(packet.first()? & 15) * 4).filter(|bytes| *bytes >= 20)?;
    let (header, payload) = packet.get(..word(2)?.into())?.split_at_checked(header_bytes)?;
    let flags_and_offset = word(6)?;
    let mut payload = payload.to_vec();
    if flags_and_offset & (MORE_FRAGMENTS | OFFSET) == 0 {
        complete_checksum(header, &mut payload);
    }
    let step = Some(mtu.checked_sub(header_bytes)? & !7).filter(|step| *step > 0)?;
    let fragment = |(index, part): (usize, &[u8])| {
        let offset = u16::try_from(usize::from(flags_and_offset & OFFSET) + index * step / 8)
            .ok()
            .filter(|offset| *offset <= OFFSET)?;
        let more = if (index + 1) * step < payload.len() {
            MORE_FRAGMENTS
        } else {
            flags_and_offset & MORE_FRAGMENTS
        };
        let mut header = header.to_vec();
        header[2..4].copy_from_slice(&u16::try_from(header_bytes + part.len()).ok()?.to_be_bytes());
        header[6..8].copy_from_slice(&(more | offset).to_be_bytes());
        header[10..12].fill(0);
        let sum = checksum(&header);
        header[10..12].copy_from_slice(&sum.to_be_bytes());
        Some([ethernet, &header, part].concat())
    };
    payload.chunks(step).enumerate().map(fragment).collect()
}

/// Completes an offloaded checksum. With checksum offload, the sender writes only the sum of the
/// pseudo-header.
fn complete_checksum(header: &[u8], payload: &mut [u8]) {
    let field = match header[9] {
        6 => 16..18,
        17 => 6..8,
        _ => return,
    };
    let length = u16::try_from(payload.len()).unwrap_or(0).to_be_bytes();
    let partial = !checksum(&[&header[12..20], &[0, header[9]], &length].concat());
    if payload.get(field.clone()) == Some(&partial.to_be_bytes()) {
        let sum = Some(checksum(payload)).filter(|sum| *sum != 0).unwrap_or(u16::MAX);
        payload[field].copy_from_slice(&sum.to_be_bytes());
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    #[test]
    fn refragmented_packet_fits_mtu_and_reassembles() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..200 {
            let bytes: u16 = random.random_range(1..9_000);
            let payload: Vec<u8> = (0..bytes).map(|_| random.random()).collect();
            let frame = [&[0; 14][..], &[0x45, 0], &(bytes + 20).to_be_bytes(), &[0; 16], &payload].concat();
            let first_mtu = random.random_range(68..3_000);
            let second_mtu = random.random_range(68..1_500);
            let mut reassembled: Vec<u8> = Vec::new();
            for part in
                split(&frame, first_mtu).unwrap().iter().flat_map(|part| split(part, second_mtu).unwrap())
            {
                let flags_and_offset = u16::from_be_bytes([part[20], part[21]]);
                assert!(part.len() - 14 <= second_mtu && checksum(&part[14..34]) == 0);
                assert_eq!(usize::from(flags_and_offset & OFFSET) * 8, reassembled.len());
                reassembled.extend(&part[34..]);
                assert_eq!(flags_and_offset & MORE_FRAGMENTS != 0, reassembled.len() < payload.len());
            }
            assert_eq!(payload, reassembled);
            assert_eq!(split(&frame[..random.random_range(0..frame.len())], first_mtu), None);
        }
    }
}
