//! Checks the public API against `tests/public_items.txt`, so that every API change is visible in its commit.
//!
//! The list is derived from the rustfmt-formatted sources. Starting at `src/lib.rs`, the test follows modules and
//! re-exports, and records each item's signature, public fields, variants and methods. To update the list, run
//! `GOLDEN=write cargo test --test repository public_items`.
//!
//! Every line of a released list must remain. Some additions break programs too, so the list also has each item's
//! *shape*: one line with all the members that a struct expression, a `match` or an `impl` has to name.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Names that are public only so that the workbench can use them.
const INTERNAL: [&str; 4] = ["checked", "invariants", "program", "MemoryLog"];

/// Keywords that introduce a named item.
const KINDS: [&str; 8] = ["fn", "struct", "enum", "trait", "type", "const", "static", "mod"];

/// Separates the path of a trait from its members that have no default.
const REQUIRES: &str = ": requires ";

/// A top-level item: its signature joined into one line, and the source lines of its body.
struct Item {
    signature: String,
    body: Vec<String>,
    /// Whether the item lacks `#[non_exhaustive]`.
    is_exhaustive: bool,
}

impl Item {
    /// Returns the item's keyword and name, or `None` for an unnamed item such as an `impl` block.
    fn name(&self) -> Option<(&str, &str)> {
        let mut words =
            self.signature.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty());
        let kind = words.by_ref().find(|word| KINDS.contains(word) && !self.signature.starts_with("impl"));
        // `const fn` is a function, not a constant.
        let kind = if kind == Some("const") && self.signature.contains(" fn ") {
            words.find(|word| *word == "fn")
        } else {
            kind
        };
        Some((kind?, words.next()?))
    }

    /// Returns the item's entries in the list, without those of its `impl` blocks.
    fn entries(&self) -> Vec<String> {
        let kind = self.name().map(|(kind, _)| kind);
        let mut entries = vec![without_private_fields(strip_syntax(&self.signature))];
        entries.extend(members(&self.body, matches!(kind, Some("enum" | "trait"))));
        entries.extend(self.shape());
        if kind == Some("enum") {
            entries.extend(variants_with_fields(&self.body));
        }
        entries
    }

    /// Returns the item's shape, unless programs cannot depend on it. The shape of an alias is its target.
    fn shape(&self) -> Option<String> {
        let members = declarations(&self.body);
        let names = |members: &[String]| {
            let names: BTreeSet<_> = members.iter().map(|member| member_name(member)).collect();
            format!("{{{}}}", Vec::from_iter(names).join(", "))
        };
        match self.name()?.0 {
            "struct" if self.is_exhaustive => {
                let positional = split_parenthesized(&self.signature).map(|(_, fields, _)| fields).unwrap_or_default();
                let mut fields = members.iter().map(String::as_str).chain(positional);
                fields.all(|field| field.starts_with("pub ")).then(|| format!("has only {}", names(&members)))
            }
            "enum" if self.is_exhaustive => Some(format!("has only {}", names(&members))),
            "trait" => {
                let has_value = |member: &str| member.starts_with("const ") && member.contains(" = ");
                let required: Vec<_> = members.into_iter().filter(|it| it.ends_with(';') && !has_value(it)).collect();
                Some(format!("requires {}", names(&required)))
            }
            "type" => self.signature.rsplit_once(" = ").map(|(_, target)| format!("stands for {target}")),
            _ => None,
        }
    }
}

