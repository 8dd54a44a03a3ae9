//! The commands, flags, values of flags and environment variables of `outlive`, as clap derives
//! them from the sources. Aliases and hidden ones count like any other.

use syn::punctuated::Punctuated;
use syn::{Attribute, Expr, Fields, GenericArgument, Item, Lit, Meta, PathArguments, Token, Type};

use super::modules::{COMMAND, ModuleId, Target, Workspace, name};
use super::names::Names;
use crate::step::Failure;

/// The attributes that give a command, flag or value another name.
const ALIASES: [&str; 4] = ["alias", "aliases", "visible_alias", "visible_aliases"];

#[derive(Default)]
struct Command {
    flags: Vec<Flag>,
    /// Each with all of its names.
    subcommands: Vec<(Vec<String>, Command)>,
}

struct Flag {
    /// `--long`, `-s` and `$VARIABLE`. A positional argument has none.
    spellings: Vec<String>,
    /// The values, if they are a fixed set.
    values: Vec<String>,
    is_global: bool,
}

pub(super) fn collect(workspace: &Workspace, names: &mut Names) -> Result<(), Failure> {
    let Some(root) = workspace.crates.get(COMMAND) else {
        return Ok(());
    };
    let mut command = Command::default();
    command
        .add_type(workspace, *root, &syn::parse_quote!(arguments::Arguments))
        .map_err(|why| Failure::check("cannot read the command line", why))?;
    command.list("command outlive", &[], names);
    Ok(())
}

impl Command {
    /// Adds a struct of arguments or an enum of subcommands.
    fn add_type(&mut self, workspace: &Workspace, module: ModuleId, of: &Type) -> Result<(), String> {
        let target = workspace.definition(module, innermost(of));
        match target.zip(target.and_then(|target| workspace.item(target))) {
            Some((Target::Item(module, _), Item::Struct(item))) => {
                self.add_fields(workspace, module, &item.fields)
            }
            Some((Target::Item(module, _), Item::Enum(item))) => {
                for variant in &item.variants {
                    let settings = Settings::of(&variant.attrs)?;
                    if settings.has("flatten") {
                        self.add_fields(workspace, module, &variant.fields)?;
                    } else if !settings.has("skip") {
                        let mut subcommand = Self::default();
                        subcommand.add_fields(workspace, module, &variant.fields)?;
                        self.subcommands
                            .push((settings.names("name", &variant.ident), subcommand));
                    }
                }
                Ok(())
            }
            _ => Err(format!(
                "the definition of `{}` was not found",
                last_name(innermost(of))
            )),
        }
    }

    fn add_fields(&mut self, workspace: &Workspace, module: ModuleId, fields: &Fields) -> Result<(), String> {
        for field in fields {
            let settings = Settings::of(&field.attrs)?;
            match &field.ident {
                Some(ident) if !settings.has("flatten") && !settings.has("subcommand") => {
                    self.flags.push(Flag {
                        spellings: settings.spellings(ident),
                        values: values(workspace, module, &field.ty)?,
                        is_global: settings.strings("global") == ["true"],
                    });
                }
                _ => self.add_type(workspace, module, &field.ty)?,
            }
        }
        Ok(())
    }

    fn list(&self, scope: &str, inherited: &[&Flag], names: &mut Names) {
        let mut flags: Vec<&Flag> = inherited.iter().copied().chain(&self.flags).collect();
        for spelling in flags.iter().flat_map(|flag| &flag.spellings) {
            names.add(scope, spelling);
        }
        for flag in &flags {
            let spelling = flag.spellings.first();
            for value in &flag.values {
                names.add(
                    scope,
                    spelling.map_or_else(|| value.clone(), |flag| format!("{flag}={value}")),
                );
            }
        }
        flags.retain(|flag| flag.is_global);
        for (spellings, subcommand) in &self.subcommands {
            for spelling in spellings {
                names.add(scope, spelling);
                subcommand.list(&format!("{scope} {spelling}"), &flags, names);
            }
        }
    }
}

