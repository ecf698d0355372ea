//! Reads syntax trees for the checks of the modules and of the public items.

use syn::{Attribute, Item, UseTree};

/// Returns whether an item is compiled only for tests, or for the feature `testing`.
#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is not exhaustive")]
pub(crate) fn is_test(item: &Item) -> bool {
    let attributes = match item {
        Item::Const(item) => &item.attrs,
        Item::Enum(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Static(item) => &item.attrs,
        Item::Struct(item) => &item.attrs,
        Item::Trait(item) => &item.attrs,
        Item::Type(item) => &item.attrs,
        Item::Use(item) => &item.attrs,
        _ => return false,
    };
    let mut lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    lists.any(|list| list.path.is_ident("cfg") && list.tokens.to_string().contains("test"))
}

pub(crate) fn has_attribute(attributes: &[Attribute], name: &str) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident(name))
}

/// Returns each name that a tree such as `a::{b, c::D as E}` binds, with its path.
pub(crate) fn bindings(tree: &UseTree) -> Vec<(String, String)> {
    match tree {
        UseTree::Path(parent) => {
            let prefix = parent.ident.to_string();
            let qualify =
                |(name, path)| (if name == "self" { prefix.clone() } else { name }, format!("{prefix}::{path}"));
            bindings(&parent.tree).into_iter().map(qualify).collect()
        }
        UseTree::Name(name) => vec![(name.ident.to_string(), name.ident.to_string())],
        UseTree::Rename(name) => vec![(name.rename.to_string(), name.ident.to_string())],
        UseTree::Glob(_) => vec![("*".to_owned(), "*".to_owned())],
        UseTree::Group(group) => group.items.iter().flat_map(bindings).collect(),
    }
}
