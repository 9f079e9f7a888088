//! Parses S3's XML responses into trees. They are small: a listing has at most 1,000 entries.

use quick_xml::{Reader, escape::resolve_predefined_entity, events::Event};

/// An XML element. Attributes are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Element {
    /// The name, without its namespace prefix.
    pub(crate) name: String,
    text: String,
    pub(crate) children: Vec<Element>,
}

impl Element {
    /// Parses a document. Returns `None` if it is malformed or truncated.
    pub(crate) fn parse(document: &str) -> Option<Self> {
        let mut reader = Reader::from_str(document);
        reader.config_mut().expand_empty_elements = true;
        // The open elements, outermost first. The first is a synthetic parent of the root.
        let mut stack = vec![Self::default()];
        loop {
            match reader.read_event().ok()? {
                Event::Start(start) => {
                    let name = start.local_name().as_ref().to_owned();
                    stack.push(Self { name, ..Self::default() });
                }
                Event::End(_) => {
                    let element = stack.pop()?;
                    stack.last_mut()?.children.push(element);
                }
                Event::Text(text) => stack.last_mut()?.text.push_str(&text),
                Event::CData(text) => stack.last_mut()?.text.push_str(&text),
                Event::GeneralRef(entity) => match entity.resolve_char_ref().ok()? {
                    Some(character) => stack.last_mut()?.text.push(character),
                    None => {
                        let text = resolve_predefined_entity(&entity)?;
                        stack.last_mut()?.text.push_str(text);
                    }
                },
                Event::Eof => break,
                _ => {}
            }
        }
        let mut wrapper = stack.pop().filter(|_| stack.is_empty())?;
        wrapper.children.pop()
    }

    pub(crate) fn children_named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// Returns the text of the first child with this name, or an empty string.
    pub(crate) fn child_text(&self, name: &str) -> &str {
        self.children.iter().find(|child| child.name == name).map_or("", |child| &child.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_resolves_entities_cdata_and_prefixes() {
        let document = "<?xml version=\"1.0\"?>\n<a xmlns=\"urn:x\"><b>1 &lt; 2 &amp;&#38;&#x41; \u{e4}</b><b><![CDATA[<c>]]></b>\
                        <s:d xmlns:s=\"urn:y\">e</s:d><f/></a>";
        let root = Element::parse(document).unwrap();
        assert_eq!((root.name.as_str(), root.child_text("b")), ("a", "1 < 2 &&A \u{e4}"));
        assert_eq!(
            root.children_named("b").map(|b| b.text.as_str()).collect::<Vec<_>>(),
            ["1 < 2 &&A \u{e4}", "<c>"]
        );
        assert_eq!((root.child_text("d"), root.child_text("f"), root.child_text("g")), ("e", "", ""));
    }

    #[test]
    fn parse_rejects_malformed_documents() {
        for text in ["", "no", "<a>", "<a><b></a>", "<a>&nothing;</a>"] {
            assert_eq!(Element::parse(text), None, "{text}");
        }
    }
}
