//! Shows a plan. Content is named but never shown, since it may be secret.

use serde_json::{Value, json};

use super::{
    field::{Effect, Field},
    plan::{Action, Plan, Step},
    print,
};

/// Returns each key that a step sets, with its old and new value.
fn changes(step: &Step<'_>) -> Vec<(&'static str, Value, Value)> {
    let format_value = |field: &Field, old: &Value, new: &Value| match field.content_type() {
        Some(_) if new == "" => (field.key, Value::Null, "(none)".into()),
        Some(_) => (field.key, Value::Null, "(new content)".into()),
        None => (field.key, old.clone(), new.clone()),
    };
    if step.current.is_some() {
        return step
            .changes
            .iter()
            .map(|change| format_value(change.field, &change.old, &change.new))
            .collect();
    }
    let fields = step.resource.kind.fields.iter();
    fields
        .filter_map(|field| Some(format_value(field, &Value::Null, step.resource.values.get(field.key)?)))
        .collect()
}

fn restarts(step: &Step<'_>) -> bool {
    step.action == Action::Update && step.has_effect(Effect::Restart)
}

pub(super) fn text(plan: &Plan<'_>, project: &str, fingerprint: &str) -> String {
    let mut lines = Vec::new();
    for step in &plan.steps {
        let mut title = format!("{} {}", step.action.verb(), step.resource.id);
        match (&step.replacement, step.action) {
            (Some(reason), Action::Delete) => title += &format!(", to replace it: {reason}"),
            (Some(_), _) => title += " again",
            _ if restarts(step) => title += ": RESTARTS",
            _ => {}
        }
        lines.push(crate::output::printable(&title).into_owned());
        lines.extend(step.loss.iter().map(|loss| format!("    LOSES {loss}")));
        for (key, old, new) in changes(step) {
            let old = if old.is_null() || old == new {
                String::new()
            } else {
                format!("{} -> ", print::value(&old))
            };
            lines.push(format!("    {key} = {old}{}", print::value(&new)));
        }
    }
    lines
        .extend(plan.leftovers.iter().map(|id| format!("{id} is no longer in the file; --prune deletes it")));
    let counts = [Action::Create, Action::Update, Action::Delete].map(|action| {
        format!("{} to {}", plan.steps.iter().filter(|step| step.action == action).count(), action.verb())
    });
    lines.push(match plan.steps.len() {
        0 => "No changes.".to_owned(),
        _ => format!("\nPlan {fingerprint} for project {project}: {}.", counts.join(", ")),
    });
    lines.join("\n")
}

pub(super) fn json(plan: &Plan<'_>, fingerprint: &str, is_validated: bool) -> Value {
    let steps = plan.steps.iter().map(|step| {
        let changes =
            changes(step).into_iter().map(|(key, old, new)| json!({ "key": key, "old": old, "new": new }));
        json!({
            "action": step.action.verb(),
            "resource": step.resource.id.to_string(),
            "replacement": step.replacement,
            "restarts": restarts(step),
            "loses": step.loss,
            "changes": changes.collect::<Value>(),
        })
    });
    json!({
        "plan": fingerprint,
        "is_validated": is_validated,
        "steps": steps.collect::<Value>(),
        "leftovers": plan.leftovers.iter().map(ToString::to_string).collect::<Value>(),
    })
}
