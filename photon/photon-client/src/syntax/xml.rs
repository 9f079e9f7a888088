//! Parses a small XML document into a tree. Namespace prefixes are dropped, because exporters disagree on
//! them. Entities from a DTD are never expanded.

use anyhow::{Context as _, Result, ensure};
use quick_xml::{
    Reader, XmlVersion,
    escape::unescape,
    events::{BytesStart, Event},
};

const DEPTH_MAX: usize = 64;
const ELEMENTS_MAX: usize = 50_000;

/// An element with its content.
#[derive(Debug, Default)]
pub struct Element {
    /// Without its namespace prefix.
    pub name: String,
    /// In document order.
    pub children: Vec<Element>,
    attributes: Vec<(String, String)>,
    /// The text outside its children.
    pub text: String,
}

impl Element {
    /// Returns a nameless element that contains the document's root.
    pub fn parse(document: &str) -> Result<Self> {
        let mut reader = Reader::from_str(document);
        reader.config_mut().expand_empty_elements = true;
        let mut ancestors = Vec::new();
        let mut current = Self::default();
        let mut count = 0;
        loop {
            match reader.read_event()? {
                Event::Start(start) => {
                    count += 1;
                    ensure!(count <= ELEMENTS_MAX, "it has more than {ELEMENTS_MAX} elements");
                    ensure!(ancestors.len() < DEPTH_MAX, "it has more than {DEPTH_MAX} levels");
                    ancestors.push(current);
                    current = Self::open(&start)?;
                }
                Event::End(_) => {
                    let mut parent = ancestors.pop().context("an end tag has no start tag")?;
                    parent.children.push(current);
                    current = parent;
                }
                Event::Text(text) => current.text.push_str(&text),
                Event::CData(text) => current.text.push_str(&text),
                Event::GeneralRef(name) => current.text.push_str(&unescape(&format!("&{};", &*name))?),
                Event::Eof => break,
                _ => {}
            }
        }
        ensure!(ancestors.is_empty(), "the element {:?} is not closed", current.name);
        Ok(current)
    }

    fn open(start: &BytesStart<'_>) -> Result<Self> {
        let mut attributes = Vec::new();
        for attribute in start.attributes() {
            let attribute = attribute?;
            let name = attribute.key.local_name().as_ref().to_owned();
            attributes.push((name, attribute.normalized_value(XmlVersion::Implicit1_0)?.into_owned()));
        }
        let name = start.local_name().as_ref().to_owned();
        Ok(Self { name, attributes, ..Self::default() })
    }

    /// Returns an attribute's value, or an empty string.
    pub fn attribute(&self, name: &str) -> &str {
        self.attributes.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// Returns the text of the first child with this name, or an empty string.
    pub fn child_text(&self, name: &str) -> &str {
        self.children.iter().find(|child| child.name == name).map_or("", |child| child.text.trim())
    }

    /// Returns the outermost descendants with this name, in document order.
    pub fn find_all(&self, name: &str) -> Vec<&Self> {
        let mut found = Vec::new();
        for child in &self.children {
            if child.name == name {
                found.push(child);
            } else {
                found.extend(child.find_all(name));
            }
        }
        found
    }

    /// Returns the first descendant with this name.
    pub fn find(&self, name: &str) -> Option<&Self> {
        self.find_all(name).first().copied()
    }

    /// Returns the first descendant with this name and attribute value.
    pub fn find_by(&self, name: &str, attribute: &str, value: &str) -> Option<&Self> {
        self.find_all(name).into_iter().find(|element| element.attribute(attribute) == value)
    }
}
