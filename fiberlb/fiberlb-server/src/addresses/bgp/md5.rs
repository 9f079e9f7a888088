//! TCP MD5 signatures (RFC 2385): the kernel signs every outgoing segment with a password, and drops incoming
//! ones without a valid signature.
//!
//! The socket option has no safe binding. The call is sound because the kernel only reads the given length
//! from a live buffer.
#![expect(unsafe_code, reason = "TCP_MD5SIG has no safe binding")]

use std::{
    io,
    net::IpAddr,
    os::fd::{AsRawFd as _, BorrowedFd},
};

use nix::libc::{self, AF_INET, AF_INET6, IPPROTO_TCP, TCP_MD5SIG};
use photon_runtime::Secret;
use zeroize::Zeroizing;

/// The size of `struct tcp_md5sig` (linux/tcp.h). Its layout is a `sockaddr_storage`, flags, the key length,
/// an interface index, and the key.
const OPTION_BYTES: usize = 216;
const KEY_LENGTH_OFFSET: usize = 130;
const KEY_OFFSET: usize = 136;

/// Sets the password for `router` on a socket that is not connected yet.
pub(super) fn set_password(socket: BorrowedFd<'_>, router: IpAddr, password: &Secret) -> io::Result<()> {
    let option = option(router, password.expose().as_bytes())?;
    let bytes = libc::socklen_t::try_from(option.len()).map_err(io::Error::other)?;
    // SAFETY: the pointer and the length are those of `option`, which lives until the call returns.
    let status = unsafe {
        libc::setsockopt(socket.as_raw_fd(), IPPROTO_TCP, TCP_MD5SIG, option.as_ptr().cast(), bytes)
    };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn option(router: IpAddr, password: &[u8]) -> io::Result<Zeroizing<[u8; OPTION_BYTES]>> {
    let mut option = Zeroizing::new([0; OPTION_BYTES]);
    let too_long = || io::Error::new(io::ErrorKind::InvalidInput, "the password is too long");
    option.get_mut(KEY_OFFSET..KEY_OFFSET + password.len()).ok_or_else(too_long)?.copy_from_slice(password);
    let length = u16::try_from(password.len()).map_err(io::Error::other)?;
    option[KEY_LENGTH_OFFSET..KEY_LENGTH_OFFSET + 2].copy_from_slice(&length.to_ne_bytes());
    // `struct sockaddr_in` or `sockaddr_in6`. The kernel ignores the port.
    let family = if router.is_ipv4() { AF_INET } else { AF_INET6 };
    let family = u16::try_from(family).map_err(io::Error::other)?;
    option[..2].copy_from_slice(&family.to_ne_bytes());
    match router {
        IpAddr::V4(router) => option[4..8].copy_from_slice(&router.octets()),
        IpAddr::V6(router) => option[8..24].copy_from_slice(&router.octets()),
    }
    Ok(option)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn option_matches_kernel_layout() {
        let option = option("10.0.0.1".parse().unwrap(), b"hunter2").unwrap();
        assert_eq!(option[..8], [&2_u16.to_ne_bytes()[..], &[0, 0, 10, 0, 0, 1]].concat());
        assert_eq!(option[128..136], [&[0, 0][..], &7_u16.to_ne_bytes(), &[0; 4]].concat());
        assert_eq!(option[136..144], *b"hunter2\0");
        let longest = [b'x'; 80];
        assert_eq!(super::option("fd00::1".parse().unwrap(), &longest).unwrap()[8..10], [0xfd, 0]);
        assert!(super::option("fd00::1".parse().unwrap(), &[b'x'; 81]).is_err());
    }
}
