//! A builder for EC2's XML responses.

use std::fmt::Display;

const NAMESPACE: &str = "http://ec2.amazonaws.com/doc/2016-11-15/";
const DECLARATION: &str = r#"<?xml version="1.0" encoding="UTF-8"?>"#;

/// A sequence of sibling elements.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Xml(String);

impl Xml {
    /// Appends a text element.
    pub(super) fn text(mut self, name: &str, text: impl Display) -> Self {
        self.open(name);
        let text = text.to_string();
        text.chars().for_each(|char| self.push_escaped(char));
        self.close(name)
    }

    /// Appends a text element, unless the text is empty.
    pub(super) fn optional_text(self, name: &str, text: &str) -> Self {
        if text.is_empty() { self } else { self.text(name, text) }
    }

    /// Appends an element with children.
    pub(super) fn element(mut self, name: &str, children: Self) -> Self {
        self.open(name);
        self.0.push_str(&children.0);
        self.close(name)
    }

    /// Appends a list of `item` elements.
    pub(super) fn list(self, name: &str, items: impl IntoIterator<Item = Self>) -> Self {
        let items = items.into_iter().fold(Self::default(), |list, item| list.element("item", item));
        self.element(name, items)
    }

    /// Appends a list of `item` text elements.
    pub(super) fn text_list(self, name: &str, texts: impl IntoIterator<Item = impl Display>) -> Self {
        let items = texts.into_iter().fold(Self::default(), |list, text| list.text("item", text));
        self.element(name, items)
    }

    /// Wraps the elements in an action's response document.
    pub(super) fn into_action_response(self, action: &str, request_id: &str) -> String {
        let children = Self::default().text("requestId", request_id).0 + &self.0;
        format!("{DECLARATION}\n<{action}Response xmlns=\"{NAMESPACE}\">{children}</{action}Response>")
    }

    /// Wraps the elements in a document without a namespace or request ID.
    pub(super) fn document(self, root: &str) -> String {
        format!("{DECLARATION}\n{}", Self::default().element(root, self).0)
    }

    /// The escaped texts of the elements called `name`.
    pub(super) fn texts(&self, name: &str) -> Vec<&str> {
        let start_tag = format!("<{name}>");
        self.0.split(start_tag.as_str()).skip(1).filter_map(|rest| rest.split('<').next()).collect()
    }

    fn open(&mut self, name: &str) {
        self.0.extend(["<", name, ">"]);
    }

    fn close(mut self, name: &str) -> Self {
        self.0.extend(["</", name, ">"]);
        self
    }

    fn push_escaped(&mut self, char: char) {
        match char {
            '<' => self.0.push_str("&lt;"),
            '>' => self.0.push_str("&gt;"),
            '&' => self.0.push_str("&amp;"),
            '\r' => self.0.push_str("&#13;"),
            '\n' | '\t' => self.0.push(char),
            // XML forbids these characters (XML 1.0 §2.2).
            _ if char.is_control() || matches!(char, '\u{fffe}' | '\u{ffff}') => {
                self.0.push(char::REPLACEMENT_CHARACTER);
            }
            _ => self.0.push(char),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_escaped() {
        let xml = Xml::default()
            .text("a", "1 < 2 && \u{0}\u{e4}\r\n")
            .optional_text("b", "")
            .optional_text("c", "d");
        assert_eq!(xml.0, "<a>1 &lt; 2 &amp;&amp; \u{fffd}\u{e4}&#13;\n</a><c>d</c>");
        let response = Xml::default()
            .list("set", [xml.clone(), Xml::default()])
            .text_list("t", [1])
            .into_action_response("X", "7");
        let expected = format!(
            "{DECLARATION}\n<XResponse xmlns=\"{NAMESPACE}\"><requestId>7</requestId><set><item>{}</item><item></item></set>\
             <t><item>1</item></t></XResponse>",
            xml.0
        );
        assert_eq!(response, expected);
    }
}
