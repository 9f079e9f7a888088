//! etcd's health endpoints: `/health` in JSON, and `/livez` and `/readyz` with individual checks.
//!
//! A quarantined or removed node is unhealthy and reports why. It still passes `/livez`, because a restart
//! would not help.

use std::time::Duration;

use axum::{
    extract::{Path, RawQuery, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use chainfire_proto::etcdserverpb::AlarmType;
use flaredb_node::REMOVED;
use serde::Serialize;
use tokio::time::timeout;

use super::HttpState;
use crate::{api::Api, service::maintenance::is_learner, status};

/// Timeout of the linearizable read check. Matches etcd.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const LIVE: &[Check] = &[Check::Storage];
const READY: &[Check] = &[Check::Corruption, Check::Trust, Check::Storage, Check::Quorum, Check::Vote];

/// The response body of `/health`.
#[derive(Debug, Serialize)]
struct Health {
    health: &'static str,
    reason: String,
}

/// An individual health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    /// No replica was found to be corrupt.
    Corruption,
    /// This replica has not been removed or quarantined.
    Trust,
    /// The local store is readable.
    Storage,
    /// A linearizable read succeeds.
    Quorum,
    /// This member is a voter. A learner may be far behind and is not needed for quorum.
    Vote,
}

/// Handles `/health`. `?serializable=true` checks only this node, and `?exclude=NOSPACE` ignores that alarm.
pub(super) async fn health(State(state): State<HttpState>, RawQuery(query): RawQuery) -> Response {
    let query = query.unwrap_or_default();
    let excluded: Vec<_> = query_values(&query, "exclude").collect();
    let is_serializable = query_values(&query, "serializable").next() == Some("true");
    match problem(&state.api, &excluded, is_serializable).await {
        None => json_response(StatusCode::OK, &Health { health: "true", reason: String::new() }),
        Some(reason) => json_response(StatusCode::SERVICE_UNAVAILABLE, &Health { health: "false", reason }),
    }
}

/// The liveness probe. Success means that the process needs no restart.
pub(super) async fn livez(state: State<HttpState>, RawQuery(query): RawQuery) -> Response {
    run_checks(&state.api, LIVE, &query.unwrap_or_default()).await
}

/// The readiness probe. Success means that the node can serve clients.
pub(super) async fn readyz(state: State<HttpState>, RawQuery(query): RawQuery) -> Response {
    run_checks(&state.api, READY, &query.unwrap_or_default()).await
}

pub(super) async fn livez_one(state: State<HttpState>, Path(name): Path<String>) -> Response {
    run_named_check(&state.api, LIVE, &name).await
}

pub(super) async fn readyz_one(state: State<HttpState>, Path(name): Path<String>) -> Response {
    run_named_check(&state.api, READY, &name).await
}

/// Returns all values of a query parameter. No supported value needs percent-decoding.
fn query_values<'a>(query: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.filter(move |(key, _)| *key == name).map(|(_, value)| value)
}

fn json_response(code: StatusCode, health: &Health) -> Response {
    match serde_json::to_string(health) {
        Ok(text) => (code, text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Returns why the node is unhealthy, using etcd's message where one exists.
async fn problem(api: &Api, excluded: &[&str], is_serializable: bool) -> Option<String> {
    if let Err(reason) = Check::Trust.run(api).await {
        return Some(reason);
    }
    let alarms = match api.known_alarms(&api.hosted.group.status()) {
        Ok(alarms) => alarms,
        Err(status) => return Some(range_error(status.message())),
    };
    let names = alarms.iter().map(|alarm| alarm.alarm().as_str_name());
    if let Some(name) = names.into_iter().find(|name| !excluded.contains(name)) {
        return Some(format!("ALARM {name}"));
    }
    if is_serializable {
        return None;
    }
    if api.leadership.borrow().leader.is_none() {
        return Some("RAFT NO LEADER".to_owned());
    }
    Check::Quorum.run(api).await.err().map(|message| range_error(&message))
}

fn range_error(message: &str) -> String {
    format!("RANGE ERROR:{message}")
}

async fn run_checks(api: &Api, checks: &[Check], query: &str) -> Response {
    let excluded: Vec<_> = query_values(query, "exclude").collect();
    let mut lines = String::new();
    let mut code = StatusCode::OK;
    for check in checks.iter().filter(|check| !excluded.contains(&check.name())) {
        match check.run(api).await {
            Ok(()) => lines += &format!("[+]{} ok\n", check.name()),
            Err(reason) => {
                lines += &format!("[-]{} failed: {reason}\n", check.name());
                code = StatusCode::SERVICE_UNAVAILABLE;
            }
        }
    }
    match code {
        StatusCode::OK if query_values(query, "verbose").next().is_none() => "ok\n".into_response(),
        StatusCode::OK => (lines + "ok\n").into_response(),
        failed => (failed, lines).into_response(),
    }
}

async fn run_named_check(api: &Api, checks: &[Check], name: &str) -> Response {
    match checks.iter().find(|check| check.name() == name) {
        Some(check) => run_checks(api, &[*check], "").await,
        None => (StatusCode::NOT_FOUND, "404 page not found\n").into_response(),
    }
}

impl Check {
    /// The check's name. All but `trusted_member` match etcd's.
    fn name(self) -> &'static str {
        match self {
            Self::Corruption => "data_corruption",
            Self::Trust => "trusted_member",
            Self::Storage => "serializable_read",
            Self::Quorum => "linearizable_read",
            Self::Vote => "non_learner",
        }
    }

    /// Runs the check, returning the reason on failure.
    async fn run(self, api: &Api) -> Result<(), String> {
        match self {
            Self::Corruption => match api.store.alarms() {
                Ok(alarms) if alarms.iter().any(|alarm| alarm.alarm() == AlarmType::Corrupt) => {
                    Err("alarm activated: CORRUPT".to_owned())
                }
                _ => Ok(()),
            },
            Self::Trust if api.hosted.group.was_removed() => Err(REMOVED.to_owned()),
            Self::Trust => api.quarantine.check().map_err(|error| error.to_string()),
            Self::Storage => match api.store.alarms() {
                Ok(_) => Ok(()),
                Err(error) => Err(status::unreadable(error).message().to_owned()),
            },
            Self::Quorum => match timeout(READ_TIMEOUT, api.read_index()).await {
                Ok(result) => result.map_err(|status| status.message().to_owned()),
                Err(_elapsed) => Err("etcdserver: request timed out".to_owned()),
            },
            Self::Vote if is_learner(&api.hosted.group.status()) => {
                Err("this member is still a learner".to_owned())
            }
            Self::Vote => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_found_by_name() {
        let query = "serializable=true&exclude=NOSPACE&exclude=CORRUPT&verbose";
        assert_eq!(query_values(query, "exclude").collect::<Vec<_>>(), ["NOSPACE", "CORRUPT"]);
        assert_eq!(query_values(query, "verbose").collect::<Vec<_>>(), [""]);
        assert_eq!(query_values("", "exclude").count(), 0);
    }
}
