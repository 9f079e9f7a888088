//! Accessors for JSON values. A missing value reads as empty, as in protobuf.

use serde_json::Value;

pub(crate) trait Json {
    fn text(&self) -> &str;
    fn number(&self) -> u64;
    fn items(&self) -> &[Value];
    fn texts(&self) -> Vec<&str>;
    fn entries(&self) -> Vec<(&str, &Value)>;
    /// Follows a dotted path. The empty path is the value itself.
    fn at(&self, path: &str) -> &Value;
    /// Sets the value at a dotted path. An object is merged into an existing one.
    fn put(&mut self, path: &str, value: Value);
}

impl Json for Value {
    fn text(&self) -> &str {
        self.as_str().unwrap_or_default()
    }

    fn number(&self) -> u64 {
        self.as_u64().unwrap_or_default()
    }

    fn items(&self) -> &[Value] {
        self.as_array().map_or(&[], Vec::as_slice)
    }

    fn texts(&self) -> Vec<&str> {
        self.items().iter().map(Json::text).collect()
    }

    fn entries(&self) -> Vec<(&str, &Value)> {
        self.as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value)).collect()
    }

    fn at(&self, path: &str) -> &Value {
        segments(path).fold(self, |value, key| &value[key])
    }

    fn put(&mut self, path: &str, value: Value) {
        let target = segments(path).fold(self, |value, key| &mut value[key]);
        match (target, value) {
            (Value::Object(existing), Value::Object(added)) => existing.extend(added),
            (target, value) => *target = value,
        }
    }
}

pub(crate) fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('.').filter(|segment| !segment.is_empty())
}
