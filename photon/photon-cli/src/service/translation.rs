//! Between what people type and what an API has: its fields as options, the list of what is there in place of what is not, and commands that
//! can be typed as they are shown.

use std::borrow::Cow;

use anyhow::{Context as _, Result};
use tonic::{Code, Response, Status};

/// How a service's API and its commands call the same things.
#[derive(Debug)]
pub(crate) struct Translation {
    /// What its commands begin with, behind `photon`.
    pub(crate) verb: &'static str,
    /// The API's fields, and what is typed for them.
    pub(crate) fields: &'static [(&'static str, &'static str)],
    /// Of these, the ones that the refusal of another field may name.
    pub(crate) measures: &'static [&'static str],
    /// How the service begins to say that something is not there, and the command that shows what is.
    pub(crate) lists: &'static [(&'static str, &'static str)],
}

impl Translation {
    /// What a call was answered with. Otherwise, `what` says what did not happen.
    ///
    /// # Errors
    /// The call's status.
    pub(crate) fn answer<T>(
        &self,
        answered: Result<Response<T>, Status>,
        what: impl FnOnce() -> String,
    ) -> Result<T> {
        answered.map(Response::into_inner).map_err(|status| self.explain(status)).with_context(what)
    }

    /// Why a call has failed, in the words of the command line.
    pub(crate) fn explain(&self, status: Status) -> Status {
        let status = match self.in_options(status.message()) {
            Some(words) => Status::new(status.code(), words),
            None => status,
        };
        let is_meant = |(missing, _): &&(&str, &str)| status.message().starts_with(missing);
        match self.lists.iter().find(is_meant).filter(|_| status.code() == Code::NotFound) {
            Some((_, list)) => Status::not_found(format!("{}; see {list}", status.message())),
            None => status,
        }
    }

    /// A refusal of a field begins with it, and with its place in the request: `pools[0].delay_ms: 50 is not accepted`.
    fn in_options(&self, message: &str) -> Option<String> {
        let (place, what) = message.split_once(": ")?;
        let option = self.option(place.rsplit('.').next()?)?;
        let measures = self.measures.iter().filter_map(|field| Some((*field, self.option(field)?)));
        let what = measures.fold(what.to_owned(), |what, (field, option)| what.replace(field, option));
        Some(format!("{option}: {what}"))
    }

    fn option(&self, field: &str) -> Option<&'static str> {
        self.fields.iter().find(|(known, _)| *known == field).map(|(_, option)| *option)
    }

    /// A command of the service, to be typed for the same project.
    pub(crate) fn command(&self, project: &str, words: &[&str]) -> String {
        let project = if project.is_empty() { Vec::new() } else { vec!["--project", project] };
        let words = [&["photon", self.verb][..], words, &project[..]].concat();
        words.into_iter().map(quoted).collect::<Vec<_>>().join(" ")
    }
}

/// A word as shells take it. Brackets are patterns in some.
fn quoted(word: &str) -> Cow<'_, str> {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-_.:/".contains(character);
    if !word.is_empty() && word.chars().all(is_plain) {
        Cow::Borrowed(word)
    } else {
        Cow::Owned(format!("'{}'", word.replace('\'', r"'\''")))
    }
}

/// What is shown for something that may have no name.
pub(crate) fn called(name: &str, id: &str) -> String {
    if name.is_empty() { id.to_owned() } else { name.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORDS: Translation = Translation {
        verb: "lb",
        fields: &[("delay_ms", "--every"), ("timeout_ms", "--within"), ("protocol_port", "port")],
        measures: &["delay_ms"],
        lists: &[("there is no pool", "photon lb pool list")],
    };

    #[test]
    fn refusals_name_what_was_typed() {
        let told = |message: &str| WORDS.explain(Status::invalid_argument(message)).message().to_owned();
        assert_eq!(
            told("pools[0].timeout_ms: 9 is not accepted; accepted: 1 to delay_ms, which is 5"),
            "--within: 9 is not accepted; accepted: 1 to --every, which is 5"
        );
        assert_eq!(told("protocol_port: 80 is taken on all machines"), "port: 80 is taken on all machines");
        assert_eq!(told("weight: 300 is not accepted"), "weight: 300 is not accepted");
    }

    #[test]
    fn what_is_not_there_comes_with_the_list_of_what_is() {
        let status = WORDS.explain(Status::not_found("there is no pool \"wbe\" in the project"));
        assert_eq!(status.message(), "there is no pool \"wbe\" in the project; see photon lb pool list");
        let other = WORDS.explain(Status::aborted("there is no pool any more"));
        assert_eq!((other.code(), other.message()), (Code::Aborted, "there is no pool any more"));
    }

    #[test]
    fn shown_commands_can_be_typed() {
        assert_eq!(WORDS.command("", &["show", "web"]), "photon lb show web");
        assert_eq!(
            WORDS.command("shop", &["member", "remove", "Ada's", "[fd00::5]:80"]),
            r"photon lb member remove 'Ada'\''s' '[fd00::5]:80' --project shop"
        );
    }
}
