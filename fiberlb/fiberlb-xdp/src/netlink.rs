//! Asks the kernel where packets go, by rtnetlink(7).

use std::{io, os::fd::AsRawFd as _};

use nix::{
    libc::{NLM_F_ACK, NLM_F_REQUEST},
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};

const NLMSG_ERROR: u16 = 2;
const HEADER_BYTES: usize = 16;
const ATTRIBUTE_BYTES: usize = 4;
/// An answer about one interface is some thousand bytes long, and others are shorter.
const ANSWER_BYTES_MAX: usize = 16_384;

/// Sends a question, and returns the body of the answer.
pub(crate) fn ask(kind: u16, body: &[u8]) -> io::Result<Vec<u8>> {
    let answer = exchange(kind, 0, body)?;
    match outcome(&answer) {
        Some(Ok(())) => Err(io::Error::other("the kernel has answered nothing")),
        Some(Err(error)) => Err(error),
        None => Ok(answer.get(HEADER_BYTES..).unwrap_or_default().to_vec()),
    }
}

/// Sends an order.
pub(crate) fn order(kind: u16, flags: i32, body: &[u8]) -> io::Result<()> {
    let answer = exchange(kind, NLM_F_ACK | flags, body)?;
    outcome(&answer).unwrap_or_else(|| Err(io::Error::other("invalid response from the kernel")))
}

fn exchange(kind: u16, flags: i32, body: &[u8]) -> io::Result<Vec<u8>> {
    let flags = u16::try_from(NLM_F_REQUEST | flags).map_err(io::Error::other)?;
    let bytes = u32::try_from(HEADER_BYTES + body.len()).map_err(io::Error::other)?;
    // `struct nlmsghdr`, without a number and a sender.
    let head = [&bytes.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8]].concat();
    let protocol = SockProtocol::NetlinkRoute;
    let kernel = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
    send(kernel.as_raw_fd(), &[&head, body].concat(), MsgFlags::empty())?;
    let mut answer = vec![0; ANSWER_BYTES_MAX];
    let bytes = recv(kernel.as_raw_fd(), &mut answer, MsgFlags::empty())?;
    answer.truncate(bytes);
    Ok(answer)
}

/// How an order has ended; `None`: the answer holds something else.
fn outcome(answer: &[u8]) -> Option<io::Result<()>> {
    let kind = u16::from_ne_bytes(answer.get(4..6)?.try_into().ok()?);
    let code = i32::from_ne_bytes(answer.get(HEADER_BYTES..HEADER_BYTES + 4)?.try_into().ok()?);
    (kind == NLMSG_ERROR)
        .then(|| if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code.saturating_neg())) })
}

/// Adds an attribute. Its data has whole words.
pub(crate) fn push(body: &mut Vec<u8>, kind: u16, data: &[u8]) {
    let bytes = u16::try_from(ATTRIBUTE_BYTES + data.len()).unwrap_or_default();
    body.extend(bytes.to_ne_bytes());
    body.extend(kind.to_ne_bytes());
    body.extend(data);
}

/// The data of an attribute, among those that begin there.
pub(crate) fn find(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let bytes = usize::from(u16::from_ne_bytes(attributes.get(..2)?.try_into().ok()?));
        let found = u16::from_ne_bytes(attributes.get(2..4)?.try_into().ok()?);
        let data = attributes.get(ATTRIBUTE_BYTES..bytes)?;
        if found == kind {
            return Some(data);
        }
        attributes = attributes.get(bytes.next_multiple_of(4)..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attribute_is_found_behind_others() {
        let mut attributes = Vec::new();
        push(&mut attributes, 1, &[1, 2, 3, 4]);
        push(&mut attributes, 2, &[5, 6, 7, 8]);
        assert_eq!(find(&attributes, 2), Some(&[5, 6, 7, 8][..]));
        assert_eq!(find(&attributes, 3), None);
        // One that would never end.
        assert_eq!(find(&[0; 8], 3), None);
    }

    #[test]
    fn kernel_says_what_went_wrong() {
        let answer =
            |kind: u16, code: i32| [&[0; 4][..], &kind.to_ne_bytes(), &[0; 10], &code.to_ne_bytes()].concat();
        outcome(&answer(NLMSG_ERROR, 0)).unwrap().unwrap();
        let refused = outcome(&answer(NLMSG_ERROR, -2)).unwrap().unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::NotFound);
        assert!(outcome(&answer(24, 0)).is_none());
    }
}
