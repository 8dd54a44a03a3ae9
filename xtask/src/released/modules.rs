//! The modules of all crates as their sources declare them, and what a path refers to.

use std::collections::BTreeMap;
use std::path::Path;

use syn::ext::IdentExt;
use syn::{Attribute, Item, UseTree, Visibility};

use super::{entries, read};
use crate::step::Failure;

/// The folders that hold crates.
const FOLDERS: [&str; 2] = ["crates", "testing"];
/// The only program whose sources are read.
pub(super) const COMMAND: &str = "outlive_cli";

/// Index of a module in its [`Workspace`].
pub(super) type ModuleId = usize;

/// The libraries and the command, without their tests.
#[derive(Default)]
pub(super) struct Workspace {
    /// Root modules by the name of their crate.
    pub(super) crates: BTreeMap<String, ModuleId>,
    pub(super) modules: Vec<Module>,
}

#[derive(Default)]
pub(super) struct Module {
    parent: Option<ModuleId>,
    /// Inner attributes, which include the module's comment.
    pub(super) attributes: Vec<Attribute>,
    /// Everything except modules and imports.
    pub(super) items: Vec<Item>,
    bindings: Vec<Binding>,
}

/// What a path can refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Module(ModuleId),
    /// An index into [`Module::items`].
    Item(ModuleId, usize),
    /// Something outside the workspace.
    Foreign,
}

/// A name in a module. A glob import has the name `*`.
struct Binding {
    name: String,
    is_public: bool,
    source: Source,
}

enum Source {
    Defined(Target),
    Imported(Vec<String>),
}

/// The bindings that are being followed. An import can lead back to itself.
type Trail = Vec<(ModuleId, usize)>;

impl Workspace {
    pub(super) fn read(root: &Path) -> Result<Self, Failure> {
        let mut workspace = Self::default();
        for folder in FOLDERS {
            for package in entries(&root.join(folder))? {
                let Some(name) = crate_name(&package)? else {
                    continue;
                };
                let sources = package.join("src");
                let file = sources.join(if name == COMMAND { "main.rs" } else { "lib.rs" });
                if file.exists() {
                    let module = workspace.new_module(None);
                    workspace.add_file(module, &file, &sources)?;
                    workspace.crates.insert(name, module);
                }
            }
        }
        Ok(workspace)
    }

    pub(super) fn item(&self, target: Target) -> Option<&Item> {
        match target {
            Target::Item(module, index) => Some(&self.modules[module].items[index]),
            Target::Module(_) | Target::Foreign => None,
        }
    }

    /// The public names of a module. A name occurs once for each namespace and platform.
    pub(super) fn exports(&self, module: ModuleId) -> Vec<(String, Target)> {
        self.bound(module, None, true, &mut Trail::new())
    }

    /// The struct or enum that a type in `module` refers to, through any aliases.
    pub(super) fn definition(&self, module: ModuleId, of: &syn::Type) -> Option<Target> {
        let syn::Type::Path(of) = of else { return None };
        let path: Vec<String> = of.path.segments.iter().map(|part| name(&part.ident)).collect();
        let targets = self.resolve(module, &path, false, &mut Trail::new());
        targets.into_iter().find_map(|target| self.unalias(target))
    }

    /// The struct or enum that `target` is, or is an alias for.
    pub(super) fn unalias(&self, target: Target) -> Option<Target> {
        match (target, self.item(target)?) {
            (_, Item::Struct(_) | Item::Enum(_)) => Some(target),
            (Target::Item(module, _), Item::Type(alias)) => self.definition(module, &alias.ty),
            _ => None,
        }
    }

