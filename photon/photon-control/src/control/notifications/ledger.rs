//! Records which channel has been told of which problem. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Entity;
use photon_join_proto::cloud::Problem;
use serde::{Deserialize, Serialize};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// With [`TEXT_BYTES_MAX`], this keeps the ledger within one record.
const INCIDENTS_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 500;

/// A notification, as a webhook receives it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Event {
    pub(super) id: String,
    /// Shared by the beginning and the end of a problem.
    pub(super) incident: String,
    pub(super) event: String,
    pub(super) kind: String,
    pub(super) subject: String,
    pub(super) severity: String,
    pub(super) message: String,
    pub(super) fix: String,
    pub(super) node: String,
    pub(super) time: String,
}

impl Event {
    fn new(event: &str, problem: &Problem, node: &str, now_ms: u64) -> Self {
        let incident = format!("{:032x}", rand::random::<u128>());
        Self {
            id: format!("{incident}.{event}"),
            incident,
            event: event.to_owned(),
            kind: one_line(&problem.kind),
            subject: one_line(&problem.subject),
            severity: problem.severity.clone(),
            message: one_line(&problem.message),
            fix: one_line(&problem.fix),
            node: node.to_owned(),
            time: format_time(now_ms),
        }
    }

    pub(super) fn test(node: &str, now_ms: u64) -> Self {
        let problem = Problem {
            kind: "test".to_owned(),
            subject: node.to_owned(),
            severity: "info".to_owned(),
            message: "this channel works".to_owned(),
            ..Problem::default()
        };
        Self::new("test", &problem, node, now_ms)
    }

    pub(super) fn title(&self) -> String {
        let state = if self.event == "ended" { "resolved" } else { &self.severity };
        format!("[PhotonCloud] {state}: {} ({})", self.kind, self.subject)
    }
}

/// One occurrence of a problem.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Incident {
    problem_id: String,
    began: Event,
    end_time: Option<String>,
    /// How many of the two events each channel has accepted.
    delivered: BTreeMap<String, usize>,
}

impl Incident {
    fn events(&self) -> impl Iterator<Item = Event> {
        let ended = self.end_time.clone().map(|time| Event {
            id: format!("{}.ended", self.began.incident),
            event: "ended".to_owned(),
            time,
            ..self.began.clone()
        });
        [self.began.clone()].into_iter().chain(ended)
    }

    fn absorb(&mut self, other: &Self) {
        self.end_time = self.end_time.take().or_else(|| other.end_time.clone());
        for (channel, count) in &other.delivered {
            let own = self.delivered.entry(channel.clone()).or_default();
            *own = (*own).max(*count);
        }
    }
}

/// The incidents that last, or that some channel has yet to hear of.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Ledger {
    /// Oldest first.
    incidents: Vec<Incident>,
    /// The error of each channel whose last delivery failed.
    pub(super) failures: BTreeMap<String, String>,
}

impl Entity for Ledger {
    const KIND: &'static str = "NotificationLedger";
    const SCHEMA: u32 = 1;
}

impl Ledger {
    /// Begins and ends incidents. `may_end` says whether the absence of a problem is evidence.
    pub(super) fn observe(
        &mut self,
        problems: &[Problem],
        may_end: impl Fn(&str) -> bool,
        node: &str,
        now_ms: u64,
    ) {
        for incident in &mut self.incidents {
            if may_end(&incident.problem_id)
                && problems.iter().all(|problem| problem.id != incident.problem_id)
            {
                incident.end_time.get_or_insert_with(|| format_time(now_ms));
            }
        }
        for problem in problems {
            // A warning that becomes an error is announced again.
            let covers = |incident: &Incident| {
                incident.problem_id == problem.id
                    && incident.end_time.is_none()
                    && (incident.began.severity == "error" || incident.began.severity == problem.severity)
            };
            if !self.incidents.iter().any(covers) {
                self.incidents.push(Incident {
                    problem_id: problem.id.clone(),
                    began: Event::new("began", problem, node, now_ms),
                    end_time: None,
                    delivered: BTreeMap::new(),
                });
            }
        }
    }

    /// Addresses the lasting incidents to all channels, and forgets removed channels and finished incidents.
    pub(super) fn address(&mut self, channels: &BTreeSet<String>) {
        for incident in &mut self.incidents {
            incident.delivered.retain(|name, _| channels.contains(name));
            for name in channels.iter().filter(|_| incident.end_time.is_none()) {
                incident.delivered.entry(name.clone()).or_default();
            }
        }
        self.incidents.retain(|incident| incident.delivered.values().any(|count| *count < 2));
        while self.incidents.len() > INCIDENTS_MAX {
            // Only a failing channel loses notifications. Otherwise the newest problems wait.
            let is_stuck = |incident: &Incident| {
                incident.end_time.is_some()
                    && incident
                        .delivered
                        .iter()
                        .all(|(name, count)| *count == 2 || self.failures.contains_key(name))
            };
            let position = self.incidents.iter().position(is_stuck);
            self.incidents.remove(position.unwrap_or(self.incidents.len() - 1));
        }
    }

