//! Writes YAML for cloud-init. JSON is valid YAML if certain characters are escaped.

use std::io;

use serde::Serialize;

/// Serializes a value as JSON that is also valid YAML 1.1, which forbids some characters and treats others as
/// line breaks.
pub(super) fn to_yaml(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let json = serde_json::to_string(value)?;
    let mut text = String::with_capacity(json.len());
    for character in json.chars() {
        match u32::from(character) {
            // These occur only inside strings. YAML accepts all higher code points unescaped, and JSON has no
            // single escape for them.
            code_point @ 0x7f..=0xffff => text.push_str(&format!("\\u{code_point:04x}")),
            _ => text.push(character),
        }
    }
    Ok(text.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_characters_that_yaml_rejects() {
        let text = "a: #\"\\\n\u{1}\u{7f}\u{85}é\u{2028}\u{feff}😀";
        let output = String::from_utf8(to_yaml(&text).unwrap()).unwrap();
        assert_eq!(output, r#""a: #\"\\\n\u0001\u007f\u0085\u00e9\u2028\ufeff😀""#);
        assert_eq!(serde_json::from_str::<String>(&output).unwrap(), text);
    }
}