/// Returns the name that a field, a variant or a member of a trait declares.
fn member_name(declaration: &str) -> &str {
    let mut words = declaration.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.find(|word| !KINDS.contains(word) && !["", "pub", "async", "unsafe"].contains(word)).unwrap_or_default()
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Joins a signature that spans several lines into one line, skipping comments.
fn signature(first: &str, lines: &mut dyn Iterator<Item = &str>) -> String {
    let mut signature = first.split(" // ").next().unwrap_or_default().trim().to_owned();
    // rustfmt may put each parameter on its own line, so a comma ends a signature only outside parentheses.
    let is_complete = |signature: &str| {
        let is_balanced = signature.matches('(').count() == signature.matches(')').count();
        let is_export = signature.starts_with("pub use ");
        let ends: &[char] = if signature.contains(" where ") { &['{', ';', '}'] } else { &['{', ';', '}', ','] };
        if is_export { signature.ends_with(';') } else { is_balanced && signature.ends_with(ends) }
    };
    while !is_complete(&signature) {
        let Some(line) = lines.next() else { break };
        if !line.trim_start().starts_with("//") {
            signature = format!("{signature} {}", line.trim());
        }
    }
    signature.replace("( ", "(").replace(", )", ")")
}

/// Strips `pub`, trailing punctuation and the value of a constant from a signature.
fn strip_syntax(signature: &str) -> &str {
    let signature = signature.trim_start_matches("pub ").trim_end_matches("{}").trim_end_matches(['{', ';', ',', ' ']);
    let has_value =
        ["const ", "static ", "type "].iter().any(|kind| signature.starts_with(kind)) && !signature.contains("fn ");
    if has_value { signature.split(" = ").next().unwrap_or_default() } else { signature }
}

/// Returns the top-level items of a file, excluding test code.
fn items(text: &str) -> Vec<Item> {
    let (mut items, mut lines, mut is_test) = (Vec::new(), text.lines(), false);
    let mut is_exhaustive = true;
    while let Some(line) = lines.next() {
        is_exhaustive &= !line.starts_with("#[non_exhaustive]");
        is_test |= line.starts_with("#[cfg(") && line.contains("test");
        if line.is_empty() || line.starts_with([' ', '/', '#', '}', ')']) {
            continue;
        }
        let signature = signature(line, &mut lines);
        let mut body = Vec::new();
        if signature.ends_with('{') && !signature.contains('}') {
            body.extend(lines.by_ref().take_while(|line| !line.starts_with('}')).map(str::to_owned));
        }
        if !std::mem::take(&mut is_test) {
            items.push(Item { signature: signature.trim_end_matches(['{', ';', ' ']).to_owned(), body, is_exhaustive });
        }
        is_exhaustive = true;
    }
    items
}

/// Returns the declarations in the body of an item, each joined into one line.
fn declarations(body: &[String]) -> Vec<String> {
    let mut declarations = Vec::new();
    let mut lines = body.iter().map(String::as_str);
    while let Some(line) = lines.next() {
        let own = line.strip_prefix("    ").filter(|line| !line.starts_with([' ', '/', '#', '}', ')']));
        declarations.extend(own.map(|own| signature(own, &mut lines)));
    }
    declarations
}

/// Returns the members declared in `body`: every member if `all` is set (enums and traits), otherwise the public ones.
fn members(body: &[String], all: bool) -> Vec<String> {
    declarations(body).iter().filter(|it| all || it.starts_with("pub ")).map(|it| strip_syntax(it).to_owned()).collect()
}

/// Returns the variants whose named fields span several lines, each with those fields.
fn variants_with_fields(body: &[String]) -> Vec<String> {
    let unindented: Vec<_> = body.iter().filter_map(|line| line.strip_prefix("    ")).collect();
    let variants = items(&unindented.join("\n")).into_iter().filter(|variant| !variant.body.is_empty());
    variants.map(|it| format!("{} {{ {} }}", it.signature, members(&it.body, true).join(", "))).collect()
}

/// The crate's public API, one item per line.
#[derive(Default)]
struct Interface {
    lines: BTreeSet<String>,
}

impl Interface {
    /// Adds a public module.
    fn module(&mut self, path: &str, file: &Path) {
        for item in &items(&read(file)) {
            if let Some(name) = item.signature.strip_prefix("pub mod ") {
                if INTERNAL.contains(&name) {
                    continue;
                }
                let below = file.with_extension("").join(format!("{name}.rs"));
                let below = if path.is_empty() { file.with_file_name(format!("{name}.rs")) } else { below };
                let nested = format!("{path}::{name}");
                if below.exists() {
                    self.module(&nested, &below);
                } else {
                    for line in item.body.iter().filter_map(|line| line.trim().strip_prefix("pub use ")) {
                        self.export(&nested, file, line.trim_end_matches(';'));
                    }
                }
            } else if let Some(exported) = item.signature.strip_prefix("pub use ") {
                self.export(path, file, exported);
            } else if item.signature.starts_with("pub ") {
                self.item(path, None, item, file);
            }
        }
    }

    /// Adds the items named by a re-export such as `a::b::{C, D as E}`.
    fn export(&mut self, path: &str, file: &Path, exported: &str) {
        let (from, names) = exported.rsplit_once("::").expect("a path");
        for name in names.trim_matches(['{', '}', ' ', ',']).split(',').map(str::trim) {
            let (name, renamed) = name.split_once(" as ").unwrap_or((name, name));
            // The members of these items are not ours, or are listed under their own paths.
            if from.starts_with("std::") || path.ends_with("prelude") {
                self.lines.insert(format!("{path}::{renamed}: use {from}::{name}"));
                continue;
            }
            let origin = module(from, file);
            if read(&origin).contains(&format!("pub mod {name};")) {
                self.module(&format!("{path}::{renamed}"), &origin.with_file_name(format!("{name}.rs")));
            } else if !MACROS.contains(name) && !INTERNAL.contains(&name) {
                let (item, origin) = find(from, name, file).unwrap_or_else(|| panic!("{exported}: {name} not found"));
                self.item(path, Some(renamed), &item, &origin);
            }
        }
    }

    /// Adds an item, its members, and the methods and trait impls defined in its file or in submodules.
    fn item(&mut self, path: &str, renamed: Option<&str>, item: &Item, file: &Path) {
        let Some((kind, name)) = item.name() else { return };
        let full = format!("{path}::{}", renamed.unwrap_or(name));
        self.lines.extend(item.entries().iter().map(|entry| format!("{full}: {entry}")));
        if !matches!(kind, "struct" | "enum") {
            return;
        }
        for part in files(file).iter().flat_map(|file| items(&read(file))) {
            let Some(self_type) = part.signature.strip_prefix("impl") else { continue };
            let self_type = self_type.split(" where ").next().unwrap_or_default();
            let (is_trait, self_type) =
                self_type.split_once(" for ").map_or((false, self_type), |(_, self_type)| (true, self_type));
            let self_type = if self_type.starts_with('<') {
                self_type.split_once("> ").map_or(self_type, |(_, self_type)| self_type)
            } else {
                self_type
            };
            if self_type.trim().split(['<', ' ']).next() != Some(name) {
                continue;
            }
            if is_trait {
                self.lines.insert(format!("{full}: {}", strip_syntax(&part.signature)));
            }
            for member in members(&part.body, false) {
                self.lines.insert(format!("{full}: {member}"));
            }
        }
    }
}

/// Returns the source files of a module and its submodules.
fn files(file: &Path) -> Vec<PathBuf> {
    let mut files = vec![file.to_owned()];
    let folder = file.with_extension("");
    let mut below: Vec<_> =
        folder.read_dir().into_iter().flatten().map(|entry| entry.expect("readable").path()).collect();
    below.sort();
    for path in below.into_iter().filter(|path| path.is_file() && !path.ends_with("tests.rs")) {
        files.extend(self::files(&path));
    }
    files
}

/// The names of the exported macros, which live at the crate root.
static MACROS: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let mut macros = BTreeSet::new();
    for file in files(&Path::new(ROOT).join("src/runtime.rs")).iter().skip(1) {
        let text = read(file);
        let names = text.split("#[macro_export]\nmacro_rules! ").skip(1).filter_map(|rest| rest.split(' ').next());
        macros.extend(names.map(str::to_owned));
    }
    macros
});