    /// Returns the events that a channel has not accepted yet.
    pub(super) fn pending(&self, channel: &str) -> Vec<Event> {
        let addressed =
            self.incidents.iter().filter_map(|incident| Some((incident, incident.delivered.get(channel)?)));
        addressed.flat_map(|(incident, count)| incident.events().skip(*count)).collect()
    }

    /// Records that a channel has accepted its next event.
    pub(super) fn confirm(&mut self, channel: &str, event: &Event) {
        let incident = self.incidents.iter_mut().find(|incident| incident.began.incident == event.incident);
        if let Some(count) = incident.and_then(|incident| incident.delivered.get_mut(channel)) {
            *count += 1;
        }
    }

    /// Combines two ledgers that both descend from `base`.
    pub(super) fn merge(base: &Self, own: &Self, other: &Self) -> Self {
        if own == base {
            return other.clone();
        }
        if other == base {
            return own.clone();
        }
        // An incident that one side has finished may return. That repeats an event, and loses none.
        let mut merged = other.clone();
        for incident in own.incidents.iter().filter(|incident| !base.incidents.contains(incident)) {
            match merged.incidents.iter_mut().find(|known| known.began.id == incident.began.id) {
                Some(known) => known.absorb(incident),
                None => merged.incidents.push(incident.clone()),
            }
        }
        merged
    }
}

/// Bounds a text that may quote users or remote servers, and replaces its control characters.
pub(super) fn one_line(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace(char::is_control, " ")
}

fn format_time(unix_ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp((unix_ms / 1_000).cast_signed());
    time.ok().and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(name: &str, severity: &str) -> Problem {
        Problem {
            id: name.to_owned(),
            kind: name.to_owned(),
            severity: severity.to_owned(),
            ..Problem::default()
        }
    }

    fn observe(ledger: &mut Ledger, problems: &[Problem]) {
        ledger.observe(problems, |_| true, "a", 0);
        ledger.address(&["hook".to_owned(), "mail".to_owned()].into());
    }

    fn deliver(ledger: &mut Ledger, channel: &str) -> Vec<String> {
        let events = ledger.pending(channel);
        events.iter().for_each(|event| ledger.confirm(channel, event));
        events.iter().map(|event| format!("{} {}", event.kind, event.event)).collect()
    }

    #[test]
    fn channel_that_was_down_gets_the_same_events_in_order() {
        let mut ledger = Ledger::default();
        observe(&mut ledger, &[problem("disk", "error")]);
        let first = ledger.pending("hook");
        assert_eq!(deliver(&mut ledger, "hook"), ["disk began"]);
        observe(&mut ledger, &[]);
        observe(&mut ledger, &[problem("disk", "error")]);

        assert_eq!(ledger.pending("mail")[0], first[0]);
        assert_ne!(ledger.pending("mail")[2].id, first[0].id);
        assert_eq!(deliver(&mut ledger, "mail"), ["disk began", "disk ended", "disk began"]);
        assert_eq!(deliver(&mut ledger, "hook"), ["disk ended", "disk began"]);
    }

    #[test]
    fn lasting_problem_is_repeated_only_when_it_gets_worse() {
        let mut ledger = Ledger::default();
        for (severity, count) in [("warning", 1), ("warning", 0), ("error", 1), ("warning", 0), ("error", 0)]
        {
            observe(&mut ledger, &[problem("quorum", severity)]);
            ledger.observe(&[], |_| false, "restarted", 0);
            assert_eq!(deliver(&mut ledger, "hook").len(), count);
        }
    }

    #[test]
    fn problems_of_both_sides_of_a_partition_end_afterwards() {
        let mut base = Ledger::default();
        observe(&mut base, &[problem("old", "error")]);
        deliver(&mut base, "hook");
        let [own, other] = ["minority", "majority"].map(|name| {
            let mut side = base.clone();
            observe(&mut side, &[problem("old", "error"), problem(name, "error")]);
            deliver(&mut side, "hook");
            side
        });

        let mut merged = Ledger::merge(&base, &own, &other);
        observe(&mut merged, &[]);

        assert_eq!(deliver(&mut merged, "hook"), ["old ended", "majority ended", "minority ended"]);
    }

    #[test]
    fn dead_channel_neither_fills_the_ledger_nor_stops_the_others() {
        let mut ledger = Ledger::default();
        ledger.failures.insert("mail".to_owned(), "refused".to_owned());
        for number in 0..INCIDENTS_MAX + 20 {
            observe(&mut ledger, &[problem(&number.to_string(), "error")]);
            assert_eq!(deliver(&mut ledger, "hook").last(), Some(&format!("{number} began")));
        }
        assert_eq!(ledger.incidents.len(), INCIDENTS_MAX);
    }
}