    fn resolve(
        &self,
        module: ModuleId,
        path: &[String],
        only_public: bool,
        trail: &mut Trail,
    ) -> Vec<Target> {
        let mut targets = vec![Target::Module(module)];
        for (position, part) in path.iter().enumerate() {
            let only_public = only_public && position + 1 == path.len();
            let mut next = Vec::new();
            for target in targets {
                match target {
                    Target::Module(module) => next.extend(self.step(module, part, only_public, trail)),
                    Target::Foreign => next.push(Target::Foreign),
                    Target::Item(..) => {}
                }
            }
            // `use connect::connect` binds the name of the module to a function, too.
            let is_prefix = position + 1 < path.len();
            next.retain(|target| !is_prefix || !matches!(target, Target::Item(..)));
            if position == 0 && next.is_empty() {
                let root = self.crates.get(part);
                next.push(root.map_or(Target::Foreign, |root| Target::Module(*root)));
            }
            targets = next;
        }
        targets
    }

    fn step(&self, module: ModuleId, part: &str, only_public: bool, trail: &mut Trail) -> Vec<Target> {
        let mut ancestors = std::iter::successors(Some(module), |module| self.modules[*module].parent);
        let relative = match part {
            "self" => Some(module),
            "super" => ancestors.nth(1),
            "crate" => ancestors.last(),
            _ => {
                let bound = self.bound(module, Some(part), only_public, trail);
                return bound.into_iter().map(|(_, target)| target).collect();
            }
        };
        relative.map(Target::Module).into_iter().collect()
    }

    /// What a module binds to the name `wanted`, or to any name.
    fn bound(
        &self,
        module: ModuleId,
        wanted: Option<&str>,
        only_public: bool,
        trail: &mut Trail,
    ) -> Vec<(String, Target)> {
        let mut found = Vec::new();
        for (index, binding) in self.modules[module].bindings.iter().enumerate() {
            let is_glob = binding.name == "*";
            let matches = is_glob || wanted.is_none_or(|wanted| wanted == binding.name);
            if !matches || (only_public && !binding.is_public) || trail.contains(&(module, index)) {
                continue;
            }
            trail.push((module, index));
            let targets = match &binding.source {
                Source::Defined(target) => vec![*target],
                Source::Imported(path) => self.resolve(module, path, only_public && !is_glob, trail),
            };
            for target in targets {
                match target {
                    _ if !is_glob => found.push((binding.name.clone(), target)),
                    Target::Module(from) => found.extend(self.bound(from, wanted, only_public, trail)),
                    Target::Item(..) | Target::Foreign => {}
                }
            }
            trail.pop();
        }
        found
    }

    fn new_module(&mut self, parent: Option<ModuleId>) -> ModuleId {
        self.modules.push(Module {
            parent,
            ..Module::default()
        });
        self.modules.len() - 1
    }

    /// `folder` holds the files of the module's children.
    fn add_file(&mut self, module: ModuleId, file: &Path, folder: &Path) -> Result<(), Failure> {
        let parsed = syn::parse_file(&read(file)?)
            .map_err(|error| Failure::check(format!("cannot parse {}", file.display()), error))?;
        self.modules[module].attributes.extend(parsed.attrs);
        self.add_items(module, parsed.items, file, folder)
    }

    fn add_items(
        &mut self,
        module: ModuleId,
        items: Vec<Item>,
        file: &Path,
        folder: &Path,
    ) -> Result<(), Failure> {
        for item in items {
            let (attributes, declared) = head(&item);
            if is_for_tests(attributes) {
                continue;
            }
            let mut target = Target::Item(module, self.modules[module].items.len());
            match item {
                Item::Use(import) => {
                    self.modules[module].import(&import.tree, Vec::new(), is_public(&import.vis));
                }
                Item::Mod(declaration) => {
                    let child = self.new_module(Some(module));
                    target = Target::Module(child);
                    let folder = folder.join(name(&declaration.ident));
                    match declaration.content {
                        Some((_, items)) => self.add_items(child, items, file, &folder)?,
                        None if folder.join("mod.rs").exists() => {
                            self.add_file(child, &folder.join("mod.rs"), &folder)?;
                        }
                        None => self.add_file(child, &folder.with_extension("rs"), &folder)?,
                    }
                }
                Item::Macro(call) if call.mac.path.is_ident("include") => {
                    let included: syn::LitStr = call.mac.parse_body().map_err(|error| {
                        Failure::check(format!("cannot follow `include!` in {}", file.display()), error)
                    })?;
                    self.add_file(module, &file.with_file_name(included.value()), folder)?;
                }
                other => self.modules[module].items.push(other),
            }
            if let Some((name, is_public)) = declared {
                self.modules[module].bindings.push(Binding {
                    name,
                    is_public,
                    source: Source::Defined(target),
                });
            }
        }
        Ok(())
    }
}

