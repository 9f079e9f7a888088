//! The process's file descriptor limit.
//!
//! A process starts with a soft limit, usually 1,024, and may raise it to its hard limit, usually hundreds of
//! thousands. The soft limit protects programs that call `select`, which ours do not. The resulting limit
//! caps the number of connections, so that clients cannot use up the descriptors that storage needs.

use std::io;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// A lower limit reduces the process's capacity and causes a warning.
const RECOMMENDED_LIMIT: u64 = 4_096;

/// Returns the current soft limit on open files.
#[must_use]
pub fn limit() -> u64 {
    // The call fails only where the system has no such limit.
    getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(soft, _hard)| soft)
}

/// Raises the soft limit to the hard limit, and warns if it is still low.
pub(crate) fn raise() {
    let result = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_soft, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard))
        .map_err(io::Error::from);
    if let Err(error) = result {
        tracing::warn!(%error, "the limit of open files could not be raised");
    }
    let limit = limit();
    if limit < RECOMMENDED_LIMIT {
        tracing::warn!(
            limit,
            enough = RECOMMENDED_LIMIT,
            "the open file limit is low, so this process uses fewer connections and a shorter log; raise \
             LimitNOFILE= of its systemd service, --ulimit nofile= of its container, or ulimit -n"
        );
    }
}

/// Returns the connection limit per port: `configured`, lowered if necessary to fit the file limit.
pub(crate) fn connections_max(configured: u32, ports: u32) -> u32 {
    fit_to_limit(limit(), configured, ports)
}

/// Connections may use half of the file descriptors, divided evenly between the ports.
fn fit_to_limit(limit: u64, configured: u32, ports: u32) -> u32 {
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
    fn connections_use_at_most_half_of_file_limit() {
        assert_eq!(fit_to_limit(524_288, 1_024, 1), 1_024);
        assert_eq!(fit_to_limit(1_024, 1_024, 1), 512);
        assert_eq!(fit_to_limit(1_024, 1_024, 2), 256);
        assert_eq!(fit_to_limit(u64::MAX, 1_024, 2), 1_024);
    }

    #[test]
    fn raises_soft_limit_to_hard_limit() {
        raise();
        let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        assert_eq!((soft, limit()), (hard, hard));
    }
}