/// Resolves the module path `path`, as written in `file`, to a source file.
fn module(path: &str, file: &Path) -> PathBuf {
    let (first, rest) = path.split_once("::").unwrap_or((path, ""));
    let sources = Path::new(ROOT).join("src");
    let is_crate = |folder: &&Path| folder.join("lib.rs").exists();
    let (base, names) = match first {
        _ if first.starts_with("gossip_gloomers_") => (sources.join(&first["gossip_gloomers_".len()..]), rest),
        "crate" => (file.ancestors().skip(1).find(is_crate).expect("a crate").to_owned(), rest),
        "super" => (file.with_file_name(""), rest),
        "self" => (file.with_extension(""), rest),
        _ if file.ends_with("lib.rs") => (file.with_file_name(""), path),
        _ => (file.with_extension(""), path),
    };
    let module = names.split("::").filter(|name| !name.is_empty()).fold(base, |base, name| base.join(name));
    if names.is_empty() { module.join("lib.rs") } else { module.with_extension("rs") }
}

/// Looks up `name` in the module `from`, as written in `file`, following re-exports. Returns the item and its file.
fn find(from: &str, name: &str, file: &Path) -> Option<(Item, PathBuf)> {
    let target = module(from, file);
    let mut exports = Vec::new();
    for item in items(&read(&target)) {
        if item.name().is_some_and(|(_, found)| found == name) && item.signature.starts_with("pub ") {
            return Some((item, target));
        }
        exports.extend(item.signature.strip_prefix("pub use ").map(str::to_owned));
    }
    exports.iter().find_map(|exported| {
        let (from, names) = exported.rsplit_once("::")?;
        let mut names = names.trim_matches(['{', '}', ' ']).split(',').map(str::trim);
        names.any(|exported| exported == name).then(|| find(from, name, &target))?
    })
}

