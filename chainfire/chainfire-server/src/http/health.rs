//! The health endpoints of etcd: `/health` in JSON, and `/livez` and `/readyz` with individual checks.
//!
//! A node that is quarantined, or was removed, is not well, and says why. It lives all the same: to start it again would
//! change nothing.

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

use super::Source;
use crate::{api::Api, service::maintenance::is_learner, status};

/// A read that takes longer is none that a client would wait for; etcd gives it as long.
const READ_AT_MOST: Duration = Duration::from_secs(5);
const LIVE: &[Check] = &[Check::Storage];
const READY: &[Check] = &[Check::Corruption, Check::Trust, Check::Storage, Check::Quorum, Check::Vote];

/// What `/health` says.
#[derive(Debug, Serialize)]
struct Health {
    health: &'static str,
    reason: String,
}

/// What can be asked by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    /// No replica was found to be corrupt.
    Corruption,
    /// This replica is a member's, and to be trusted.
    Trust,
    /// It can be read.
    Storage,
    /// It can find out what the newest revision is.
    Quorum,
    /// It votes: one that learns may be far behind, and the cluster can do without it.
    Vote,
}

/// `?serializable=true`: of this node alone; `?exclude=NOSPACE`: whatever that alarm says.
pub(super) async fn health(State(source): State<Source>, RawQuery(query): RawQuery) -> Response {
    let query = query.unwrap_or_default();
    let excluded: Vec<_> = values(&query, "exclude").collect();
    let is_serializable = values(&query, "serializable").next() == Some("true");
    match problem(&source.api, &excluded, is_serializable).await {
        None => told(StatusCode::OK, &Health { health: "true", reason: String::new() }),
        Some(reason) => told(StatusCode::SERVICE_UNAVAILABLE, &Health { health: "false", reason }),
    }
}

/// Whether it is of use to start the process again: no, if this answers.
pub(super) async fn livez(source: State<Source>, RawQuery(query): RawQuery) -> Response {
    checked(&source.api, LIVE, &query.unwrap_or_default()).await
}

/// Whether clients are served.
pub(super) async fn readyz(source: State<Source>, RawQuery(query): RawQuery) -> Response {
    checked(&source.api, READY, &query.unwrap_or_default()).await
}

pub(super) async fn livez_one(source: State<Source>, Path(name): Path<String>) -> Response {
    named(&source.api, LIVE, &name).await
}

pub(super) async fn readyz_one(source: State<Source>, Path(name): Path<String>) -> Response {
    named(&source.api, READY, &name).await
}

/// The values of one parameter. Those that mean something here have no letters that would be escaped.
fn values<'a>(query: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.filter(move |(found, _)| *found == name).map(|(_, value)| value)
}

fn told(code: StatusCode, health: &Health) -> Response {
    match serde_json::to_string(health) {
        Ok(text) => (code, text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// What is wrong, in etcd's words where it has some.
async fn problem(api: &Api, excluded: &[&str], is_serializable: bool) -> Option<String> {
    if let Err(reason) = Check::Trust.made(api).await {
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
    Check::Quorum.made(api).await.err().map(|words| range_error(&words))
}

fn range_error(words: &str) -> String {
    format!("RANGE ERROR:{words}")
}

async fn checked(api: &Api, checks: &[Check], query: &str) -> Response {
    let excluded: Vec<_> = values(query, "exclude").collect();
    let (mut lines, mut code) = (String::new(), StatusCode::OK);
    for check in checks.iter().filter(|check| !excluded.contains(&check.name())) {
        match check.made(api).await {
            Ok(()) => lines += &format!("[+]{} ok\n", check.name()),
            Err(reason) => {
                lines += &format!("[-]{} failed: {reason}\n", check.name());
                code = StatusCode::SERVICE_UNAVAILABLE;
            }
        }
    }
    match code {
        StatusCode::OK if values(query, "verbose").next().is_none() => "ok\n".into_response(),
        StatusCode::OK => (lines + "ok\n").into_response(),
        failed => (failed, lines).into_response(),
    }
}

async fn named(api: &Api, checks: &[Check], name: &str) -> Response {
    match checks.iter().find(|check| check.name() == name) {
        Some(check) => checked(api, &[*check], "").await,
        None => (StatusCode::NOT_FOUND, "404 page not found\n").into_response(),
    }
}

impl Check {
    /// etcd's name for it; it has none for the second.
    fn name(self) -> &'static str {
        match self {
            Self::Corruption => "data_corruption",
            Self::Trust => "trusted_member",
            Self::Storage => "serializable_read",
            Self::Quorum => "linearizable_read",
            Self::Vote => "non_learner",
        }
    }

    /// Makes the check.
    ///
    /// # Errors
    /// What is wrong.
    async fn made(self, api: &Api) -> Result<(), String> {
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
            Self::Quorum => match timeout(READ_AT_MOST, api.read_index()).await {
                Ok(read) => read.map_err(|status| status.message().to_owned()),
                Err(_elapsed) => Err("etcdserver: request timed out".to_owned()),
            },
            Self::Vote if is_learner(&api.hosted.group.status()) => Err("it does not vote yet".to_owned()),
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
        assert_eq!(values(query, "exclude").collect::<Vec<_>>(), ["NOSPACE", "CORRUPT"]);
        assert_eq!(values(query, "verbose").collect::<Vec<_>>(), [""]);
        assert_eq!(values("", "exclude").count(), 0);
    }
}
