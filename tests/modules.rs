//! Checks that the sibling modules in every folder of every crate in `src` have no import cycle.
//!
//! The imports are read from the sources, excluding test code. A module includes its submodules, and an import of a
//! re-exported item counts as an import of the module that defines the item. Cargo forbids cycles among the crates.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The permitted cycles. Each is a folder, and the modules in that folder that may import each other.
const ALLOWED_CYCLES: [(&str, &str); 1] = [
    // A node's handlers receive an outbox, and an outbox is generic over its node.
    ("runtime", "node outbox"),
];

/// The name under which the file `foo.rs` appears in the graph of the folder `foo`.
const PARENT: &str = "super";

/// For each module in a folder, the modules that it imports, each with one of the paths that it uses.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, String>>;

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

/// Splits the identifier at the start of `text` from the rest.
fn identifier(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len()))
}

/// Appends the paths of a tree such as `a::{b, c::D as E}` to `paths`, each with the name that it would bind in a `use`
/// declaration. Returns the text after the tree.
fn expand<'a>(prefix: &str, text: &'a str, paths: &mut Vec<(String, String)>) -> &'a str {
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = expand(prefix, rest.trim_start(), paths).trim_start();
            let Some(next) = rest.strip_prefix(',') else { return rest.strip_prefix('}').unwrap_or(rest) };
            rest = next;
        }
    }
    let (segment, rest) = identifier(text);
    if let Some(rest) = rest.strip_prefix("::") {
        return expand(&format!("{prefix}{segment}::"), rest, paths);
    }
    let path = format!("{prefix}{segment}");
    let last = path.trim_end_matches("::self").rsplit("::").next().unwrap_or_default();
    let (alias, rest) = rest.strip_prefix(" as ").map_or(("", rest), identifier);
    let name = if alias.is_empty() { last } else { alias };
    paths.push((path.clone(), name.to_owned()));
    rest
}

/// A source file without its tests.
struct Module {
    code: String,
    /// Every path in the code that has several segments.
    paths: BTreeSet<String>,
    /// The path behind each name that a `use` declaration binds.
    bindings: BTreeMap<String, String>,
}

impl Module {
    fn of(code: String) -> Self {
        let (mut paths, mut bindings, mut rest) = (BTreeSet::new(), BTreeMap::new(), code.as_str());
        while let Some(separator) = rest.find("::") {
            let before = rest[..separator].trim_end_matches(|c: char| c.is_alphanumeric() || c == '_');
            let mut found = Vec::new();
            rest = expand("", &rest[before.len()..], &mut found);
            for (path, name) in found {
                // A trailing comma in a group yields an empty name.
                if before.ends_with("use ") && !name.is_empty() && identifier(&path).0 != name {
                    bindings.insert(name, path.clone());
                }
                paths.insert(path);
            }
        }
        Self { code, paths, bindings }
    }
}

/// The modules of all crates, by names such as `runtime/wire/json`.
struct Sources(BTreeMap<String, Module>);

impl Sources {
    fn read() -> Self {
        let mut sources = Self(BTreeMap::new());
        for entry in Path::new(env!("CARGO_MANIFEST_DIR")).join("src").read_dir().expect("a folder") {
            let folder = entry.expect("readable").path();
            if folder.join("lib.rs").exists() {
                sources.add(&folder.file_name().expect("a name").to_string_lossy(), &folder.join("lib.rs"), &folder);
            }
        }
        sources
    }

    /// Adds the module in `file`, and its submodules in `folder`.
    fn add(&mut self, module: &str, file: &Path, folder: &Path) {
        let text = std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let (code, tests) = code(&text);
        self.0.insert(module.to_owned(), Module::of(code));
        for path in folder.read_dir().into_iter().flatten().map(|entry| entry.expect("readable").path()) {
            let name = path.file_stem().and_then(|name| name.to_str()).expect("UTF-8");
            if path.extension().is_some_and(|extension| extension == "rs") && path != file && !tests.contains(&name) {
                self.add(&format!("{module}/{name}"), &path, &path.with_extension(""));
            }
        }
    }

