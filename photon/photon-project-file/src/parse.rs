//! Reads a project file into resources, and reports all its mistakes with their lines.

use std::{
    collections::BTreeMap,
    ops::Range,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use photon_client::{failure::Misuse, syntax::text_file};
use photon_records::declarations::digest;
use serde_json::{Value, json};
use toml_edit::{Document, Item, Key, TableLike};

use crate::{
    content::{self, Data, Source},
    field::{Content, Field, Shape},
    kinds::{self, Kind},
    resource::{Mistakes, ProjectFile, Resource, Resources, suggestion},
    shorthand,
    takeover::RENAMED_FROM,
    template::{Scope, Variables},
};

const FILE_BYTES_MAX: u64 = 16 << 20;
const NAME_BYTES_MAX: usize = 100;

/// Reads a project file. The error lists all its mistakes.
pub fn read(path: &Path, variables: &[(String, String)]) -> Result<ProjectFile> {
    let text = text_file::decode(&content::read(path, FILE_BYTES_MAX)?);
    let text = text.ok_or_else(|| Misuse(format!("{} is not UTF-8 or UTF-16 text", path.display())))?;
    Ok(parse(path, &text.replace("\r\n", "\n").replace('\r', "\n"), variables)?)
}

pub(crate) fn parse(path: &Path, text: &str, variables: &[(String, String)]) -> Result<ProjectFile, Misuse> {
    let mut parser = Parser {
        file: ProjectFile {
            path: path.to_owned(),
            name: String::new(),
            renamed_from: String::new(),
            resources: Resources::new(),
        },
        line_ends: text.match_indices('\n').map(|(offset, _)| offset).collect(),
        variables: Variables::default(),
        mistakes: Vec::new(),
        paths: vec![path.to_owned()],
    };
    match Document::parse(text) {
        Ok(document) => parser.document(document.as_table(), variables),
        // The error's own display would quote the line, which may hold a secret.
        Err(error) => {
            let mut message = format!("this is not TOML: {}", error.message().replace('\n', "; "));
            let found = error.span().and_then(|span| text.get(span.start..)?.chars().next());
            message.extend(found.and_then(lookalike_hint));
            parser.mistakes.push((parser.line(error.span()), message));
        }
    }
    let mut file = parser.file;
    file.refuse(parser.mistakes)?;
    let known: Vec<&str> = parser.variables.known.iter().map(String::as_str).collect();
    if let Some((name, _)) = variables.iter().find(|(name, _)| !known.contains(&name.as_str())) {
        return Err(Misuse(format!(
            "{} has no variable {name:?}{}",
            path.display(),
            suggestion(name, &known)
        )));
    }
    let mistakes = shorthand::expand(&mut file.resources);
    file.refuse(mistakes)?;
    let mistakes = kinds::app::complete(&mut file.resources, &parser.paths);
    file.refuse(mistakes)?;
    Ok(file)
}

struct Parser {
    file: ProjectFile,
    line_ends: Vec<usize>,
    variables: Variables,
    mistakes: Mistakes,
    /// The project file, and the files that it names.
    paths: Vec<PathBuf>,
}

/// Reads a key with its value and line.
type Visitor<'a> = &'a mut dyn FnMut(&mut Parser, &str, &Item, usize) -> Result<()>;

impl Parser {
    fn line(&self, span: Option<Range<usize>>) -> usize {
        let offset = span.map_or(0, |span| span.start);
        self.line_ends.partition_point(|end| *end < offset) + 1
    }

    /// Visits each entry, and records its error as a mistake.
    fn visit(&mut self, table: &dyn TableLike, visitor: Visitor<'_>) {
        for (key, item) in table.iter() {
            let line = self.line(table.key(key).and_then(Key::span).or_else(|| item.span()));
            if let Err(error) = visitor(self, key, item, line) {
                self.mistakes.push((line, format!("{error:#}")));
            }
        }
    }

    fn document(&mut self, root: &dyn TableLike, overrides: &[(String, String)]) {
        if let Some(defaults) = root.get("var").and_then(Item::as_table_like) {
            self.visit(defaults, &mut |parser, name, item, _| {
                let value = item.as_str().with_context(|| format!("{name}: a variable is text in quotes"))?;
                ensure!(!value.contains("${var."), "{name}: a variable cannot contain another");
                parser.variables.values.insert(name.to_owned(), value.to_owned());
                parser.variables.known.insert(name.to_owned());
                Ok(())
            });
        }
        self.variables.values.extend(overrides.iter().cloned());
        if !root.contains_key("name") {
            self.mistakes
                .push((1, "the file must begin with its own name, such as: name = \"shop\"".to_owned()));
        }
        self.visit(root, &mut |parser, key, item, _| parser.top_level(key, item));
    }

    fn top_level(&mut self, key: &str, item: &Item) -> Result<()> {
        if key == "var" {
            ensure!(item.is_table_like(), "var: expected a table");
        } else if key == "name" || key == RENAMED_FROM {
            let name = self.text(item).with_context(|| key.to_owned())?;
            let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
            ensure!(
                is_plain && (1..=NAME_BYTES_MAX).contains(&name.len()),
                "{key}: expected up to {NAME_BYTES_MAX} letters, digits, '-', '_' and '.'"
            );
            let target = if key == "name" { &mut self.file.name } else { &mut self.file.renamed_from };
            *target = name;
        } else {
            let kind = kinds::top_level().find(|kind| kind.name == key).with_context(|| {
                let known: Vec<_> =
                    kinds::top_level().map(|kind| kind.name).chain(["name", RENAMED_FROM, "var"]).collect();
                format!("there is no kind {key:?}{}", suggestion(key, &known))
            })?;
            ensure!(item.is_table_like(), "expected a table for each resource, such as [{key}.NAME]");
            self.collection(kind, "", item)?;
        }
        Ok(())
    }

    /// Reads a table of resources, or a list of their names.
    fn collection(&mut self, kind: &'static Kind, parent: &str, item: &Item) -> Result<()> {
        if let Some(table) = item.as_table_like() {
            let mut position = 0;
            self.visit(table, &mut |parser, name, item, line| {
                position += 1;
                let name = parser.variables.substitute(name, Scope::Value)?;
                for mut resource in named(kind, parent, &name, line)? {
                    if kind.field("position").is_some() {
                        resource.values["position"] = json!(position);
                    }
                    parser.settings(&mut resource, item)?;
                    let id = resource.id.clone();
                    ensure!(
                        parser.file.resources.insert(id.clone(), resource).is_none(),
                        "{id} is declared twice"
                    );
                }
                Ok(())
            });
            return Ok(());
        }
        ensure!(kind.is_part, "{}: expected a table", kind.key);
        for entry in entries(item) {
            let line = self.line(entry.span());
            match self.text(&entry).and_then(|name| named(kind, parent, &name, line)) {
                Ok(parts) => {
                    self.file.resources.extend(parts.into_iter().map(|part| (part.id.clone(), part)))
                }
                Err(error) => self.mistakes.push((line, format!("{}: {error:#}", kind.key))),
            }
        }
        Ok(())
    }

    fn settings(&mut self, resource: &mut Resource, item: &Item) -> Result<()> {
        let kind = resource.kind;
        match item.as_table_like() {
            Some(table) => {
                self.visit(table, &mut |parser, key, item, line| parser.setting(resource, key, item, line));
                Ok(())
            }
            None if kind.main_key.is_empty() => {
                bail!("{}: expected a table, such as [{}.NAME]", resource.id, kind.name)
            }
            None => self.setting(resource, kind.main_key, item, resource.line),
        }
    }

    fn setting(&mut self, resource: &mut Resource, key: &str, item: &Item, line: usize) -> Result<()> {
        if key == RENAMED_FROM {
            ensure!(
                resource.kind.is_renamable(),
                "{} cannot be renamed; it would have to be replaced",
                resource.id
            );
            resource.renamed_from = self.text(item).context(RENAMED_FROM)?;
            resource.key_lines.insert(RENAMED_FROM, line);
            return Ok(());
        }
        let children = resource.kind.children();
        if let Some(child) = children.iter().find(|child| child.key == key) {
            return self.collection(child, &resource.id.name, item);
        }
        let keys = resource.kind.keys();
        let Some((kind, field)) = keys.iter().find(|(_, field)| field.key == key) else {
            let mut known: Vec<_> = keys.iter().map(|(_, field)| field.key).collect();
            known.extend(children.iter().map(|child| child.key));
            let hint = if item.is_table() || !resource.kind.main_key.is_empty() {
                " (a name with dots needs quotes)"
            } else {
                ""
            };
            bail!("{} has no key {key:?}{hint}{}", resource.id, suggestion(key, &known));
        };
        resource.key_lines.insert(field.key, line);
        let result = match field.content_type() {
            Some(Content::Secrets) => self.secrets(item).map(|secrets| {
                let value = digest(json!(secrets).to_string()).into();
                resource.data.insert(field.key, Data::Secrets(secrets));
                value
            }),
            Some(content) => self.source(item).and_then(|source| {
                let (value, data) = content::load(content, source, &mut self.variables)?;
                resource.data.insert(field.key, data);
                Ok(field.canonical(kind, &value)?.into())
            }),
            None => self.value(kind, field, item),
        };
        resource.values[key] = result.context(field.key)?;
        Ok(())
    }

    fn value(&mut self, kind: &Kind, field: &Field, item: &Item) -> Result<Value> {
        Ok(match field.shape(kind) {
            Shape::Flag if item.is_str() => self.text(item)?.parse::<bool>()?.into(),
            Shape::Flag => item.as_bool().context("expected true or false")?.into(),
            Shape::Number => {
                let text = if item.is_str() { Some(self.text(item)?) } else { integer(item) };
                let number = text.and_then(|text| text.parse::<u64>().ok());
                number.context("expected a whole number, 0 or more")?.into()
            }
            Shape::Text | Shape::Content(_) => self.word(kind, field, item)?.into(),
            Shape::List => {
                let words = entries(item).into_iter().map(|entry| self.word(kind, field, &entry));
                field.list(words.collect::<Result<_>>()?)
            }
            Shape::Map => {
                let mut map = json!({});
                for (name, entry) in item.as_table_like().context("expected { NAME = \"VALUE\" }")?.iter() {
                    map[self.variables.substitute(name, Scope::Value)?] = self.text(entry)?.into();
                }
                map
            }
            Shape::Rules(fields) => {
                entries(item).iter().map(|entry| self.rule(kind, fields, entry)).collect::<Result<_>>()?
            }
        })
    }

    fn rule(&mut self, kind: &Kind, fields: &[Field], item: &Item) -> Result<Value> {
        let mut rule = json!({});
        self.visit(
            item.as_table_like().context("expected a list of tables")?,
            &mut |parser, key, item, _| {
                let field = fields.iter().find(|field| field.key == key).with_context(|| {
                    let known: Vec<_> = fields.iter().map(|field| field.key).collect();
                    format!("a rule has no key {key:?}{}", suggestion(key, &known))
                })?;
                let value = parser.value(kind, field, item).context(field.key)?;
                if value != field.default_value(kind) {
                    rule[key] = value;
                }
                Ok(())
            },
        );
        Ok(rule)
    }

    fn word(&mut self, kind: &Kind, field: &Field, item: &Item) -> Result<String> {
        let number = integer(item).filter(|_| field.syntax.is_some());
        field.canonical(kind, &number.map_or_else(|| self.text(item), Ok)?)
    }

    fn text(&mut self, item: &Item) -> Result<String> {
        let text =
            item.as_str().with_context(|| format!("expected text in quotes, found {}", item.type_name()))?;
        self.variables.substitute(text, Scope::Value)
    }

    fn secrets(&mut self, item: &Item) -> Result<BTreeMap<String, String>> {
        let table = item.as_table_like().context("expected a table, such as { NAME.env = \"VARIABLE\" }")?;
        let mut secrets = BTreeMap::new();
        for (name, entry) in table.iter() {
            let secret =
                self.source(entry).and_then(|source| content::load_secret(source, &mut self.variables));
            // The user may have written the secret in place of its path, which the cause would show.
            let secret = match secret {
                Err(_) if entry.is_str() => {
                    bail!(
                        "{name}: no text file has this path; to give the value itself, write {{ text = \"...\" }}"
                    )
                }
                result => result.with_context(|| name.to_owned())?,
            };
            secrets.insert(self.variables.substitute(name, Scope::Value)?, secret);
        }
        Ok(secrets)
    }

    fn source(&mut self, item: &Item) -> Result<Source> {
        let keys: Vec<_> = item.as_table_like().into_iter().flat_map(TableLike::iter).collect();
        match keys[..] {
            [] if item.is_str() => {
                let text = self.text(item)?;
                let path = content::resolve(&self.file.path, &text);
                self.paths.push(path.clone());
                Ok(Source::File(path))
            }
            [("env", name)] => self.text(name).map(Source::Environment),
            [("text", text)] => {
                Ok(Source::Inline(text.as_str().context("expected text in quotes")?.to_owned()))
            }
            _ => bail!("expected a path, {{ env = \"VARIABLE\" }} or {{ text = \"...\" }}"),
        }
    }
}

/// Names a character that word processors and web pages put in place of a space or a quote.
fn lookalike_hint(found: char) -> Option<String> {
    let plain = match found {
        '‘' | '’' | '‚' | '“' | '”' | '„' => "a straight quote",
        _ if found.is_whitespace() && !found.is_ascii() => "an ordinary space",
        _ => return None,
    };
    Some(format!("; replace U+{:04X} with {plain}", u32::from(found)))
}

fn named(kind: &'static Kind, parent: &str, name: &str, line: usize) -> Result<Vec<Resource>> {
    ensure!(!name.is_empty(), "a name is empty");
    let names = (kind.names)(parent, name).with_context(|| format!("{name:?}"))?;
    Ok(names.iter().map(|name| Resource { line, ..Resource::new(kind, parent, name) }).collect())
}

fn integer(item: &Item) -> Option<String> {
    item.as_integer().map(|number| number.to_string())
}

/// A single value is a list of one.
fn entries(item: &Item) -> Vec<Item> {
    match item {
        Item::Value(toml_edit::Value::Array(values)) => values.iter().cloned().map(Item::Value).collect(),
        Item::ArrayOfTables(tables) => tables.iter().cloned().map(Item::Table).collect(),
        _ => vec![item.clone()],
    }
}
