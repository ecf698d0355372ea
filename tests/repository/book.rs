//! Checks the documentation: links resolve, quoted code is current, and the table of contents is complete.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::{ROOT, read_file};

/// Returns the Markdown pages that these tests check.
fn pages() -> Vec<PathBuf> {
    let folders = [
        "",
        ".github",
        "docs",
        "docs/design",
        "benches",
        "examples",
        "flamegraphs",
        "packaging",
        "tests",
        "tests/recordings",
    ];
    let files = folders.iter().flat_map(|folder| fs::read_dir(Path::new(ROOT).join(folder)).into_iter().flatten());
    let pages: Vec<_> = files.filter_map(|file| Some(file.ok()?.path())).collect();
    pages.into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

/// Returns `text` without its fenced code blocks.
fn prose(text: &str) -> String {
    let mut is_code = false;
    let lines = text.lines().filter(|line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the targets of the Markdown links in `prose`.
fn links(prose: &str) -> impl Iterator<Item = &str> {
    prose.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

/// Returns the anchors that a Markdown renderer generates for the headings in `prose`.
fn anchors(prose: &str) -> BTreeSet<String> {
    let headings = prose.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let anchor = |heading: &str| {
        // A link in a heading contributes its text to the anchor, but not its target.
        let parts = heading.split("](").enumerate();
        let text: String =
            parts.map(|(n, part)| if n == 0 { part } else { part.split_once(')').map_or("", |p| p.1) }).collect();
        let kept = text.to_lowercase().replace(' ', "-");
        kept.chars().filter(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_')).collect()
    };
    headings.map(anchor).collect()
}

/// Returns whether the file exists and has a heading with this anchor, which may be empty.
fn resolves(file: &Path, anchor: &str) -> bool {
    let has_heading = || fs::read_to_string(file).is_ok_and(|text| anchors(&prose(&text)).contains(anchor));
    if anchor.is_empty() { file.exists() } else { has_heading() }
}

#[test]
fn every_link_resolves() {
    let mut broken = Vec::new();
    for page in pages() {
        let prose = prose(&fs::read_to_string(&page).expect("a page"));
        for link in links(&prose).filter(|link| !link.contains("://")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            if !resolves(&target, heading) {
                broken.push(format!("{}: {link}", page.strip_prefix(ROOT).unwrap_or(&page).display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn every_page_that_a_message_or_a_comment_names_exists() {
    let (mut count, mut broken) = (0, Vec::new());
    let is_end = |letter: char| !letter.is_alphanumeric() && !"/.#-_".contains(letter);
    for path in files(Path::new(ROOT)) {
        let Ok(text) = fs::read_to_string(&path) else { continue };
        let words = text.lines().filter(|line| line.contains(".md")).flat_map(|line| line.split(is_end));
        for link in words.map(|word| word.trim_matches(['.', '/'])).filter(|word| word.starts_with("docs/")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            count += 1;
            if !resolves(&Path::new(ROOT).join(file), heading) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(count > 50 && broken.is_empty(), "{count} links: {broken:#?}");
}

/// `tests/examples/guide.txt` lists the examples that swarms run.
#[test]
fn every_recipe_of_the_guide_is_part_of_the_example_linked_before_it_which_a_swarm_runs() {
    let page = ["docs/runtime.md", "docs/test-kit.md"].map(read_file).concat();
    let swarms = read_file("tests/examples/guide.txt");
    let unindented = |code: &str| code.lines().map(str::trim_start).collect::<Vec<_>>().join("\n");
    let recipes: Vec<_> = page.match_indices("```rust\n").collect();
    assert!(recipes.len() > 10);
    for (start, fence) in recipes {
        let (code, _) = page[start + fence.len()..].split_once("```").expect("a closing fence");
        let link = links(&page[..start]).filter_map(|link| link.strip_prefix("../examples/")).last().expect("a link");
        let example = unindented(&read_file(&format!("examples/{link}")));
        assert!(example.contains(&unindented(code)), "examples/{link} lacks this code from the guide:\n{code}");
        let name = link.split(['/', '.']).next();
        assert!(swarms.lines().any(|line| line.split(' ').next() == name), "no swarm runs examples/{link}");
    }
}

#[test]
fn every_cargo_target_named_in_the_docs_exists() {
    let mut manifests = String::new();
    for path in files(Path::new(ROOT)) {
        if path.ends_with("Cargo.toml") {
            manifests += &fs::read_to_string(path).expect("a manifest");
        }
    }
    let exists = |name: &str| {
        let is_in = |folder: &str| Path::new(ROOT).join(folder).join(name).with_extension("rs").exists();
        manifests.contains(&format!("\nname = \"{name}\"\n"))
            || is_in("examples")
            || is_in("benches/contenders/examples")
    };
    let mut missing = Vec::new();
    for page in pages() {
        let text = fs::read_to_string(&page).expect("a page");
        let words: Vec<_> = text.split([' ', '\n', '`']).filter(|word| !word.is_empty()).collect();
        // An option after `--` belongs to the program, not to cargo.
        let options = words.windows(3).filter(|triple| triple[0] != "--").map(|triple| &triple[1..]);
        let named = options.filter(|pair| ["--test", "--bench", "--example"].contains(&pair[0]));
        let unknown = named.map(|pair| pair[1].trim_end_matches([',', '.', ')', ':'])).filter(|name| !exists(name));
        missing.extend(unknown.map(|name| format!("{}: {name}", page.display())));
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn every_page_is_in_the_table_of_contents() {
    let contents = fs::read_to_string(Path::new(ROOT).join("docs/SUMMARY.md")).expect("a table of contents");
    let listed: BTreeSet<_> = links(&contents).map(str::to_owned).collect();
    let docs = Path::new(ROOT).join("docs");
    let names = pages().into_iter().filter_map(|page| Some(page.strip_prefix(&docs).ok()?.to_str()?.to_owned()));
    assert_eq!(listed, names.filter(|name| name != "SUMMARY.md").collect());
}

/// Returns the files under `folder`, skipping git's data, build output and stored runs.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let is_ours = |path: &PathBuf| ![".git", "target", "store"].iter().any(|name| path.ends_with(name));
    entries.filter(is_ours).flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The repository's URL is defined only by `repository` in `Cargo.toml`, so that it can be changed in one place.
#[test]
fn only_the_manifest_contains_the_repository_url() {
    // Each pattern is split in two so that this file does not match it.
    let ours = [("https://", "gloomers"), ("git@", "gloomers"), ("gossip-gloomers/", "gossip-gloomers")];
    let is_address =
        |word: &str| ours.iter().any(|(start, name)| word.starts_with(start) && word[start.len()..].contains(name));
    let is_end = |letter: char| letter.is_whitespace() || "\"'`()[]<>|,;$".contains(letter);
    let mut violations = Vec::new();
    for path in files(Path::new(ROOT)) {
        let Ok(text) = fs::read_to_string(&path) else { continue };
        for (number, line) in text.lines().enumerate().filter(|(_, line)| line.contains("gloomers")) {
            let is_definition = path.ends_with("Cargo.toml") && line.starts_with("repository = ");
            if let (false, Some(address)) = (is_definition, line.split(is_end).find(|word| is_address(word))) {
                violations.push(format!("{}:{}: {address}", path.display(), number + 1));
            }
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}
