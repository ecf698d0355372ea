//! Checks that the module dependency graph, derived from the sources, has no cycles.
//!
//! The graph covers the top-level modules of each crate in `src`, excluding test code.
//! `cargo test --test repository graph -- --nocapture` prints it in topological order, one module per line.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The one permitted cycle: a node's handlers receive an outbox, and an outbox is generic over its node.
const ALLOWED_CYCLE: [&str; 2] = ["runtime::node", "runtime::outbox"];

/// Each crate's folder, and the path prefix that other crates use to refer to it.
const CRATES: [(&str, &str); 7] = [
    ("runtime", "gossip_gloomers_runtime::"),
    ("tracer", "gossip_gloomers_tracer::"),
    ("inspector", "gossip_gloomers_inspector::"),
    ("checker", "gossip_gloomers_checker::"),
    ("simulator", "gossip_gloomers_simulator::"),
    ("diagnosis", "gossip_gloomers_diagnosis::"),
    ("workbench", "gossip_gloomers_workbench::"),
];

type Graph = BTreeMap<String, BTreeSet<String>>;

/// Returns a file's code without comments and tests, and the names of the test modules that it declares.
fn code(text: &str) -> (String, Vec<&str>) {
    let (mut code, mut tests) = (String::new(), Vec::new());
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if line.starts_with("#[cfg(") && line.contains("test") {
            let item = lines.next().unwrap_or_default();
            if let Some((_, name)) = item.strip_suffix(';').and_then(|item| item.split_once("mod ")) {
                tests.push(name);
            } else if item.ends_with('{') {
                lines.by_ref().find(|line| *line == "}");
            }
        } else if !line.trim_start().starts_with("//") {
            code.push_str(line);
            code.push('\n');
        }
    }
    (code, tests)
}

/// Returns the modules that `code` refers to after `prefix`, each qualified with `folder`.
fn referenced<'a>(code: &'a str, prefix: &'a str, folder: &'a str) -> impl Iterator<Item = String> + 'a {
    code.match_indices(prefix).filter_map(move |(at, found)| {
        let name = code[at + found.len()..].split(|c: char| !c.is_alphanumeric() && c != '_').next()?;
        name.starts_with(char::is_lowercase).then(|| format!("{folder}::{name}"))
    })
}

/// Appends the top-level module name, path and code for `file` and each of its submodules to `sources`.
fn collect(module: &str, file: &Path, sources: &mut Vec<(String, PathBuf, String)>) {
    let text = std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let (code, tests) = code(&text);
    sources.push((module.to_owned(), file.to_owned(), code));
    let Ok(entries) = file.with_extension("").read_dir() else { return };
    for path in entries.map(|entry| entry.expect("readable").path()) {
        let name = path.file_stem().and_then(|name| name.to_str()).expect("UTF-8");
        if path.extension().is_some_and(|extension| extension == "rs") && !tests.contains(&name) {
            collect(module, &path, sources);
        }
    }
}

/// Returns the top-level module name, path and non-test code of every source file.
fn sources() -> Vec<(String, PathBuf, String)> {
    let mut sources = Vec::new();
    for (prefix, _) in CRATES {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(prefix);
        for entry in folder.read_dir().expect("a folder") {
            let path = entry.expect("readable").path();
            let name = path.file_stem().and_then(|name| name.to_str()).expect("UTF-8");
            let is_module = path.extension().is_some_and(|extension| extension == "rs");
            if is_module && name != "lib" {
                collect(&format!("{prefix}::{name}"), &path, &mut sources);
            }
        }
    }
    sources
}

fn graph() -> Graph {
    let mut graph = Graph::new();
    for (module, _, code) in sources() {
        let own = module.split("::").next().unwrap_or_default();
        let others = CRATES.iter().flat_map(|(folder, prefix)| referenced(&code, prefix, folder));
        let dependencies = referenced(&code, "crate::", own).chain(others).filter(|used| *used != module);
        graph.entry(module.clone()).or_default().extend(dependencies);
    }
    let modules: BTreeSet<_> = graph.keys().cloned().collect();
    for dependencies in graph.values_mut() {
        dependencies.retain(|used| modules.contains(used));
    }
    graph
}

