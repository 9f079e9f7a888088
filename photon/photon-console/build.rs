//! Renders the manual as HTML, so that the console can show the manual of its own release without a network.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

use pulldown_cmark::{CowStr, Event, Options, Parser, Tag, TagEnd, html};

const DOCS: &str = "../../docs";
const TOP_PAGES: [&str; 6] =
    ["README.md", "comparison.md", "concepts.md", "getting-started.md", "shop.md", "survive.md"];
/// The embedded directories of the manual.
const CHAPTERS: [&str; 4] = ["guides", "images", "operations", "reference"];

fn main() -> io::Result<()> {
    // `include_dir!` cannot track added files.
    println!("cargo:rerun-if-changed=web");
    for name in CHAPTERS.iter().chain(&TOP_PAGES) {
        println!("cargo:rerun-if-changed={DOCS}/{name}");
    }
    let output = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default()).join("manual");
    if output.exists() {
        fs::remove_dir_all(&output)?;
    }
    render_chapter("", &output)?;
    CHAPTERS.iter().try_for_each(|chapter| render_chapter(chapter, &output.join(chapter)))
}

fn render_chapter(chapter: &str, output: &Path) -> io::Result<()> {
    fs::create_dir_all(output)?;
    for entry in fs::read_dir(Path::new(DOCS).join(chapter))? {
        let entry = entry?;
        let source = entry.path();
        let target = output.join(entry.file_name());
        if source.extension().is_some_and(|extension| extension == "md") {
            fs::write(target.with_extension("html"), render_page(chapter, &fs::read_to_string(source)?))?;
        } else if source.is_file() {
            fs::copy(source, target)?;
        }
    }
    Ok(())
}

fn render_page(chapter: &str, markdown: &str) -> String {
    let events: Vec<_> = Parser::new_ext(markdown, Options::ENABLE_TABLES).collect();
    let mut title = String::new();
    html::push_html(&mut title, [Event::Text(heading_text(&events).into())].into_iter());
    let mut body = String::new();
    html::push_html(&mut body, adapt(chapter, &events).into_iter());
    format!(
        r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{title} · PhotonCloud</title>
<link rel="icon" href="/logo.svg">
<link rel="stylesheet" href="/layout.css">
<link rel="stylesheet" href="/manual.css">
<script src="/manual.js"></script>
<script type="module" src="/manual-search.js"></script>
<nav>
<a href="/manual/README.html">Manual</a>
<input type="search" aria-label="Search the manual" placeholder="Search the manual" maxlength="200">
</nav>
<section id="search-results" aria-label="Search results" hidden><p role="status"></p><ol></ol></section>
<main>{body}</main>
</html>
"#
    )
}

/// Gives headings their anchors, and points links at the rendered pages. A link to a file that is not
/// embedded becomes plain text.
fn adapt<'a>(chapter: &str, events: &[Event<'a>]) -> Vec<Event<'a>> {
    let mut adapted = Vec::new();
    let mut is_in_dropped_link = false;
    for (index, event) in events.iter().enumerate() {
        let mut event = event.clone();
        match &mut event {
            Event::Start(Tag::Heading { id, .. }) => *id = Some(anchor(&heading_text(&events[index..]))),
            Event::Start(Tag::Link { dest_url, .. }) => {
                let target = link_target(chapter, dest_url);
                is_in_dropped_link = target.is_none();
                let Some(target) = target else { continue };
                *dest_url = target.into();
            }
            Event::End(TagEnd::Link) if is_in_dropped_link => continue,
            _ => {}
        }
        adapted.push(event);
    }
    adapted
}

/// Returns the text up to the end of the first heading.
fn heading_text(events: &[Event<'_>]) -> String {
    events
        .iter()
        .take_while(|event| !matches!(event, Event::End(TagEnd::Heading(_))))
        .filter_map(|event| match event {
            Event::Text(text) | Event::Code(text) => Some(text.as_ref()),
            _ => None,
        })
        .collect()
}

/// Derives an anchor as GitHub does, because the manual's links are written for it.
fn anchor(heading: &str) -> CowStr<'static> {
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|character| character.is_alphanumeric() || matches!(character, '-' | '_'));
    anchor.into()
}

fn link_target(chapter: &str, url: &str) -> Option<String> {
    if url.starts_with('#') || url.contains("://") {
        return Some(url.to_owned());
    }
    let path = match url.strip_prefix("../") {
        Some(path) if !chapter.is_empty() => path.to_owned(),
        _ => Path::new(chapter).join(url).display().to_string(),
    };
    let dir = path.rsplit_once('/').map(|(dir, _)| dir);
    let is_embedded = dir.is_none_or(|dir| CHAPTERS.contains(&dir)) && path.contains(".md");
    is_embedded.then(|| format!("/manual/{}", path.replacen(".md", ".html", 1)))
}
