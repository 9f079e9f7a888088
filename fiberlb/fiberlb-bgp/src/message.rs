//! Message framing: marker, length and type, followed by the body (RFC 4271 §4.1).

use crate::{family::Family, notification::Notification, open::Open};

const MARKER: [u8; 16] = [0xff; 16];
const HEADER_BYTES: usize = 19;
/// The maximum message size. This speaker does not advertise extended messages (RFC 8654).
pub(crate) const MESSAGE_BYTES_MAX: usize = 4_096;

const OPEN: u8 = 1;
const UPDATE: u8 = 2;
const NOTIFICATION: u8 = 3;
const KEEPALIVE: u8 = 4;
const ROUTE_REFRESH: u8 = 5;

/// A message from the router.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Message {
    Open(Open),
    /// The router's routes, which this speaker ignores.
    Update,
    Notification(Notification),
    Keepalive,
    /// A request to re-advertise all routes of a family (RFC 2918).
    RouteRefresh(Option<Family>),
}

impl Message {
    /// Parses the first message in `data` and returns it with its length, or `None` if it is incomplete.
    pub(crate) fn read(data: &[u8]) -> Result<Option<(Self, usize)>, Notification> {
        let Some((header, _)) = data.split_first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let [.., high, low, kind] = *header;
        if header[..MARKER.len()] != MARKER {
            return Err(Notification::new(1, 1, &[]));
        }
        let bytes = usize::from(u16::from_be_bytes([high, low]));
        let valid_lengths = match kind {
            OPEN => 29..=MESSAGE_BYTES_MAX,
            UPDATE | ROUTE_REFRESH => 23..=MESSAGE_BYTES_MAX,
            NOTIFICATION => 21..=MESSAGE_BYTES_MAX,
            KEEPALIVE => HEADER_BYTES..=HEADER_BYTES,
            _ => return Err(Notification::new(1, 3, &[kind])),
        };
        let bad_length = || Notification::new(1, 2, &[high, low]);
        if !valid_lengths.contains(&bytes) {
            return Err(bad_length());
        }
        let Some(body) = data.get(HEADER_BYTES..bytes) else { return Ok(None) };
        let message = match (kind, body) {
            (OPEN, _) => Self::Open(Open::read(body)?),
            (NOTIFICATION, _) => Self::Notification(Notification::read(body).ok_or_else(bad_length)?),
            (KEEPALIVE, _) => Self::Keepalive,
            (ROUTE_REFRESH, [high, low, ..]) => {
                Self::RouteRefresh(Family::from_afi(u16::from_be_bytes([*high, *low])))
            }
            _ => Self::Update,
        };
        Ok(Some((message, bytes)))
    }
}

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    // Every message that this speaker sends is within the size limit.
    let bytes = u16::try_from(HEADER_BYTES + body.len()).unwrap_or_default();
    [&MARKER[..], &bytes.to_be_bytes(), &[kind], body].concat()
}

pub(crate) fn open(open: &Open) -> Vec<u8> {
    message(OPEN, &open.body())
}

pub(crate) fn update(body: &[u8]) -> Vec<u8> {
    message(UPDATE, body)
}

pub(crate) fn notification(notification: &Notification) -> Vec<u8> {
    message(NOTIFICATION, &notification.body())
}

pub(crate) fn keepalive() -> Vec<u8> {
    message(KEEPALIVE, &[])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_waits_for_complete_message() {
        let encoded = [notification(&Notification::shutdown("")), keepalive()].concat();
        for end in 0..22 {
            assert_eq!(Message::read(&encoded[..end]), Ok(None));
        }
        let first = Message::Notification(Notification::new(6, 2, &[0]));
        assert_eq!(Message::read(&encoded), Ok(Some((first, 22))));
        assert_eq!(Message::read(&encoded[22..]), Ok(Some((Message::Keepalive, 19))));
    }

    #[test]
    fn route_refresh_parses_family() {
        for (number, family) in [(1, Some(Family::V4)), (2, Some(Family::V6)), (25, None)] {
            let parsed = Message::read(&message(ROUTE_REFRESH, &[0, number, 0, 1]));
            assert_eq!(parsed, Ok(Some((Message::RouteRefresh(family), 23))));
        }
    }

    #[test]
    fn malformed_headers_are_rejected() {
        let error_code = |change: fn(&mut Vec<u8>)| {
            let mut encoded = keepalive();
            change(&mut encoded);
            Message::read(&encoded).map_err(|error| (error.code, error.subcode)).unwrap_err()
        };
        assert_eq!(error_code(|encoded| encoded[15] = 0), (1, 1));
        assert_eq!(error_code(|encoded| encoded[17] = 20), (1, 2));
        assert_eq!(error_code(|encoded| encoded[18] = 9), (1, 3));
        assert_eq!(error_code(|encoded| encoded[18] = UPDATE), (1, 2));
        assert_eq!(error_code(|encoded| (encoded[16], encoded[18]) = (0x11, UPDATE)), (1, 2));
    }
}
