//! Collects the values of a message's fields in bounded memory, and selects those that fit in an entry.

use prost_reflect::FieldDescriptor;

/// The part of an entry's resource that a request's fields may take.
const BYTES_MAX: usize = 1_500;
/// The schema bounds the other values.
const LISTED_VALUES_MAX: usize = 256;
/// Longer values are the first to be left out, so that comments cannot displace names.
const SHORT_VALUE_BYTES_MAX: usize = 64;

/// The place of a field in the outermost message.
#[derive(Debug, Clone, Default)]
pub(super) struct Path {
    /// Each field's number with the serial number of the list item, or 0 for a singular field.
    steps: Vec<(u32, u64)>,
    pub(super) label: String,
}

impl Path {
    fn is_in_list(&self) -> bool {
        self.steps.iter().any(|(_, item)| *item > 0)
    }

    pub(super) fn depth(&self) -> usize {
        self.steps.len()
    }
}

#[derive(Debug, Default)]
pub(super) struct Values {
    singular: Vec<(Path, String)>,
    listed: Vec<(Path, String)>,
    last_item: u64,
    omitted: usize,
}

impl Values {
    /// Starts a field of the message at `parent`. Returns `None` if the field must be skipped.
    pub(super) fn begin(&mut self, parent: &Path, field: &FieldDescriptor) -> Option<Path> {
        let mut item = 0;
        if field.is_list() || field.is_map() {
            if self.listed.len() >= LISTED_VALUES_MAX {
                self.omitted += 1;
                return None;
            }
            self.last_item += 1;
            item = self.last_item;
        }
        // As in a decoder, a member of a oneof replaces the others.
        if let Some(oneof) = field.containing_oneof() {
            for sibling in oneof.fields().filter(|sibling| sibling != field) {
                let steps = [&parent.steps[..], &[(sibling.number(), 0)]].concat();
                self.group(parent).retain(|(path, _)| !path.steps.starts_with(&steps));
            }
        }
        let label = match parent.label.as_str() {
            "" | "spec" => field.name().to_owned(),
            prefix => format!("{prefix}.{}", field.name()),
        };
        Some(Path { steps: [&parent.steps[..], &[(field.number(), item)]].concat(), label })
    }

    /// Stores a value in place of an earlier one.
    pub(super) fn store(&mut self, path: Path, value: String) {
        let group = self.group(&path);
        group.retain(|(stored, _)| stored.steps != path.steps);
        group.push((path, value));
    }

    fn group(&mut self, path: &Path) -> &mut Vec<(Path, String)> {
        if path.is_in_list() { &mut self.listed } else { &mut self.singular }
    }

    /// Returns labels and values. `omitted` counts those that do not fit.
    pub(super) fn select(&self) -> Vec<(String, String)> {
        let mut candidates: Vec<_> = self.singular.iter().chain(&self.listed).enumerate().collect();
        candidates.sort_by_key(|(_, (path, value))| (path.is_in_list(), value.len() > SHORT_VALUE_BYTES_MAX));
        let total = candidates.len();
        let mut bytes = 0;
        candidates.retain(|(_, (path, value))| {
            bytes += super::call::format_resource(&path.label, value).len() + 1;
            bytes <= BYTES_MAX
        });
        candidates.sort_by_key(|(position, _)| *position);
        let omitted = self.omitted + total - candidates.len();
        let pairs = candidates.into_iter().map(|(_, (path, value))| (path.label.clone(), value.clone()));
        pairs.chain((omitted > 0).then(|| ("omitted".to_owned(), omitted.to_string()))).collect()
    }
}