/// Returns the dependencies among a module's own file and its direct submodules.
fn file_graph(module: &str) -> Graph {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(module);
    let parent = folder.with_extension("rs");
    let files = sources().into_iter().filter(|(_, file, _)| *file == parent || file.parent() == Some(&folder));
    let stem = |file: &Path| file.file_stem().expect("a file name").to_string_lossy().into_owned();
    let files: BTreeMap<_, _> = files.map(|(_, file, code)| (stem(&file), code)).collect();
    let parent = stem(&parent);
    let is_separator = |c: char| !c.is_alphanumeric() && c != '_';
    let mut graph = Graph::new();
    for (name, code) in &files {
        let dependencies = graph.entry(name.clone()).or_default();
        if *name == parent {
            let prefixes = code.split(|c| c != ':' && is_separator(c)).filter_map(|path| path.split_once("::"));
            dependencies.extend(prefixes.map(|(first, _)| first.to_owned()).filter(|first| files.contains_key(first)));
        }
        for rest in code.split("super::").skip(1).filter(|_| *name != parent) {
            let group = rest.strip_prefix('{').and_then(|rest| rest.split('}').next());
            for path in group.map_or(vec![rest], |group| group.split(',').map(str::trim).collect()) {
                // Anything that is not a sibling module is an item of the parent.
                let first = path.split(is_separator).next().filter(|first| !first.is_empty());
                dependencies
                    .extend(first.map(|first| if files.contains_key(first) { first } else { &parent }.to_owned()));
            }
        }
    }
    graph
}

/// Prints the graph in topological order, and panics if it has a cycle.
#[expect(clippy::print_stdout, reason = "the tests print the graph on request")]
fn assert_acyclic(mut graph: Graph) {
    let mut done = BTreeSet::new();
    while !graph.is_empty() {
        let ready =
            graph.iter().find(|(_, dependencies)| dependencies.is_subset(&done)).map(|(module, _)| module.clone());
        let Some(module) = ready else {
            let remaining: Vec<_> = graph
                .iter()
                .map(|(module, dependencies)| format!("{module} -> {:?}", &(dependencies - &done)))
                .collect();
            panic!("these modules form a cycle:\n{}", remaining.join("\n"));
        };
        let dependencies = graph.remove(&module).unwrap_or_default();
        println!("{module:<22} {}", dependencies.into_iter().collect::<Vec<_>>().join(" "));
        done.insert(module);
    }
}

#[test]
fn the_module_graph_has_no_cycle() {
    let mut graph = graph();
    for (half, other) in [(0, 1), (1, 0)] {
        graph.get_mut(ALLOWED_CYCLE[half]).expect("both modules are in the graph").remove(ALLOWED_CYCLE[other]);
    }
    assert_acyclic(graph);
}

#[test]
fn the_gossip_files_have_no_import_cycle() {
    assert_acyclic(file_graph("runtime/gossip"));
}

/// The imports of `ptrace.rs` itself are exempt: it defines `Tracer`, whose fields have types from submodules that also
/// add methods to `Tracer`.
#[test]
fn the_ptrace_submodules_have_no_import_cycle() {
    let mut graph = file_graph("tracer/ptrace");
    graph.get_mut("ptrace").expect("the parent file is in the graph").clear();
    assert_acyclic(graph);
}

/// Each `match` on the workload is one more place to change when a workload is added. Only the workload's
/// module, its checker and the list of descriptors should need changes.
#[test]
fn only_descriptors_match_on_the_workload() {
    // Exceptions: the default for `--workload`, and the workload of challenge 3d. `Custom` stands for the absence
    // of a workload.
    const EXCEPTIONS: [(&str, &str); 2] = [("runner/config.rs", "LinKv"), ("report/challenges.rs", "Broadcast")];
    for (module, file, code) in sources() {
        let variants = code.match_indices("WorkloadKind::").map(|(at, found)| &code[at + found.len()..]);
        for rest in variants.filter(|_| module != "simulator::workload") {
            let name = rest.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
            let is_variant = name.starts_with(char::is_uppercase) && name.contains(char::is_lowercase);
            let is_exception =
                EXCEPTIONS.iter().any(|(place, referenced)| file.ends_with(place) && name == *referenced);
            assert!(
                !is_variant || is_exception || name == "Custom",
                "{} refers to the workload {name}",
                file.display()
            );
        }
    }
}

#[test]
fn code_is_distinguished_from_tests() {
    let text = "use crate::a::B;\n// crate::c\n#[cfg(test)]\nmod tests {\n    use crate::d;\n}\n\
                use gossip_gloomers_runtime::e::F;\n#[cfg(test)]\nmod f;\n";
    let (code, tests) = code(text);
    assert_eq!(code, "use crate::a::B;\nuse gossip_gloomers_runtime::e::F;\n");
    assert_eq!(tests, ["f"]);
    assert!(referenced(&code, "crate::", "runtime").eq(["runtime::a"]));
    assert!(referenced(&code, CRATES[0].1, "runtime").eq(["runtime::e"]));
}