/// The values of a type that derives `ValueEnum`. Other types have none.
fn values(workspace: &Workspace, module: ModuleId, of: &Type) -> Result<Vec<String>, String> {
    let target = workspace.definition(module, innermost(of));
    let Some(Item::Enum(item)) = target.and_then(|target| workspace.item(target)) else {
        return Ok(Vec::new());
    };
    let mut lists = item.attrs.iter().filter_map(|it| it.meta.require_list().ok());
    let mut values = Vec::new();
    if lists.any(|list| list.tokens.to_string().contains("ValueEnum")) {
        for variant in &item.variants {
            let settings = Settings::of(&variant.attrs)?;
            if !settings.has("skip") {
                values.extend(settings.names("name", &variant.ident));
            }
        }
    }
    Ok(values)
}

/// The contents of clap's attributes on one field or variant.
struct Settings(Vec<Meta>);

impl Settings {
    fn of(attributes: &[Attribute]) -> Result<Self, String> {
        let mut settings = Vec::new();
        for attribute in attributes {
            if ["arg", "command", "value"]
                .iter()
                .any(|it| attribute.path().is_ident(it))
            {
                let parsed = attribute.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated);
                settings.extend(parsed.map_err(|error| format!("an attribute of clap: {error}"))?);
            }
        }
        Ok(Self(settings))
    }

    fn has(&self, key: &str) -> bool {
        self.0.iter().any(|setting| setting.path().is_ident(key))
    }

    /// The literals that are assigned to `key`.
    fn strings(&self, key: &str) -> Vec<String> {
        let settings = self.0.iter().filter_map(|it| it.require_name_value().ok());
        settings
            .filter(|it| it.path.is_ident(key))
            .flat_map(|it| literals(&it.value))
            .collect()
    }

    /// The name that `key` sets or clap derives, and then its aliases.
    fn names(&self, key: &str, ident: &syn::Ident) -> Vec<String> {
        let mut names = self.strings(key);
        if names.is_empty() {
            names.push(kebab_case(&name(ident)));
        }
        names.extend(ALIASES.iter().flat_map(|alias| self.strings(alias)));
        names
    }

    fn spellings(&self, ident: &syn::Ident) -> Vec<String> {
        let mut spellings = Vec::new();
        if self.has("long") {
            spellings.extend(self.names("long", ident).iter().map(|long| format!("--{long}")));
        }
        if self.has("short") {
            let short = self.strings("short").pop().unwrap_or_else(|| name(ident));
            spellings.extend(short.chars().next().map(|short| format!("-{short}")));
        }
        spellings.extend(self.strings("env").iter().map(|variable| format!("${variable}")));
        spellings
    }
}

fn literals(expression: &Expr) -> Vec<String> {
    match expression {
        Expr::Array(array) => array.elems.iter().flat_map(literals).collect(),
        Expr::Lit(literal) => match &literal.lit {
            Lit::Str(text) => vec![text.value()],
            Lit::Char(letter) => vec![letter.value().to_string()],
            Lit::Bool(flag) => vec![flag.value.to_string()],
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

/// The type inside `Option`, `Vec` and `Box`.
fn innermost(of: &Type) -> &Type {
    if let Type::Path(path) = of
        && let Some(PathArguments::AngleBracketed(arguments)) =
            path.path.segments.last().map(|it| &it.arguments)
        && let Some(GenericArgument::Type(inner)) = arguments.args.first()
    {
        return innermost(inner);
    }
    of
}

fn last_name(of: &Type) -> String {
    let Type::Path(of) = of else { return "_".to_owned() };
    of.path
        .segments
        .last()
        .map(|last| name(&last.ident))
        .unwrap_or_default()
}

fn kebab_case(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !text.is_empty() {
            text.push('-');
        }
        text.push(if letter == '_' {
            '-'
        } else {
            letter.to_ascii_lowercase()
        });
    }
    text
}
