//! Checks that each name in a file stands for a resource that the project will have.

use std::collections::BTreeSet;

use crate::{
    resource::{Id, Mistakes, ProjectFile, suggestion},
    state::State,
};

pub(crate) fn check(file: &ProjectFile, state: &State, deleted: &BTreeSet<&Id>) -> Mistakes {
    let mut mistakes = Vec::new();
    for resource in file.resources.values() {
        for (key, id) in resource.references().into_iter().filter(|(_, id)| !file.resources.contains_key(id))
        {
            let is_provided = match id.kind {
                "image" => id.name.contains(':'),
                "network" => id.name == "default" && resource.id.kind == "instance",
                "instance" => key == "port" && state.usable.contains(&Id::new("port", &id.name)),
                _ => false,
            };
            // An instance or a volume outlives the image and the keys that it was created from.
            let was_copied = ["image", "ssh-key"].contains(&id.kind)
                && !deleted.contains(&resource.id)
                && state
                    .resources
                    .get(&resource.id)
                    .is_some_and(|old| old.resource.values[key] == resource.values[key]);
            let message = if was_copied {
                continue;
            } else if deleted.contains(&id) {
                format!("{} uses {id}, which --prune would delete", resource.id)
            } else if is_provided || state.resources.contains_key(&id) || state.usable.contains(&id) {
                continue;
            } else {
                let all = file.resources.keys().chain(state.resources.keys()).chain(&state.usable);
                let known: BTreeSet<_> =
                    all.filter(|other| other.kind == id.kind).map(|other| other.name.as_str()).collect();
                format!(
                    "there is no {} {:?}{}",
                    id.kind,
                    id.name,
                    suggestion(&id.name, &Vec::from_iter(known))
                )
            };
            mistakes.push((resource.line_of(key), message));
        }
    }
    mistakes
}