impl Module {
    fn import(&mut self, tree: &UseTree, mut path: Vec<String>, is_public: bool) {
        let (last, alias) = match tree {
            UseTree::Path(prefix) => {
                path.push(name(&prefix.ident));
                return self.import(&prefix.tree, path, is_public);
            }
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.import(tree, path.clone(), is_public);
                }
                return;
            }
            UseTree::Name(last) => (Some(&last.ident), None),
            UseTree::Rename(last) => (Some(&last.ident), Some(name(&last.rename))),
            UseTree::Glob(_) => (None, Some("*".to_owned())),
        };
        path.extend(last.filter(|last| *last != "self").map(name));
        self.bindings.push(Binding {
            name: alias.or_else(|| path.last().cloned()).unwrap_or_default(),
            is_public,
            source: Source::Imported(path),
        });
    }
}

/// The name of the crate in a folder, as paths spell it. `None` if the folder has no package.
fn crate_name(folder: &Path) -> Result<Option<String>, Failure> {
    let manifest = folder.join("Cargo.toml");
    if !manifest.exists() {
        return Ok(None);
    }
    let text = read(&manifest)?;
    let name = text.lines().find_map(|line| line.strip_prefix("name = "));
    Ok(name.map(|name| name.trim_matches('"').replace('-', "_")))
}

/// The attributes of an item and, if it declares a name, that name and whether it is public.
fn head(item: &Item) -> (&[Attribute], Option<(String, bool)>) {
    let (attributes, visibility, ident) = match item {
        Item::Const(item) => (&item.attrs, &item.vis, &item.ident),
        Item::Enum(item) => (&item.attrs, &item.vis, &item.ident),
        Item::Fn(item) => (&item.attrs, &item.vis, &item.sig.ident),
        Item::Mod(item) => (&item.attrs, &item.vis, &item.ident),
        Item::Static(item) => (&item.attrs, &item.vis, &item.ident),
        Item::Struct(item) => (&item.attrs, &item.vis, &item.ident),
        Item::Trait(item) => (&item.attrs, &item.vis, &item.ident),
        Item::Type(item) => (&item.attrs, &item.vis, &item.ident),
        Item::Union(item) => (&item.attrs, &item.vis, &item.ident),
        Item::Impl(item) => return (&item.attrs, None),
        Item::Macro(item) => return (&item.attrs, None),
        Item::Use(item) => return (&item.attrs, None),
        _ => return (&[], None),
    };
    (attributes, Some((name(ident), is_public(visibility))))
}

pub(super) fn name(ident: &syn::Ident) -> String {
    ident.unraw().to_string()
}

pub(super) fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

pub(super) fn has_attribute(attributes: &[Attribute], name: &str) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident(name))
}

/// Whether only the crate's own tests have an item with these attributes.
pub(super) fn is_for_tests(attributes: &[Attribute]) -> bool {
    let conditions = attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident("cfg"));
    conditions
        .filter_map(|attribute| attribute.meta.require_list().ok())
        .map(|condition| condition.tokens.to_string().replace(' ', ""))
        .any(|condition| matches!(&*condition, "test" | "doctest") || condition.starts_with("all(test,"))
}
