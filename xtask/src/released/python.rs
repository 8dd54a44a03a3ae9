//! The public names of the Python package: modules, classes, functions, attributes and parameters.
//!
//! The sources are read as text, so the check needs no Python. It relies on their format, which
//! `ruff` checks, and on the stub of the native module, which `stubtest` compares with the module.

use std::collections::BTreeMap;
use std::path::Path;

use super::names::Names;
use super::{entries, read};
use crate::step::Failure;

const PACKAGE: &str = "__init__";

#[derive(Default)]
struct Module {
    definitions: BTreeMap<String, Definition>,
    /// The module and the name there, for each name that is imported from within the package.
    imports: BTreeMap<String, (String, String)>,
}

/// A class, function or variable.
#[derive(Default)]
struct Definition {
    bases: Vec<String>,
    /// The attributes of a class, or the parameters of a function.
    members: BTreeMap<String, Definition>,
}

type Modules = BTreeMap<String, Module>;

pub(super) fn collect(package: &Path, names: &mut Names) -> Result<(), Failure> {
    let mut modules = Modules::new();
    for file in entries(package)? {
        if file.extension().is_some_and(|it| it == "py" || it == "pyi") {
            let name = file.file_stem().unwrap_or_default().to_string_lossy();
            modules.insert(name.into_owned(), parse(&read(&file)?));
        }
    }
    for (module, contents) in modules.iter().filter(|(name, _)| is_public(name)) {
        let mut scope = "python outlive".to_owned();
        if module != PACKAGE {
            names.add(&scope, module);
            scope = format!("{scope}.{module}");
        }
        // Only the package imports names in order to offer them.
        let offered = contents.imports.keys().filter(|_| module == PACKAGE);
        for name in contents
            .definitions
            .keys()
            .chain(offered)
            .filter(|name| is_public(name))
        {
            if find(&modules, module, name).is_some() {
                names.add(&scope, name);
                add_with_bases(&modules, module, name, &format!("{scope}.{name}"), names);
            }
        }
    }
    Ok(())
}

/// The definition of a name, and the module that has it.
fn find<'a>(modules: &'a Modules, module: &'a str, name: &str) -> Option<(&'a str, &'a Definition)> {
    let contents = modules.get(module)?;
    match contents.definitions.get(name) {
        Some(definition) => Some((module, definition)),
        None => contents
            .imports
            .get(name)
            .and_then(|(module, name)| find(modules, module, name)),
    }
}

fn add_with_bases(modules: &Modules, module: &str, name: &str, scope: &str, names: &mut Names) {
    if let Some((module, definition)) = find(modules, module, name) {
        add_members(definition, scope, names);
        for base in &definition.bases {
            add_with_bases(modules, module, base, scope, names);
        }
    }
}

fn add_members(definition: &Definition, scope: &str, names: &mut Names) {
    for (name, member) in definition.members.iter().filter(|(name, _)| is_public(name)) {
        names.add(scope, name);
        add_members(member, &format!("{scope}.{name}"), names);
    }
}

fn is_public(name: &str) -> bool {
    !name.starts_with('_') || (name.ends_with("__") && name != "__all__")
}

fn parse(source: &str) -> Module {
    let mut module = Module::default();
    let mut class = None;
    for line in statements(source) {
        let statement = line.trim_start();
        let indent = line.len() - statement.len();
        if indent == 0 {
            class = statement
                .strip_prefix("class ")
                .map(|rest| identifier(rest).to_owned());
            if let Some(class) = &class {
                module.definitions.entry(class.clone()).or_default().bases = arguments(statement);
            } else if let Some(import) = statement.strip_prefix("from outlive.") {
                module.import(import);
            } else {
                define(statement, &mut module.definitions);
            }
        } else if let Some(class) = class.as_ref().and_then(|class| module.definitions.get_mut(class)) {
            let member = if indent == 4 {
                Some(statement)
            } else {
                statement.strip_prefix("self.")
            };
            define(member.unwrap_or_default(), &mut class.members);
        }
    }
    module
}

impl Module {
    /// Takes `module import a, b as c`.
    fn import(&mut self, import: &str) {
        let (module, names) = import.split_once(" import ").unwrap_or_default();
        for name in names.trim_matches(['(', ')']).split(',').map(str::trim) {
            let (original, alias) = name.split_once(" as ").unwrap_or((name, name));
            self.imports
                .insert(alias.to_owned(), (module.to_owned(), original.to_owned()));
        }
    }
}

/// Records the function or variable that a statement defines, if any.
fn define(statement: &str, definitions: &mut BTreeMap<String, Definition>) {
    if let Some(rest) = statement.trim_start_matches("async ").strip_prefix("def ") {
        let function = definitions.entry(identifier(rest).to_owned()).or_default();
        for parameter in arguments(rest)
            .into_iter()
            .filter(|it| it != "self" && it != "cls")
        {
            function.members.entry(parameter).or_default();
        }
        return;
    }
    let name = identifier(statement);
    let rest = &statement[name.len()..];
    if name.is_empty() || !(rest.starts_with(": ") || rest.starts_with(" = ")) {
        return;
    }
    // `old = new` is an alias, which has the members of `new`.
    let bases = rest.strip_prefix(" = ").filter(|value| *value != name);
    definitions
        .entry(name.to_owned())
        .or_default()
        .bases
        .extend(bases.map(str::to_owned));
}

/// The names between the first parentheses, without those that a caller cannot write: `*args`,
/// `**keywords` and positional-only parameters.
fn arguments(statement: &str) -> Vec<String> {
    let inside = statement.split_once('(').unwrap_or_default().1;
    let (mut names, mut depth, mut start) = (Vec::new(), 0, 0);
    for (at, letter) in inside.char_indices() {
        if depth == 0 && matches!(letter, ',' | ')') {
            match inside[start..at].trim() {
                "/" => names.clear(),
                argument => names.push(identifier(argument).to_owned()),
            }
            start = at + 1;
        }
        depth += nesting(letter);
        if depth < 0 {
            break;
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

/// The statements with their indentation, each on one line, without strings and comments.
fn statements(mut source: &str) -> Vec<String> {
    let (mut found, mut statement, mut depth) = (Vec::new(), String::new(), 0);
    while let Some(letter) = source.chars().next() {
        let mut rest = &source[letter.len_utf8()..];
        match letter {
            '#' => rest = rest.trim_start_matches(|letter| letter != '\n'),
            '"' | '\'' => rest = after_string(source),
            '\n' if depth == 0 => found.push(std::mem::take(&mut statement)),
            _ => statement.push(letter),
        }
        depth += nesting(letter);
        source = rest;
    }
    found.push(statement);
    found.retain(|statement| !statement.trim().is_empty());
    found
}

/// What follows the string at the start of `source`.
fn after_string(source: &str) -> &str {
    let is_long = source.starts_with("\"\"\"") || source.starts_with("'''");
    let (quote, mut rest) = source.split_at(if is_long { 3 } else { 1 });
    while !rest.is_empty() && !rest.starts_with(quote) {
        let mut letters = rest.chars();
        if letters.next() == Some('\\') {
            letters.next();
        }
        rest = letters.as_str();
    }
    rest.strip_prefix(quote).unwrap_or_default()
}

fn nesting(letter: char) -> i32 {
    i32::from("([{".contains(letter)) - i32::from(")]}".contains(letter))
}

fn identifier(text: &str) -> &str {
    let end = text.find(|letter: char| !letter.is_alphanumeric() && letter != '_');
    &text[..end.unwrap_or(text.len())]
}
