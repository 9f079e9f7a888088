//! Options that replace a list.

use photon_runtime::output::remark;

/// The new list, or `None` if the option was not given. An empty string stands for no entry.
pub(super) fn replacement(values: &[String]) -> Option<Vec<String>> {
    (!values.is_empty()).then(|| values.iter().filter(|value| !value.is_empty()).cloned().collect())
}

/// Names the entries that an update has dropped, in case the user meant to add one.
pub(super) fn report_dropped(option: &str, before: &[String], after: &[String]) {
    let dropped: Vec<&str> =
        before.iter().filter(|entry| !after.contains(entry)).map(String::as_str).collect();
    if !dropped.is_empty() {
        remark(&format!("{option} replaces the list, which no longer has: {}", dropped.join(", ")));
    }
}
