//! Applications: what they stand for, what is delivered, and where they are in a plan.

use std::{fs, path::Path, process::Command};

use photon_records::declarations::digest;
use serde_json::json;
use tempfile::TempDir;

use super::planning::deployed;
use crate::{
    content::Data,
    export,
    kinds::app::USER_DATA,
    parse,
    plan::{Options, Plan},
    print::print,
    report,
    resource::{Id, ProjectFile},
    state::State,
};

const APP: &str = "[app.blog]\ncompose = 'compose.yaml'\n";
const SITE: &str = "[site.'blog.org']\nmember = 'app:blog:8080'\n";

fn directory(names: &[&str]) -> TempDir {
    let dir = TempDir::new().unwrap();
    for name in names.iter().chain(&["compose.yaml"]) {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "content\r\n").unwrap();
    }
    dir
}

fn read(dir: &Path, tables: &str) -> anyhow::Result<ProjectFile> {
    let path = dir.join("blog.toml");
    fs::write(&path, format!("name = 'blog'\n{tables}")).unwrap();
    parse::read(&path, &[])
}

fn titles(file: &ProjectFile, state: &State, options: &Options) -> Vec<String> {
    let plan = Plan::new(file, state, options).unwrap();
    plan.steps.iter().map(|step| format!("{} {}", step.verb(), step.resource.id)).collect()
}

#[test]
fn app_is_deployed_once_its_instance_and_site_exist() {
    let dir = directory(&[]);
    let file = read(dir.path(), &format!("{APP}{SITE}[instance.blog]\ntag.team = 'web'")).unwrap();

    let steps = titles(&file, &State::default(), &Options::default());

    assert_eq!(steps.last().unwrap(), "deploy app.blog");
    let rules: Vec<_> =
        steps.iter().filter_map(|step| step.strip_prefix("create security-group.blog.allow.")).collect();
    assert_eq!(rules, ["all to all ipv4", "all to all ipv6", "tcp:22 from hosts", "tcp:8080 from hosts"]);
    let instance = &file.resources[&Id::new("instance", "blog")].values;
    assert_eq!(instance["tag"], json!({ "team": "web", "photon-app": "compose" }));
    assert_eq!(instance["network"], json!(["default,group=blog"]));
}

#[test]
fn user_data_stays_as_released() {
    assert_eq!(
        digest(USER_DATA),
        "6578c6ab70946ebd552c5c73cee46e68fdc0114135d33aba38ae04d9c0d10af9",
        "another text would rebuild every application"
    );
}

#[test]
fn delivery_leaves_out_what_the_project_file_names() {
    let names =
        [".env", ".git/HEAD", "conf/app.ini", "conf/debug.log", "data/rows", "password", "web/data/a"];
    let dir = directory(&names);
    let file =
        read(dir.path(), &format!("{APP}exclude = ['*.log', './data/']\nsecret.A = 'password'")).unwrap();

    let app = &file.resources[&Id::new("app", "blog")];

    let (Data::Bundle(bundle), Data::Secrets(secrets)) = (&app.data["compose"], &app.data["secret"]) else {
        panic!("the content was not loaded");
    };
    let bytes = bundle.archive().unwrap();
    let mut archive = tar::Archive::new(&bytes[..]);
    let names: Vec<_> = archive
        .entries()
        .unwrap()
        .map(|entry| entry.unwrap().path().unwrap().display().to_string())
        .collect();
    assert_eq!(names, [".env", "compose.yaml", "conf/app.ini", "web/data/a"]);
    assert_eq!(secrets["A"], "content");
}

#[test]
fn only_files_secrets_and_pulls_lead_to_a_deployment() {
    let dir = directory(&[]);
    let tables = format!("{APP}secret.A.text = 'first'\n");
    let file = |tables: &str| read(dir.path(), tables).unwrap();
    let state = deployed(&file(&tables));
    let plain = Options::default();

    assert!(titles(&file(&tables), &state, &plain).is_empty());
    assert_eq!(titles(&file(&format!("{tables}memory = '2G'")), &state, &plain), ["update instance.blog"]);
    assert_eq!(
        titles(&file(&tables), &state, &Options { pulls: true, ..Options::default() }),
        ["deploy app.blog"]
    );
    let rotated = file(&tables.replace("first", "second"));
    let text = report::text(&Plan::new(&rotated, &state, &plain).unwrap(), "", "");
    assert!(text.starts_with("deploy app.blog\n    secret = \"(new content)\"\n\n"), "{text}");
    fs::write(dir.path().join("added"), "").unwrap();
    assert_eq!(titles(&file(&tables), &state, &plain), ["deploy app.blog"]);
}

#[test]
fn mistakes_name_their_cause_and_no_secret() {
    let dir = directory(&[]);
    for (tables, expected) in [
        ("[app.blog]".to_owned(), "needs the key compose"),
        (APP.replace("compose.yaml", "absent.yaml"), "absent.yaml cannot be read"),
        (format!("{APP}secret.A = 'hunter2'"), "A: no text file has this path"),
        (format!("{APP}secret.'A B'.text = 'hunter2'"), "no name for a variable"),
        (format!("{APP}login.'ghcr.io'.text = 'hunter2'"), "not USER:PASSWORD"),
        (format!("{APP}exclude = '*.yaml'"), "covers the compose file"),
    ] {
        let message = format!("{:#}", read(dir.path(), &tables).unwrap_err());

        assert!(message.contains(expected) && !message.contains("hunter2"), "{message}");
    }
}

#[test]
fn export_describes_the_same_app() {
    let dir = directory(&["app/blog/compose.yaml"]);
    let tables = format!("{APP}{SITE}").replace("compose.yaml", "app/blog/compose.yaml");
    let state = deployed(&read(dir.path(), &tables).unwrap());
    let mut listed = state.clone();
    listed.resources.remove(&Id::new("app", "blog"));

    let printed = print("blog", &export::resources(&listed));

    assert_eq!(printed.missing_files, ["app/blog/compose.yaml"]);
    let exported = read(dir.path(), printed.text.split_once('\n').unwrap().1).unwrap();
    assert_eq!(titles(&exported, &state, &Options::default()), [""; 0], "{}", printed.text);
}

#[test]
fn guest_keeps_the_files_that_its_application_has_written() {
    let mut python = Command::new("python3");
    let output = python.args(["-B", "src/tests/test_files.py"]).env("PYTHONPATH", "guest").output().unwrap();

    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
