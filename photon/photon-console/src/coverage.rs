//! Keeps the console, the public APIs and the manual in step.
//!
//! The console reaches a method if its server calls it, or a module that `web/app.js` imports at any depth.
//! `web/pages/fixes` does not count, because a fix button appears only with its problem.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use regex::Regex;
use serde_json::Value;

const LIST: &str = include_str!("coverage.txt");
const OPENAPI_DIR: &str = "../../docs/openapi";
const MANUAL: &str = "../../docs/guides/console.md";
const MANUAL_HEADING: &str = "## What needs the CLI\n";

/// The clients of `web/lib/api.js`, with their OpenAPI documents.
const CLIENTS: [(&str, &str); 7] = [
    ("vm", "plasmavmc"),
    ("net", "prismnet"),
    ("lb", "fiberlb"),
    ("db", "flaredb"),
    ("storage", "lightningstor"),
    ("dns", "flashdns"),
    ("cloud", "photon"),
];

/// An API, and a `Service/Method` or `Message.field` of it.
type Item = (String, String);

#[derive(Default)]
struct Apis {
    methods: BTreeSet<Item>,
    fields: BTreeSet<Item>,
}

impl Apis {
    fn load() -> Self {
        let mut apis = Self::default();
        for path in files_in(OPENAPI_DIR, "json") {
            let api = path.file_stem().unwrap().to_str().unwrap();
            let document: Value = serde_json::from_str(&fs::read_to_string(&path).unwrap()).unwrap();
            for rpc in document["paths"].as_object().unwrap().keys() {
                apis.methods.insert((api.to_owned(), without_package(rpc).to_owned()));
            }
            for (message, schema) in document["components"]["schemas"].as_object().unwrap() {
                for field in schema["properties"].as_object().into_iter().flat_map(|fields| fields.keys()) {
                    apis.fields.insert((api.to_owned(), format!("{}.{field}", without_package(message))));
                }
            }
        }
        apis
    }

    /// Returns the method that `name` means. Without a client, a name that several APIs have means none.
    fn resolve(&self, client: Option<&str>, name: &str) -> Option<Item> {
        let api = CLIENTS.iter().find(|(known, _)| Some(*known) == client).map(|(_, api)| *api);
        let mut matches = self
            .methods
            .iter()
            .filter(|(owner, method)| method == name && api.is_none_or(|api| api == owner));
        let first = matches.next()?;
        matches.next().is_none().then(|| first.clone())
    }
}

fn without_package(name: &str) -> &str {
    name.rsplit('.').next().unwrap()
}

fn files_in(dir: &str, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|actual| actual == extension)).collect()
}