/// Splits a signature into the text before its parameters or tuple fields, those entries, and the text after them.
fn split_parenthesized(signature: &str) -> Option<(&str, Vec<&str>, &str)> {
    let (mut depth, mut open, mut start, mut entries) = (0, None, 0, Vec::new());
    for (at, character) in signature.char_indices() {
        match (character, open) {
            ('(', None) if depth == 0 => (depth, open, start) = (1, Some(at), at + 1),
            (',' | ')', Some(open)) if depth == 1 => {
                entries.extend(Some(signature[start..at].trim()).filter(|entry| !entry.is_empty()));
                if character == ')' {
                    return Some((&signature[..open], entries, &signature[at + 1..]));
                }
                start = at + 1;
            }
            ('(' | '[' | '<', _) => depth += 1,
            (')' | ']' | '>', _) if !signature[..=at].ends_with("->") => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Removes the private fields of a tuple struct. If the struct also has public fields, each private field becomes `_`,
/// because users depend on the positions of the public ones.
fn without_private_fields(signature: &str) -> String {
    let Some((before, fields, after)) = split_parenthesized(signature).filter(|_| signature.starts_with("struct "))
    else {
        return signature.to_owned();
    };
    let fields: Vec<_> = fields.into_iter().map(|field| if field.starts_with("pub ") { field } else { "_" }).collect();
    if fields.iter().all(|field| *field == "_") {
        format!("{before}{after}")
    } else {
        format!("{before}({}){after}", fields.join(", "))
    }
}

/// Removes the parts of a list entry that a user's program cannot depend on: private tuple fields (including the doc
/// comments that earlier lists recorded for them), parameter names, and `mut` on parameters.
fn normalize(line: &str) -> String {
    let (path, signature) = line.split_once(": ").expect("every entry starts with the item's path");
    let is_function = signature.split(' ').take(3).any(|word| word == "fn");
    let Some((before, parameters, after)) = split_parenthesized(signature).filter(|_| is_function) else {
        return format!("{path}: {}", without_private_fields(signature));
    };
    let types: Vec<_> = parameters
        .iter()
        .map(|parameter| parameter.split_once(": ").map_or(parameter.trim_start_matches("mut "), |(_, ty)| ty))
        .collect();
    format!("{path}: {before}({}){after}", types.join(", "))
}

/// Returns the lines of the list `released` that do not hold for the list `present`.
fn broken_promises<'a>(released: &'a str, present: &str) -> Vec<&'a str> {
    fn required(line: &str) -> Option<(&str, BTreeSet<&str>)> {
        let (path, names) = line.split_once(REQUIRES)?;
        Some((path, names.trim_matches(['{', '}']).split_terminator(", ").collect()))
    }
    let traits: BTreeMap<_, _> = present.lines().filter_map(required).collect();
    // A program that omits the options of an async node gets their default.
    let defaults = [("<O = ()>", ""), (", O = ()", ""), ("'_, O>", "'_, ()>"), (", O: Options + 'static", "")];
    let defaults = defaults.into_iter().chain([(", O>", ">"), ("<O>", "")]);
    let with_defaults = |line: &str| defaults.clone().fold(line.to_owned(), |line, (old, new)| line.replace(old, new));
    let defaulted: Vec<_> =
        present.lines().filter(|line| line.starts_with("tasks::Async")).map(with_defaults).collect();
    let lines: BTreeSet<_> = present.lines().chain(defaulted.iter().map(String::as_str)).map(normalize).collect();
    let holds = |line: &str| match required(line) {
        Some((path, before)) => traits.get(path).is_some_and(|now| now.is_subset(&before)),
        None => lines.contains(&normalize(line)),
    };
    released.lines().filter(|line| !holds(line)).collect()
}

#[test]
fn a_change_is_refused_only_if_it_can_break_a_program() {
    // In these sources, `|` starts an indented line, and `@` is the place of the change.
    let list = |source: &str| {
        let entries = items(&source.replace('|', "\n    "))[0].entries();
        entries.iter().map(|entry| format!("A: {entry}")).collect::<Vec<_>>().join("\n")
    };
    for (source, before, after, breaks) in [
        ("pub struct A {|pub a: u8,@", "", "|pub b: u8,", true),
        ("pub struct A {|pub a: u8,@", "", "|pub(crate) b: u8,", true),
        ("pub struct A {|a: u8,@", "", "|pub b: u8,", false),
        ("pub struct A {|pub a: @,", "u8", "u16", true),
        ("pub struct A@;", "", "(u8)", true),
        ("pub struct A(pub u8@);", "", ", pub u8", true),
        ("@pub struct A {|pub a: u8,", "", "#[non_exhaustive]\n", true),
        ("#[non_exhaustive]\npub struct A {|pub a: u8,@", "", "|pub b: u8,", false),
        ("pub enum A {|B,@", "", "|C,", true),
        ("#[non_exhaustive]\npub enum A {|B,@", "", "|C,", false),
        ("#[non_exhaustive]\npub enum A {|B {|    a: u8,@|},", "", "|    b: u8,", true),
        ("pub trait A {@", "", "|fn f();", true),
        ("pub trait A {@", "", "|type B: C<D = u8>;", true),
        ("pub trait A {@", "", "|fn f<T>()|where|    T: B,|    T: C;", true),
        ("pub trait A {@", "", "|fn f() {}|const B: u8 = 0;", false),
        ("pub trait A {|fn f()@", " {}", ";", true),
        ("pub trait A {|fn f()@", ";", " {}", false),
        ("pub fn f(@) {}", "a: u8", "a: u16", true),
        ("pub fn f(@) {}", "a: u8", "b: u8", false),
        ("pub fn f<T>()\nwhere|T: B,@\n{", "", "|T: C,", true),
        ("pub type A = @;", "u8", "u16", true),
    ] {
        let [released, present] = [before, after].map(|part| list(&source.replace('@', part)));
        assert_eq!(!broken_promises(&released, &present).is_empty(), breaks, "{released}\nbecame\n{present}");
    }
}

#[test]
fn comments_are_not_part_of_a_signature() {
    let items = items("pub struct A(\n    /// A comment (with a comma,\n    pub u8,\n    u16,\n);\n");
    assert_eq!(without_private_fields(strip_syntax(&items[0].signature)), "struct A(pub u8, _)");
}

#[test]
fn normalization_keeps_only_what_users_depend_on() {
    for (line, expected) in [
        ("A: struct A<'a>(/// The value's nodes; more may follow. &'a [Node<'a>])", "A: struct A<'a>"),
        ("A: struct A(pub(super) u8, Option<(u8, u8)>)", "A: struct A"),
        ("A: struct A(u8, pub Map<u8, u8>)", "A: struct A(_, pub Map<u8, u8>)"),
        ("A: Variant(u8, u16)", "A: Variant(u8, u16)"),
        ("A: const fn f(mut self, mut n: u8) -> Self", "A: const fn f(self, u8) -> Self"),
        ("A: fn f(&mut self, (a, b): (u8, &mut u8))", "A: fn f(&mut self, (u8, &mut u8))"),
        ("A: fn f<F: Fn(u8) -> u8>(f: F, g: impl Fn() -> u8)", "A: fn f<F: Fn(u8) -> u8>(F, impl Fn() -> u8)"),
    ] {
        assert_eq!(normalize(line), expected);
    }
}

#[test]
fn the_public_items_match_the_list() {
    let mut interface = Interface::default();
    interface.module("", &Path::new(ROOT).join("src/lib.rs"));
    interface.lines.extend(MACROS.iter().map(|name| format!("{name}!: macro")));
    let mut found = String::new();
    for line in &interface.lines {
        writeln!(found, "{}", line.trim_start_matches("::")).expect("writing to a String cannot fail");
    }
    let list = Path::new(ROOT).join("tests/public_items.txt");
    if std::env::var_os("GOLDEN").is_some_and(|mode| mode == "write") {
        std::fs::write(&list, found).expect("writable");
        return;
    }
    let (expected, found) = (read(&list), found.lines().collect::<BTreeSet<_>>());
    let expected: BTreeSet<_> = expected.lines().collect();
    let removed = expected.difference(&found).map(|line| format!("- {line}"));
    let new = found.difference(&expected).map(|line| format!("+ {line}"));
    let changes: Vec<_> = removed.chain(new).collect();
    assert!(changes.is_empty(), "the public API changed; rerun with GOLDEN=write to accept:\n{}", changes.join("\n"));
}

#[test]
fn every_public_item_of_an_earlier_release_keeps_its_signature_and_its_shape() {
    let list = |path: &str| read(&Path::new(ROOT).join("tests").join(path));
    let commits = ["37cb4ea", "dc6be48", "26c0c50", "21ca1152"];
    let released = commits.map(|release| list(&format!("earlier/{release}/public_items.txt"))).concat();
    // Those lists cut a `where` clause after its first bound. `shapes.txt` has the whole signatures.
    let whole = released.split_inclusive('\n').filter(|line| !line.ends_with(" where N: Node + 'static\n"));
    let released = whole.collect::<String>() + &list("earlier/21ca1152/shapes.txt");
    let released = released + &list("earlier/e22a2617/public_items.txt");
    // These types appear in signatures but were never exported, so no program can refer to them by name.
    let released = released.replace("&Wires", "&SocketLinks").replace("&Moment", "&TestSnapshot");
    let broken = broken_promises(&released, &list("public_items.txt"));
    assert!(broken.is_empty(), "programs can depend on these released items, which changed:\n{}", broken.join("\n"));
}
