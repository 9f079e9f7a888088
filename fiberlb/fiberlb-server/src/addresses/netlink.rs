//! Gives addresses to network interfaces, by rtnetlink(7).
//!
//! Each address is given for some seconds and has to be renewed. So one that a process leaves behind when it is killed goes by itself, and a
//! process that is stuck loses what others have taken over. An address that is there for another reason is never touched.

use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    os::fd::{AsRawFd as _, OwnedFd},
};

use nix::{
    libc::{
        AF_INET, AF_INET6, NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST,
    },
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};

const RTM_NEWADDR: u16 = 20;
const RTM_DELADDR: u16 = 21;
const RTM_GETADDR: u16 = 22;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_CACHEINFO: u16 = 6;
const IFA_FLAGS: u16 = 8;
/// Of IPv6: it is used at once, although another machine may still have it, and makes no route.
const NO_DETECTION_NO_ROUTE: u32 = 0x02 | 0x200;
/// It is there for good.
const PERMANENT: u32 = 0x80;
const HEADER_BYTES: usize = 16;
/// `struct ifaddrmsg`.
const HEAD_BYTES: usize = 8;
/// The kernel cuts long answers into pieces that are shorter.
const PIECE_BYTES_MAX: usize = 64 << 10;

/// Gives an address to an interface for so long; the kernel counts whole seconds. Fails with [`io::ErrorKind::AlreadyExists`] if the interface
/// has it already.
pub(super) fn add(interface: u32, address: IpAddr, lifetime_s: u32) -> io::Result<()> {
    ask(RTM_NEWADDR, NLM_F_CREATE | NLM_F_EXCL, interface, address, lifetime_s)
}

/// Lets an interface have an address for so long from now on, whether or not it has it.
pub(super) fn renew(interface: u32, address: IpAddr, lifetime_s: u32) -> io::Result<()> {
    ask(RTM_NEWADDR, NLM_F_CREATE | NLM_F_REPLACE, interface, address, lifetime_s)
}

/// Takes an address from an interface. That it is not there is no error.
pub(super) fn remove(interface: u32, address: IpAddr) -> io::Result<()> {
    match ask(RTM_DELADDR, 0, interface, address, 0) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => Ok(()),
        removed => removed,
    }
}

/// The addresses of an interface, and whether each of them goes if nobody renews it.
pub(super) fn list(interface: u32) -> io::Result<BTreeMap<IpAddr, bool>> {
    let flags = u16::try_from(NLM_F_REQUEST | NLM_F_DUMP).map_err(io::Error::other)?;
    // Without a family and an interface, it is a question for all of them.
    let kernel = tell(&message(RTM_GETADDR, flags, &[0; HEAD_BYTES]))?;
    let (mut found, mut piece) = (BTreeMap::new(), vec![0; PIECE_BYTES_MAX]);
    loop {
        let bytes = recv(kernel.as_raw_fd(), &mut piece, MsgFlags::empty())?;
        let mut rest = piece.get(..bytes).unwrap_or_default();
        while let Some((kind, body, behind)) = next(rest) {
            match kind {
                NLMSG_DONE => return Ok(found),
                NLMSG_ERROR => return outcome(rest).map(|()| found),
                _ => found.extend(address_at(interface, body)),
            }
            rest = behind;
        }
    }
}

/// The kind and the body of the first message, and what comes behind it.
fn next(messages: &[u8]) -> Option<(u16, &[u8], &[u8])> {
    let bytes = usize::try_from(u32::from_ne_bytes(messages.get(..4)?.try_into().ok()?)).ok()?;
    let kind = u16::from_ne_bytes(messages.get(4..6)?.try_into().ok()?);
    let behind = messages.get(bytes.next_multiple_of(4)..).unwrap_or_default();
    Some((kind, messages.get(HEADER_BYTES..bytes)?, behind))
}

/// What a message says of an address, if that is at this interface.
fn address_at(interface: u32, body: &[u8]) -> Option<(IpAddr, bool)> {
    let (head, mut attributes) = body.split_first_chunk::<HEAD_BYTES>()?;
    let index = u32::from_ne_bytes([head[4], head[5], head[6], head[7]]);
    let (mut address, mut flags) = (None, 0);
    while let Some((length, rest)) = attributes.split_first_chunk::<2>() {
        let bytes = usize::from(u16::from_ne_bytes(*length));
        let kind = u16::from_ne_bytes(rest.get(..2)?.try_into().ok()?);
        let data = attributes.get(4..bytes)?;
        match kind {
            // Both are the same, but for links between two.
            IFA_LOCAL => address = ip(data),
            IFA_ADDRESS => address = address.or_else(|| ip(data)),
            IFA_FLAGS => flags = u32::from_ne_bytes(data.try_into().ok()?),
            _ => {}
        }
        attributes = attributes.get(bytes.next_multiple_of(4)..).unwrap_or_default();
    }
    address.filter(|_| index == interface).map(|address| (address, flags & PERMANENT == 0))
}