    /// Returns the module that `path` leads to from the module `from`. A path into another crate leads nowhere, and so
    /// ends in the module that imports the item.
    fn resolve<'a>(&'a self, from: &'a str, path: &str) -> &'a str {
        let mut module = from;
        for segment in path.split("::") {
            module = match (segment, self.0.get_key_value(&format!("{module}/{segment}"))) {
                ("self", _) => module,
                ("crate", _) => identifier(module).0,
                ("super", _) => module.rsplit_once('/').map_or(module, |(parent, _)| parent),
                (_, Some((child, _))) => child,
                (_, None) => {
                    let Some(bound) = self.0[module].bindings.get(segment) else { break };
                    let origin = self.resolve(module, bound);
                    if !origin.ends_with(&format!("/{segment}")) {
                        return origin;
                    }
                    origin
                }
            };
        }
        module
    }

    /// Returns the imports among the modules in a folder and their [`PARENT`].
    fn graph(&self, folder: &str) -> Graph<'_> {
        fn member<'a>(folder: &str, module: &'a str) -> Option<&'a str> {
            let rest = module.strip_prefix(folder)?;
            if rest.is_empty() { Some(PARENT) } else { Some(identifier(rest.strip_prefix('/')?).0) }
        }
        let mut graph = Graph::new();
        for (name, module) in &self.0 {
            let Some(from) = member(folder, name) else { continue };
            let imports =
                module.paths.iter().filter_map(|path| Some((member(folder, self.resolve(name, path))?, path)));
            let imports = imports.filter(|(to, _)| *to != from).map(|(to, path)| (to, path.clone()));
            graph.entry(from).or_default().extend(imports);
        }
        graph
    }

    /// Like [`Self::graph`], but without the parent, which usually both declares shared types and calls its submodules.
    fn siblings(&self, folder: &str) -> Graph<'_> {
        let mut graph = self.graph(folder);
        graph.remove(PARENT);
        graph
    }
}

/// Returns the imports that are part of a cycle, each as the importing and the imported module.
fn cyclic_imports<'a>(graph: &Graph<'a>) -> Vec<(&'a str, &'a str)> {
    let imports = |module: &str| graph.get(module).into_iter().flat_map(BTreeMap::keys).copied();
    let leads_back = |(from, to): &(&'a str, &'a str)| {
        let (mut reached, mut next) = (BTreeSet::new(), vec![*to]);
        while let Some(module) = next.pop() {
            next.extend(imports(module).filter(|import| reached.insert(*import)));
        }
        reached.contains(from)
    };
    graph.keys().flat_map(|from| imports(from).map(move |to| (*from, to))).filter(leads_back).collect()
}

#[test]
fn no_folder_has_an_import_cycle_except_the_permitted_ones() {
    let (sources, mut problems) = (Sources::read(), Vec::new());
    let mut found = Vec::new();
    for folder in sources.0.keys() {
        let graph = sources.siblings(folder);
        let imports = cyclic_imports(&graph);
        let modules: BTreeSet<_> = imports.iter().map(|(from, _)| *from).collect();
        let modules = Vec::from_iter(modules).join(" ");
        if ALLOWED_CYCLES.contains(&(folder, &modules)) {
            found.push(folder.as_str());
        } else {
            problems.extend(imports.iter().map(|(from, to)| format!("{folder}/{from} -> {to}: {}", graph[from][to])));
        }
    }
    assert!(problems.is_empty(), "these imports form cycles:\n{}", problems.join("\n"));
    assert_eq!(found, ALLOWED_CYCLES.map(|(folder, _)| folder), "a permitted cycle no longer exists");
}

#[test]
fn the_gossip_files_have_no_import_cycle_through_their_parent() {
    assert_eq!(cyclic_imports(&Sources::read().graph("runtime/gossip")), []);
}

