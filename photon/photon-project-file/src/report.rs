//! Shows a plan. Content is named but never shown, since it may be secret.

use photon_records::declarations::v1::Interruption;
use photon_runtime::output::printable;
use serde_json::{Value, json};

use crate::{
    field::{Effect, Field},
    plan::{Action, Plan, Step},
    print,
    state::Observed,
    takeover::old_name,
};

/// Returns each key that a step sets, with its old and new value.
fn changes(step: &Step<'_>) -> Vec<(&'static str, Value, Value)> {
    let format_value = |field: &Field, old: &Value, new: &Value| match field.content_type() {
        Some(_) if new == "" => (field.key, Value::Null, "(none)".into()),
        Some(_) => (field.key, Value::Null, "(new content)".into()),
        None => (field.key, old.clone(), new.clone()),
    };
    if step.current.is_some() || step.is_check {
        let changed = step.changes.iter().map(|change| format_value(change.field, &change.old, &change.new));
        let kept = step.resource.kind.fields.iter();
        let kept =
            kept.filter_map(|field| Some((field.key, Value::Null, step.carried.get(field.key)?.clone())));
        return changed.chain(kept).collect();
    }
    let fields = step.resource.kind.fields.iter();
    fields
        .filter_map(|field| Some(format_value(field, &Value::Null, step.resource.values.get(field.key)?)))
        .collect()
}

fn has_effect(step: &Step<'_>, effect: Effect) -> bool {
    step.action == Action::Update && step.has_effect(effect)
}

fn title(step: &Step<'_>) -> String {
    let title = format!("{} {}", step.verb(), step.resource.id);
    match (&step.replacement, step.action) {
        (Some(reason), Action::Delete) => format!("{title}, to replace it: {reason}"),
        (Some(_), _) => format!("{title} again"),
        _ if has_effect(step, Effect::Rebuild) => format!("{title}: REBUILDS"),
        _ if has_effect(step, Effect::Restart) => format!("{title}: RESTARTS"),
        _ if has_effect(step, Effect::Reconnect) => format!("{title}: RECONNECTS"),
        _ => title,
    }
}

fn takeover_title(observed: &Observed) -> String {
    let id = &observed.resource.id;
    match (old_name(observed), observed.stored_file.as_str()) {
        (Some(name), _) => format!("rename {}.{name} to {id}", id.kind),
        _ if observed.file == observed.stored_file => format!("relabel {id}, after a rename"),
        (None, "") => format!("adopt {id}"),
        (None, file) => format!("adopt {id}, from the file named {file}"),
    }
}

pub(crate) fn text(plan: &Plan<'_>, project: &str, fingerprint: &str) -> String {
    let mut lines: Vec<_> = plan.takeovers.iter().map(|observed| takeover_title(observed)).collect();
    for step in &plan.steps {
        lines.push(title(step));
        lines.extend(step.loss.iter().map(|loss| format!("    LOSES {loss}")));
        lines.extend(step.interrupts.iter().map(|site| format!("    INTERRUPTS {site}")));
        for (key, old, new) in changes(step) {
            let old = if old.is_null() || old == new {
                String::new()
            } else {
                format!("{} -> ", print::value(&old))
            };
            lines.push(format!("    {key} = {old}{}", print::value(&new)));
        }
        lines.extend(step.notes.iter().map(|note| format!("    {note}")));
    }
    lines
        .extend(plan.leftovers.iter().map(|id| format!("{id} is no longer in the file; --prune deletes it")));
    lines.extend(plan.notes.iter().map(|note| format!("note: {note}")));
    let mut lines: Vec<_> = lines.iter().map(|line| printable(line).into_owned()).collect();
    let mut counts = Vec::from([Action::Create, Action::Update, Action::Delete].map(|action| {
        let count = plan.steps.iter().filter(|step| step.action == action && !step.is_check).count();
        format!("{count} to {}", action.verb())
    }));
    let checks = plan.steps.iter().filter(|step| step.is_check).count();
    for (count, verb) in [(plan.takeovers.len(), "take over"), (checks, "check")] {
        counts.extend((count > 0).then(|| format!("{count} to {verb}")));
    }
    lines.push(match plan.is_empty() {
        true => "No changes.".to_owned(),
        false => format!("\nPlan {fingerprint} for project {project}: {}.", counts.join(", ")),
    });
    lines.join("\n")
}

fn interruption(Interruption { kind, name, project, reason, .. }: &Interruption) -> Value {
    json!({ "kind": kind, "name": name, "project_name": project, "reason": reason })
}

pub(crate) fn json(plan: &Plan<'_>, fingerprint: &str, is_validated: bool) -> Value {
    let steps = plan.steps.iter().map(|step| {
        let changes =
            changes(step).into_iter().map(|(key, old, new)| json!({ "key": key, "old": old, "new": new }));
        json!({
            "action": if step.is_check { step.verb() } else { step.action.verb() },
            "resource": step.resource.id.to_string(),
            "replacement": step.replacement,
            "restarts": has_effect(step, Effect::Restart) || has_effect(step, Effect::Rebuild),
            "rebuilds": has_effect(step, Effect::Rebuild),
            "loses": step.loss,
            "interrupts": step.interrupts,
            "interruptions": step.interruptions.iter().map(interruption).collect::<Value>(),
            "changes": changes.collect::<Value>(),
            "notes": step.notes,
        })
    });
    let takeovers = plan.takeovers.iter().map(|observed| {
        let resource = observed.resource.id.to_string();
        json!({ "resource": resource, "from_file": observed.stored_file, "from_name": old_name(observed) })
    });
    json!({
        "plan": fingerprint,
        "is_validated": is_validated,
        "takeovers": takeovers.collect::<Value>(),
        "steps": steps.collect::<Value>(),
        "leftovers": plan.leftovers.iter().map(ToString::to_string).collect::<Value>(),
        "notes": plan.notes,
    })
}