fn ip(octets: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(octets).map(IpAddr::from);
    ipv4.or_else(|_| <[u8; 16]>::try_from(octets).map(IpAddr::from)).ok()
}

/// Sends a request and waits for the answer, which the kernel gives at once.
fn ask(kind: u16, flags: i32, interface: u32, address: IpAddr, lifetime_s: u32) -> io::Result<()> {
    let flags = u16::try_from(NLM_F_REQUEST | NLM_F_ACK | flags).map_err(io::Error::other)?;
    let kernel = tell(&request(kind, flags, interface, address, lifetime_s))?;
    let mut answer = [0; 1_024];
    let bytes = recv(kernel.as_raw_fd(), &mut answer, MsgFlags::empty())?;
    outcome(&answer[..bytes])
}

/// Sends a message, and returns where the answer will be.
fn tell(message: &[u8]) -> io::Result<OwnedFd> {
    let protocol = SockProtocol::NetlinkRoute;
    let kernel = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
    send(kernel.as_raw_fd(), message, MsgFlags::empty())?;
    Ok(kernel)
}

fn request(kind: u16, flags: u16, interface: u32, address: IpAddr, lifetime_s: u32) -> Vec<u8> {
    let (family, prefix, octets) = match address {
        IpAddr::V4(address) => (AF_INET, 32, address.octets().to_vec()),
        IpAddr::V6(address) => (AF_INET6, 128, address.octets().to_vec()),
    };
    // `struct ifaddrmsg`: no flags here, and valid everywhere.
    let mut body = vec![u8::try_from(family).unwrap_or_default(), prefix, 0, 0];
    body.extend(interface.to_ne_bytes());
    attribute(&mut body, IFA_LOCAL, &octets);
    attribute(&mut body, IFA_ADDRESS, &octets);
    if kind == RTM_NEWADDR {
        // `struct ifa_cacheinfo`: connections of our own never come from there, so it is preferred for 0 seconds.
        let times = [0, lifetime_s, 0, 0].map(u32::to_ne_bytes).concat();
        attribute(&mut body, IFA_CACHEINFO, &times);
        if address.is_ipv6() {
            attribute(&mut body, IFA_FLAGS, &NO_DETECTION_NO_ROUTE.to_ne_bytes());
        }
    }
    message(kind, flags, &body)
}

fn message(kind: u16, flags: u16, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(HEADER_BYTES + body.len()).unwrap_or_default();
    // `struct nlmsghdr`, without a number and a sender.
    [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], body].concat()
}

/// All attributes here have whole words, so none needs padding.
fn attribute(body: &mut Vec<u8>, kind: u16, data: &[u8]) {
    let length = u16::try_from(4 + data.len()).unwrap_or_default();
    body.extend(length.to_ne_bytes());
    body.extend(kind.to_ne_bytes());
    body.extend(data);
}

/// What the kernel has answered: an error's number, which is 0 if there is none.
fn outcome(answer: &[u8]) -> io::Result<()> {
    let kind = answer.get(4..6).and_then(|bytes| bytes.try_into().ok()).map(u16::from_ne_bytes);
    let code = answer.get(HEADER_BYTES..HEADER_BYTES + 4).and_then(|bytes| bytes.try_into().ok());
    match (kind, code.map(i32::from_ne_bytes)) {
        (Some(NLMSG_ERROR), Some(0)) => Ok(()),
        (Some(NLMSG_ERROR), Some(code)) => Err(io::Error::from_raw_os_error(-code)),
        _ => Err(io::Error::other("invalid response from the kernel")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_as_long_as_it_says() {
        for (address, length) in [("10.0.0.200", 16 + 8 + 8 + 8 + 20), ("fd00::1", 16 + 8 + 20 + 20 + 20 + 8)]
        {
            let request = request(RTM_NEWADDR, 0, 7, address.parse().unwrap(), 2);
            assert_eq!(request.len(), length);
            assert_eq!(request[..4], u32::try_from(length).unwrap().to_ne_bytes());
        }
    }

    #[test]
    fn addresses_are_read_as_they_are_given() {
        let address = "fd00::1".parse().unwrap();
        let request = request(RTM_NEWADDR, 0, 7, address, 2);
        let (kind, body, behind) = next(&request).unwrap();
        assert_eq!((kind, behind.len()), (RTM_NEWADDR, 0));
        assert_eq!((address_at(7, body), address_at(8, body)), (Some((address, true)), None));
        assert!(next(&request[..request.len() - 1]).is_none());
    }

    #[test]
    fn loopback_is_there_for_good() {
        let loopback = list(1).unwrap();
        assert_eq!(loopback.get(&IpAddr::from([127, 0, 0, 1])), Some(&false));
    }

    #[test]
    fn kernel_says_what_went_wrong() {
        let answer =
            |code: i32| [&[0; 4][..], &NLMSG_ERROR.to_ne_bytes(), &[0; 10], &code.to_ne_bytes()].concat();
        outcome(&answer(0)).unwrap();
        assert_eq!(outcome(&answer(-17)).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert!(outcome(&[]).is_err());
    }
}
