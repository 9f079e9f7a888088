//! Asks the kernel whether an nftables table exists. Running `nft` for that costs milliseconds of CPU time.

use std::{io, os::fd::AsRawFd as _};

use nix::{
    libc::{ENOENT, NLM_F_REQUEST, NLMSG_ERROR},
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};

/// `NFNL_SUBSYS_NFTABLES` and `NFT_MSG_GETTABLE`.
const GET_TABLE: u16 = (10 << 8) | 1;
const NFPROTO_INET: u8 = 1;
const NFTA_TABLE_NAME: u16 = 1;
/// The size of `struct nlmsghdr`.
const HEADER_BYTES: usize = 16;
const ATTRIBUTE_HEADER_BYTES: usize = 4;

/// Returns whether this thread's network namespace has a table of the `inet` family with this name.
pub(super) fn has_inet_table(name: &str) -> io::Result<bool> {
    let protocol = SockProtocol::NetlinkNetFilter;
    let socket = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
    send(socket.as_raw_fd(), &request(name)?, MsgFlags::empty())?;
    // The kernel has replied when `send` returns. An error message has its code after the header.
    let mut reply = [0; HEADER_BYTES + 4];
    recv(socket.as_raw_fd(), &mut reply, MsgFlags::MSG_DONTWAIT)?;
    let kind = u16::from_ne_bytes([reply[4], reply[5]]);
    if i32::from(kind) != NLMSG_ERROR {
        return Ok(true);
    }
    match -i32::from_ne_bytes([reply[16], reply[17], reply[18], reply[19]]) {
        ENOENT => Ok(false),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

fn request(name: &str) -> io::Result<Vec<u8>> {
    let attribute_bytes = u16::try_from(ATTRIBUTE_HEADER_BYTES + name.len() + 1).map_err(io::Error::other)?;
    let mut body = vec![NFPROTO_INET, 0, 0, 0];
    body.extend(attribute_bytes.to_ne_bytes());
    body.extend(NFTA_TABLE_NAME.to_ne_bytes());
    body.extend(name.as_bytes());
    body.resize((body.len() + 1).next_multiple_of(4), 0);

    let message_bytes = u32::try_from(HEADER_BYTES + body.len()).map_err(io::Error::other)?;
    let flags = u16::try_from(NLM_F_REQUEST).map_err(io::Error::other)?;
    let mut message = message_bytes.to_ne_bytes().to_vec();
    message.extend(GET_TABLE.to_ne_bytes());
    message.extend(flags.to_ne_bytes());
    message.resize(HEADER_BYTES, 0);
    message.extend(body);
    Ok(message)
}

#[cfg(test)]
mod tests {
    use std::{process::Command, thread};

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    #[test]
    #[ignore = "needs root, nft"]
    fn table_is_found_by_family_and_name() {
        let check = || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            for (table, expected) in [("ip firewalld", false), ("inet fire", false), ("inet firewalld", true)]
            {
                let status = Command::new("nft").arg(format!("add table {table}")).status().unwrap();
                assert!(status.success());

                assert_eq!(has_inet_table("firewalld").unwrap(), expected, "{table}");
            }
        };
        thread::spawn(check).join().unwrap();
    }
}
