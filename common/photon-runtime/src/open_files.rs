//! The process's limit of open files and connections.
//!
//! Every process starts with a soft limit, usually 1,024, and may raise it to its hard limit, usually hundreds of thousands.
//! The soft one protects programs that call `select`, which ours do not. What the limit is in the end bounds the connections,
//! so that clients never take the files from those who keep the data.

use std::io;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// With fewer, something is smaller than it could be.
const ENOUGH: u64 = 4_096;

/// How many the process may have now.
#[must_use]
pub fn limit() -> u64 {
    // The call fails only where the system has no such limit.
    getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _hard)| soft)
}

/// Raises the limit as far as the process may, and says so where that is not far.
pub(crate) fn raise() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_soft, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard))
        .map_err(io::Error::from);
    if let Err(error) = raised {
        tracing::warn!(%error, "the limit of open files could not be raised");
    }
    let limit = limit();
    if limit < ENOUGH {
        tracing::warn!(
            limit,
            enough = ENOUGH,
            "the open file limit is low, so this process uses fewer connections and a shorter log; raise \
             LimitNOFILE= of its systemd service, --ulimit nofile= of its container, or ulimit -n"
        );
    }
}

/// Connections that each of `ports` may have, where `configured` are wanted.
pub(crate) fn connections_max(configured: u32, ports: u32) -> u32 {
    within(limit(), configured, ports)
}

/// Half of what may be open is for connections.
fn within(limit: u64, configured: u32, ports: u32) -> u32 {
    let share = u32::try_from(limit / 2).unwrap_or(u32::MAX) / ports.max(1);
    if share < configured {
        tracing::warn!(
            configured,
            connections_max = share,
            "server.connections_max is lowered to fit the open file limit"
        );
    }
    configured.min(share)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_half_of_the_files_to_the_data() {
        assert_eq!(within(524_288, 1_024, 1), 1_024);
        assert_eq!(within(1_024, 1_024, 1), 512);
        assert_eq!(within(1_024, 1_024, 2), 256);
        assert_eq!(within(u64::MAX, 1_024, 2), 1_024);
    }

    #[test]
    fn limit_is_raised_to_the_hard_one() {
        raise();
        let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        assert_eq!((soft, limit()), (hard, hard));
    }
}