#[test]
fn a_cycle_is_found_however_its_imports_are_written() {
    let cycle = |import: &str| {
        let files = [
            ("c", "mod f;"),
            ("c/f", "pub use a::{A, Other as Renamed}; use std::fmt::Debug; pub struct Shared;"),
            ("c/f/a", "use super::b::B;"),
            ("c/f/b", ""),
            ("c/f/b/inner", import),
        ];
        let sources = Sources(files.map(|(name, code)| (name.to_owned(), Module::of(code.to_owned()))).into());
        cyclic_imports(&sources.siblings("c/f")) == [("a", "b"), ("b", "a")]
    };
    for import in [
        "use crate::f::a::A;",
        "use super::super::a;",
        "use crate::f::{\n    Shared, b::{self, B},\n    A,\n};",
        "use crate::f::Renamed;",
        "use crate::f; fn g() { f::a::g::<u8>() }",
    ] {
        assert!(cycle(import), "{import}");
    }
    for import in ["use crate::f::{Debug, Shared};", "use super::B;", "use other::f::a::A;"] {
        assert!(!cycle(import), "{import}");
    }
}

/// Each `match` on the workload is one more place to change when a workload is added. Only the workload's
/// module, its checker and the list of descriptors should need changes.
#[test]
fn only_descriptors_match_on_the_workload() {
    // Exceptions: the default for `--workload`, and the workload of challenge 3d. `Custom` stands for the absence
    // of a workload.
    const EXCEPTIONS: [(&str, &str); 2] = [("simulator/config", "LinKv"), ("report/challenges", "Broadcast")];
    for (module, Module { code, .. }) in Sources::read().0 {
        // The test kit has a frozen list of its own, which it converts.
        let is_list = module.starts_with("simulator/workload") || module == "workbench/simulation/workload";
        for rest in code.split("WorkloadKind::").skip(1).filter(|_| !is_list) {
            let name = rest.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
            let is_variant = name.starts_with(char::is_uppercase) && name.contains(char::is_lowercase);
            let is_exception = EXCEPTIONS.iter().any(|(place, variant)| module.ends_with(place) && name == *variant);
            assert!(!is_variant || is_exception || name == "Custom", "{module} refers to the workload {name}");
        }
    }
}

#[test]
fn no_two_types_of_the_workbench_have_the_same_name() {
    // The test kit has frozen copies of the first three. The others have a placeholder in builds that lack them.
    const DEFINED_TWICE: [&str; 5] = ["Fault", "Jitter", "WorkloadKind", "SignalHandlers", "TracedCluster"];
    let (sources, mut homes) = (Sources::read(), BTreeMap::<_, BTreeSet<_>>::new());
    let is_checked = |module: &str| matches!(identifier(module).0, "simulator" | "diagnosis" | "workbench");
    for (module, Module { code, .. }) in sources.0.iter().filter(|(module, _)| is_checked(module)) {
        let rests = ["struct ", "enum ", "trait "].into_iter().flat_map(|keyword| code.split(keyword).skip(1));
        for rest in rests.filter(|rest| rest.starts_with(char::is_uppercase)) {
            homes.entry(identifier(rest).0).or_default().insert(module);
        }
    }
    homes.retain(|name, modules| modules.len() > 1 + usize::from(DEFINED_TWICE.contains(name)));
    assert!(homes.is_empty(), "these names have several meanings: {homes:#?}");
}

#[test]
fn code_is_distinguished_from_tests() {
    let text = "use crate::a::B;\n// crate::c\n#[cfg(test)]\nmod tests {\n    use crate::d;\n}\n\
                use gossip_gloomers_runtime::e::F;\n#[cfg(test)]\nmod f;\n";
    let (code, tests) = code(text);
    assert_eq!(code, "use crate::a::B;\nuse gossip_gloomers_runtime::e::F;\n");
    assert_eq!(tests, ["f"]);
}
