//! The steps of a request, and the verdict that follows from them.

use std::fmt::Display;

pub(super) use fiberlb_proto::v1::request_step::Outcome;
use fiberlb_proto::v1::{self, CheckRequestResponse, RequestStep, request_step};
use photon_projects::DEFAULT_PROJECT;
use photon_runtime::advice::Fix;

use super::Url;

const LISTED_MAX: usize = 4;

/// The layers in the order in which a request passes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Layer {
    Dns,
    Address,
    Listener,
    Certificate,
    AccessRule,
    Pool,
    Member,
    SecurityGroup,
    Instance,
    Response,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) layer: Layer,
    pub(super) outcome: Outcome,
    pub(super) message: String,
    /// The arguments of a `photon` command.
    pub(super) fix: Vec<String>,
    /// The same as a kind and its arguments. An earlier release of PrismNET sends only the command.
    pub(super) action: Option<Box<Fix>>,
    /// The ID of the project in which the fix acts, or empty.
    project: String,
}

impl Layer {
    pub(super) fn step(self, outcome: Outcome, message: impl Into<String>) -> Step {
        Step {
            layer: self,
            outcome,
            message: message.into(),
            fix: Vec::new(),
            action: None,
            project: String::new(),
        }
    }

    pub(super) fn ok(self, message: impl Into<String>) -> Step {
        self.step(Outcome::Ok, message)
    }

    pub(super) fn unknown(self, message: impl Into<String>) -> Step {
        self.step(Outcome::Unknown, message)
    }

    pub(super) fn broken(self, message: impl Into<String>) -> Step {
        self.step(Outcome::Broken, message)
    }

    fn to_proto(self) -> request_step::Layer {
        match self {
            Self::Dns => request_step::Layer::Dns,
            Self::Address => request_step::Layer::Address,
            Self::Listener => request_step::Layer::Listener,
            Self::Certificate => request_step::Layer::Certificate,
            Self::AccessRule => request_step::Layer::AccessRule,
            Self::Pool => request_step::Layer::Pool,
            Self::Member => request_step::Layer::Member,
            Self::SecurityGroup => request_step::Layer::SecurityGroup,
            Self::Instance => request_step::Layer::Instance,
            Self::Response => request_step::Layer::Response,
        }
    }
}

impl Step {
    pub(super) fn with_fix(self, project: &str, fix: Fix) -> Self {
        self.with_command(project, fix.args(), Some(fix))
    }

    pub(super) fn with_command(self, project: &str, args: Vec<String>, action: Option<Fix>) -> Self {
        Self { fix: args, action: action.map(Box::new), project: project.to_owned(), ..self }
    }
}

#[derive(Debug, Default)]
pub(super) struct Trace {
    steps: Vec<Step>,
}

impl Trace {
    pub(super) fn push(&mut self, step: Step) {
        self.steps.push(step);
    }

    /// Adds a step. Returns `None` if the request stops there.
    pub(super) fn pass(&mut self, step: Step) -> Option<()> {
        let passes = step.outcome != Outcome::Broken;
        self.push(step);
        passes.then_some(())
    }

    /// Returns the value, or adds the step that explains its absence.
    pub(super) fn require<T>(&mut self, result: Result<T, Step>) -> Option<T> {
        result.map_err(|step| self.push(step)).ok()
    }

    /// The step that keeps the request from counting as served. A response proves that the layers behind the
    /// pool work, so these may be unknown.
    fn cause(&self) -> Option<&Step> {
        let is_behind_pool = |step: &Step| (Layer::Member..=Layer::Instance).contains(&step.layer);
        let with = |outcome| self.steps.iter().filter(move |step| step.outcome == outcome);
        with(Outcome::Broken).next().or_else(|| with(Outcome::Unknown).find(|step| !is_behind_pool(step)))
    }

    pub(super) fn into_response(
        self,
        url: &Url,
        project_name: impl Fn(&str) -> String,
    ) -> CheckRequestResponse {
        let to_proto = |step: &Step| {
            let mut fix = step.fix.clone();
            if !step.project.is_empty() && step.project != DEFAULT_PROJECT {
                fix.extend(["--project".to_owned(), project_name(&step.project)]);
            }
            RequestStep {
                layer: step.layer.to_proto().into(),
                outcome: step.outcome.into(),
                message: step.message.clone(),
                fix,
                action: step.action.clone().map(|fix| v1::Fix { kind: fix.kind, arguments: fix.arguments }),
            }
        };
        let cause = self.cause().map(to_proto);
        let steps = self.steps.iter().map(to_proto).collect();
        CheckRequestResponse { url: url.to_string(), is_served: cause.is_none(), steps, cause }
    }
}

/// Lists the first few items, and counts the rest.
pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter().fuse();
    let first: Vec<String> = items.by_ref().take(LISTED_MAX).map(|item| item.to_string()).collect();
    match items.count() {
        0 => first.join(", "),
        rest => format!("{} and {rest} more", first.join(", ")),
    }
}
