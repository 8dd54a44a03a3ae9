//! The public names of the libraries, under each path by which another crate can reach them.
//!
//! A list writes a module as `name::`, a function as `name()`, a field as `.name` and a macro as
//! `name!`, so that one cannot stand in for another.

use std::collections::BTreeMap;

use syn::{Attribute, Fields, ImplItem, Item, ItemImpl, TraitItem};

use super::modules::{COMMAND, ModuleId, Target, Workspace, has_attribute, is_for_tests, is_public, name};
use super::names::Names;

/// Listed for a type or variant that other crates can build and match without a wildcard.
pub(super) const EXHAUSTIVE: &str = "{}";

/// A public name.
pub(super) struct Export {
    /// The scope of the module that offers it.
    pub(super) scope: String,
    pub(super) name: String,
    pub(super) target: Target,
}

pub(super) fn collect(workspace: &Workspace, names: &mut Names) {
    let associated = associated_items(workspace);
    for Export { scope, name, target } in exports(workspace) {
        let suffix = match (target, workspace.item(target)) {
            (Target::Module(_), _) => "::",
            (_, Some(Item::Fn(_))) => "()",
            _ => "",
        };
        names.add(&scope, format!("{name}{suffix}"));
        let scope = format!("{scope}::{name}");
        let target = workspace.unalias(target).unwrap_or(target);
        for member in associated.get(&target).into_iter().flatten() {
            names.add(&scope, member);
        }
        if let Some(item) = workspace.item(target) {
            add_members(item, &scope, names);
        }
    }
    for (library, root) in &workspace.crates {
        for item in &workspace.modules[*root].items {
            if let Item::Macro(definition) = item
                && let Some(ident) = &definition.ident
                && has_attribute(&definition.attrs, "macro_export")
            {
                names.add(&format!("rust {library}"), format!("{ident}!"));
            }
        }
    }
}

/// Every public name of every public module.
pub(super) fn exports(workspace: &Workspace) -> Vec<Export> {
    let mut found = Vec::new();
    let libraries = workspace.crates.iter().filter(|(name, _)| *name != COMMAND);
    let mut pending: Vec<(String, ModuleId, Vec<ModuleId>)> = libraries
        .map(|(name, root)| (format!("rust {name}"), *root, Vec::new()))
        .collect();
    while let Some((scope, module, mut ancestors)) = pending.pop() {
        ancestors.push(module);
        for (name, target) in workspace.exports(module) {
            // A module that exports its own ancestor has infinitely many paths.
            if let Target::Module(child) = target
                && !ancestors.contains(&child)
            {
                pending.push((format!("{scope}::{name}"), child, ancestors.clone()));
            }
            let scope = scope.clone();
            found.push(Export { scope, name, target });
        }
    }
    found
}

/// Whether other crates can write the struct as a literal.
pub(super) fn is_exhaustive(item: &syn::ItemStruct) -> bool {
    !has_attribute(&item.attrs, "non_exhaustive") && item.fields.iter().all(|field| is_public(&field.vis))
}

fn add_members(item: &Item, scope: &str, names: &mut Names) {
    match item {
        Item::Struct(item) => {
            for (field, _) in fields(&item.fields).filter(|(_, field)| is_public(&field.vis)) {
                names.add(scope, field);
            }
            if is_exhaustive(item) {
                names.add(scope, EXHAUSTIVE);
            }
        }
        Item::Enum(item) => {
            add_if_exhaustive(&item.attrs, scope, names);
            for variant in item.variants.iter().filter(|it| !is_for_tests(&it.attrs)) {
                names.add(scope, name(&variant.ident));
                if !variant.fields.is_empty() {
                    let scope = format!("{scope}::{}", variant.ident);
                    add_if_exhaustive(&variant.attrs, &scope, names);
                    for (field, _) in fields(&variant.fields) {
                        names.add(&scope, field);
                    }
                }
            }
        }
        Item::Trait(item) => {
            for member in &item.items {
                match member {
                    TraitItem::Fn(member) => names.add(scope, format!("{}()", name(&member.sig.ident))),
                    TraitItem::Const(member) => names.add(scope, name(&member.ident)),
                    TraitItem::Type(member) => names.add(scope, name(&member.ident)),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}

fn add_if_exhaustive(attributes: &[Attribute], scope: &str, names: &mut Names) {
    if !has_attribute(attributes, "non_exhaustive") {
        names.add(scope, EXHAUSTIVE);
    }
}

/// Each field with its entry in a list.
pub(super) fn fields(fields: &Fields) -> impl Iterator<Item = (String, &syn::Field)> {
    let fields = fields.iter().filter(|field| !is_for_tests(&field.attrs));
    fields.enumerate().map(|(position, field)| {
        let label = field.ident.as_ref().map_or_else(|| position.to_string(), name);
        (format!(".{label}"), field)
    })
}

/// The public methods and constants of each type. Its `impl` blocks may be in any module.
fn associated_items(workspace: &Workspace) -> BTreeMap<Target, Vec<String>> {
    let mut found: BTreeMap<Target, Vec<String>> = BTreeMap::new();
    for (id, module) in workspace.modules.iter().enumerate() {
        for item in &module.items {
            let (of, members) = match item {
                Item::Impl(block) if block.trait_.is_none() => ((*block.self_ty).clone(), members(block)),
                // The only macro that defines public methods. Each entry is `method: types;`.
                Item::Macro(call) if call.mac.path.is_ident("calls") => {
                    let entries = call.mac.tokens.to_string();
                    let methods = entries.split(';').filter_map(|entry| entry.split_once(':'));
                    let methods = methods.map(|(method, _)| format!("{}()", method.trim()));
                    (syn::parse_quote!(UnitClient), methods.collect())
                }
                _ => continue,
            };
            if let Some(target) = workspace.definition(id, &of) {
                found.entry(target).or_default().extend(members);
            }
        }
    }
    found
}

fn members(block: &ItemImpl) -> Vec<String> {
    let members = block.items.iter().filter_map(|member| match member {
        ImplItem::Fn(it) => Some((&it.attrs, &it.vis, format!("{}()", name(&it.sig.ident)))),
        ImplItem::Const(it) => Some((&it.attrs, &it.vis, name(&it.ident))),
        _ => None,
    });
    members
        .filter(|(attributes, visibility, _)| is_public(visibility) && !is_for_tests(attributes))
        .map(|(_, _, name)| name)
        .collect()
}