/// Returns the source of each module that the application loads.
fn loaded_modules() -> Vec<String> {
    let import = Regex::new(r#"from "(\.[^"]+\.js)";"#).unwrap();
    let web = Path::new("web").canonicalize().unwrap();
    let skipped = [web.join("vendor"), web.join("pages/fixes")];
    let mut sources = BTreeMap::new();
    let mut pending = vec![web.join("app.js")];
    while let Some(path) = pending.pop() {
        if sources.contains_key(&path) || skipped.iter().any(|dir| path.starts_with(dir)) {
            continue;
        }
        let source = fs::read_to_string(&path).unwrap();
        for captures in import.captures_iter(&source) {
            pending.push(path.with_file_name(&captures[1]).canonicalize().unwrap());
        }
        sources.insert(path, source);
    }
    sources.into_values().collect()
}

fn is_comment(line: &str) -> bool {
    ["//", "/*", "*"].iter().any(|start| line.trim_start().starts_with(start))
}

/// Returns the methods that the modules name. In `Instances/${verb}Instance`, the variable stands for each
/// string of the closest `@type` comment above it, which `tsc` holds the callers to.
fn methods_of_pages(apis: &Apis, modules: &[String]) -> BTreeSet<Item> {
    let call = Regex::new(r#"(?:(\w+)\.\w+\(\s*)?["`]([A-Z]\w+/\w*)(\$\{\w+\})?(\w*)["`]"#).unwrap();
    let login = Regex::new(r#"(?:createSession|callLogins)\("(\w+)""#).unwrap();
    let word = Regex::new(r#""(\w+)""#).unwrap();
    let mut methods = BTreeSet::new();
    for source in modules {
        for captures in call.captures_iter(source) {
            let before = &source[..captures.get(2).unwrap().start()];
            if before.lines().next_back().is_some_and(is_comment) {
                continue;
            }
            let mut infixes = vec![String::new()];
            if captures.get(3).is_some() {
                let signature = before.lines().rfind(|line| line.contains("@type")).unwrap_or_default();
                infixes = word.captures_iter(signature).map(|word| word[1].to_owned()).collect();
            }
            let client = captures.get(1).map(|client| client.as_str());
            for infix in infixes {
                methods.extend(apis.resolve(client, &format!("{}{infix}{}", &captures[2], &captures[4])));
            }
        }
        for captures in login.captures_iter(source) {
            methods.extend(apis.resolve(None, &format!("Logins/{}", &captures[1])));
        }
    }
    methods
}

/// Returns the methods that the console's server calls, by their JSON paths or through generated clients.
fn methods_of_server(apis: &Apis) -> BTreeSet<Item> {
    let mut files = files_in("src", "rs");
    files.retain(|path| !path.ends_with("coverage.rs"));
    let source: String = files.iter().map(|path| fs::read_to_string(path).unwrap()).collect();
    let source = source.replace('_', "").to_lowercase();
    let is_called = |(_, name): &&Item| {
        let name = name.to_lowercase();
        let (service, method) = name.split_once('/').unwrap();
        let has_client = source.contains(&format!("{service}client"));
        source.contains(&format!("{name}\"")) || (has_client && source.contains(&format!("client.{method}(")))
    };
    apis.methods.iter().filter(is_called).cloned().collect()
}

/// Returns the list's items, each with its reason.
fn parse_list(list: &str) -> Vec<(Item, &str)> {
    let mut entries = Vec::new();
    let mut reason = "";
    for line in list.lines().filter(|line| !line.starts_with('#')) {
        let Some(indented) = line.strip_prefix("  ") else {
            reason = line;
            continue;
        };
        let (api, names) = indented.split_once(' ').unwrap();
        entries.extend(names.split(' ').map(|name| ((api.to_owned(), name.to_owned()), reason)));
    }
    entries
}

/// Returns what must change for `list` to hold exactly the methods that `modules` and the server do not call.
fn find_gaps(modules: &[String], list: &str) -> Vec<String> {
    let apis = Apis::load();
    let mut reached = methods_of_pages(&apis, modules);
    reached.extend(methods_of_server(&apis));
    let read = Regex::new(r"/(Check|Describe|Export|Find|Get|List|Read|Watch)([A-Z]|$)").unwrap();
    let mut unlisted: BTreeSet<_> = apis.methods.difference(&reached).collect();
    unlisted.retain(|(_, name)| !read.is_match(name));

    let mut gaps = Vec::new();
    for (item, reason) in parse_list(list) {
        let (api, name) = &item;
        let is_needed = match name.split_once('.') {
            Some((_, field)) => apis.fields.contains(&item) && !is_set(field, modules),
            None => unlisted.remove(&item),
        };
        if !is_needed {
            gaps.push(format!("remove {api} {name} from coverage.txt"));
        } else if reason.is_empty() {
            gaps.push(format!("give {api} {name} a reason"));
        }
    }
    gaps.extend(unlisted.iter().map(|(api, name)| format!("call {api} {name}, or list it in coverage.txt")));
    gaps
}

/// Whether a module has `field` as the key of an object or as the name of a setting.
fn is_set(field: &str, modules: &[String]) -> bool {
    let pattern =
        Regex::new(&format!(r#"[{{,]\s+{field}[:,]|[{{,] {field} \}}|(name: |\()"{field}""#)).unwrap();
    modules.iter().any(|source| pattern.is_match(source))
}

#[test]
fn every_changing_method_is_reached_or_listed() {
    let gaps = find_gaps(&loaded_modules(), LIST);

    assert!(gaps.is_empty(), "{}", gaps.join("\n"));
}

#[test]
fn missing_and_stale_entries_are_reported() {
    let mut modules = loaded_modules();
    for source in &mut modules {
        *source = source.replace(r#"lb.call("Projects/LimitProject""#, "lb.call(rpc");
    }
    modules.push(r#"lb.call("Machines/RemoveMachine", { spec: { site: {} } });"#.to_owned());
    modules.push(r#"// net.call("Ports/PlugPort", {});"#.to_owned());
    let list = format!("{LIST}  fiberlb Pools/PaintPool PoolSpec.colour\n");

    let gaps = find_gaps(&modules, &list);

    for expected in [
        "remove fiberlb LoadBalancerSpec.site from coverage.txt",
        "remove fiberlb Machines/RemoveMachine from coverage.txt",
        "remove fiberlb Pools/PaintPool from coverage.txt",
        "remove fiberlb PoolSpec.colour from coverage.txt",
        "call fiberlb Projects/LimitProject, or list it in coverage.txt",
    ] {
        assert!(gaps.iter().any(|gap| gap == expected), "{expected} is not in {gaps:#?}");
    }
    assert!(!gaps.iter().any(|gap| gap.contains("RemoveMachine") && !gap.contains("fiberlb")), "{gaps:#?}");
    assert!(!gaps.iter().any(|gap| gap.contains("PlugPort")), "{gaps:#?}");
}

#[test]
fn manual_lists_the_tasks_that_need_the_cli() {
    let page = fs::read_to_string(MANUAL).unwrap();
    let (_, section) = page.split_once(MANUAL_HEADING).unwrap();
    let table = section.lines().skip_while(|line| !line.starts_with("| --- ")).skip(1);
    let documented: Vec<_> = table.map_while(|row| row.split('|').nth(1)).map(str::trim).collect();

    let entries = parse_list(LIST);
    let mut listed: Vec<_> = entries.iter().filter_map(|(_, reason)| reason.strip_prefix("CLI: ")).collect();
    listed.dedup();

    assert_eq!(documented, listed, "{MANUAL} and coverage.txt must have the same tasks, in the same order");
}
