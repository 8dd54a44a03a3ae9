//! Rules that keep the public surface small and able to change.

use std::collections::BTreeMap;

use syn::{Attribute, Expr, Item, Lit};

use super::modules::{COMMAND, Target, Workspace};
use super::names::Names;
use super::rust::{self, Export};

/// The crates that programs use. All other libraries are internal.
pub(crate) const FOR_PROGRAMS: [&str; 7] = [
    "outlive",
    "outlive-c",
    "outlive-embedded",
    "outlive-heap",
    "outlive-kv",
    "outlive-pair",
    "outlive-testing",
];
/// How the comment of an internal crate begins.
const INTERNAL: &str = "Internal to Outlive";
/// A struct whose name ends like this holds options.
const OPTIONS: [&str; 5] = ["Options", "Config", "Settings", "Limits", "Bounds"];

/// Structs that callers write as literals, so that another field breaks them. A new one must be
/// `#[non_exhaustive]`, and a released one must keep its fields. This holds for options in any
/// crate, and for every struct that a crate for programs offers.
pub(super) fn exhaustive_structs(workspace: &Workspace, released: &Names) -> Vec<String> {
    let mut paths: BTreeMap<Target, Vec<String>> = BTreeMap::new();
    for Export { scope, name, target } in rust::exports(workspace) {
        if let Some(target) = workspace.unalias(target) {
            paths.entry(target).or_default().push(format!("{scope}::{name}"));
        }
    }
    let mut findings = Vec::new();
    for (target, paths) in paths {
        let Some(Item::Struct(item)) = workspace.item(target) else {
            continue;
        };
        let holds_options = OPTIONS.iter().any(|end| item.ident.to_string().ends_with(end));
        if !rust::is_exhaustive(item) || !(holds_options || paths.iter().any(|path| is_for_programs(path))) {
            continue;
        }
        match paths.iter().find(|path| released.has(path, rust::EXHAUSTIVE)) {
            None => findings.push(format!("{}: must be `#[non_exhaustive]`", paths[0])),
            Some(path) => findings.extend(
                rust::fields(&item.fields)
                    .filter(|(field, _)| !released.has(path, field))
                    .map(|(field, _)| format!("{path}: `{field}` breaks the literals of released callers")),
            ),
        }
    }
    findings
}

fn is_for_programs(scope: &str) -> bool {
    FOR_PROGRAMS
        .iter()
        .any(|name| scope.starts_with(&format!("rust {}::", name.replace('-', "_"))))
}

/// Internal crates whose first paragraph does not send the reader to a crate for programs.
pub(super) fn unmarked_internal_crates(workspace: &Workspace) -> Vec<String> {
    let mut findings = Vec::new();
    for (name, root) in workspace.crates.iter().filter(|(name, _)| *name != COMMAND) {
        let name = name.replace('_', "-");
        let head = first_paragraph(&workspace.modules[*root].attributes);
        let is_marked = head.starts_with(INTERNAL)
            && FOR_PROGRAMS
                .iter()
                .any(|other| head.contains(&format!("`{other}`")));
        if !is_marked && !FOR_PROGRAMS.contains(&name.as_str()) {
            findings.push(format!(
                "{name}: its comment must begin with \"{INTERNAL}\" and name the crate to use, such as `outlive`"
            ));
        }
    }
    findings
}

fn first_paragraph(attributes: &[Attribute]) -> String {
    let lines = attributes.iter().filter_map(|attribute| {
        let comment = attribute.meta.require_name_value().ok()?;
        match &comment.value {
            Expr::Lit(syn::ExprLit {
                lit: Lit::Str(line), ..
            }) => Some(line.value().trim().to_owned()),
            _ => None,
        }
    });
    lines
        .take_while(|line| !line.is_empty())
        .collect::<Vec<_>>()
        .join(" ")
}
