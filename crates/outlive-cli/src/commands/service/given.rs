//! What the user has given a command, on its line or in the environment, as clap has parsed it.

use std::any::TypeId;
use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};

/// The arguments that do not have their default, in the order of the command line.
pub(super) struct Given(Vec<Setting>);

struct Setting {
    argument: Arg,
    /// As they were typed. For a counted flag, the count.
    values: Vec<String>,
    is_from_environment: bool,
}

impl Given {
    /// Reads the subcommand of `matches`, which `definition` has parsed.
    pub(super) fn of(mut definition: Command, matches: &ArgMatches) -> Self {
        // This gives each subcommand the options that are shared.
        definition.build();
        let (name, matches) = matches.subcommand().expect("a command is required");
        let command = definition.find_subcommand(name).expect("it was parsed");
        let settings = matches.ids().filter_map(|id| {
            let argument = command.get_arguments().find(|it| it.get_id() == id)?.clone();
            let is_from_environment = match matches.value_source(id.as_str())? {
                ValueSource::DefaultValue => return None,
                source => source == ValueSource::EnvVariable,
            };
            let values = matches.get_raw(id.as_str())?;
            let values = values.map(|it| it.to_string_lossy().into_owned()).collect();
            Some(Setting {
                argument,
                values,
                is_from_environment,
            })
        });
        let mut settings = Vec::from_iter(settings);
        settings.sort_by_key(|it| matches.index_of(it.argument.get_id().as_str()));
        Self(settings)
    }

    /// Whether the command line has the option with this long name.
    pub(super) fn is_typed(&self, name: &str) -> bool {
        self.0.iter().any(|it| it.is(name) && !it.is_from_environment)
    }

    /// Removes an option, and returns its value.
    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.0.extract_if(.., |it| it.is(name)).next()?.values.pop()
    }

    /// Removes the arguments that are no options, such as those after `--`.
    pub(super) fn take_positional(&mut self) -> Vec<String> {
        let positional = self.0.extract_if(.., |it| it.argument.is_positional());
        positional.flat_map(|it| it.values).collect()
    }

    pub(super) fn value_mut(&mut self, name: &str) -> Option<&mut String> {
        self.0.iter_mut().find(|it| it.is(name))?.values.last_mut()
    }

    /// The values that name files or folders.
    pub(super) fn paths_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let is_path = |it: &&mut Setting| it.argument.get_value_parser().type_id() == TypeId::of::<PathBuf>();
        self.0.iter_mut().filter(is_path).flat_map(|it| &mut it.values)
    }

    /// The names and values of the environment variables that the command has read.
    pub(super) fn variables(&self) -> impl Iterator<Item = (String, String)> {
        let settings = self.0.iter().filter(|it| it.is_from_environment);
        settings.filter_map(|it| Some((it.argument.get_env()?.to_str()?.to_owned(), it.values.concat())))
    }

    /// The options of the command line, by their long names.
    pub(super) fn options(&self) -> Vec<String> {
        let settings = self.0.iter().filter(|it| !it.is_from_environment);
        settings.flat_map(Setting::words).collect()
    }
}

impl Setting {
    fn is(&self, name: &str) -> bool {
        self.argument.get_long() == Some(name)
    }

    fn words(&self) -> Vec<String> {
        let option = format!("--{}", self.argument.get_long().unwrap_or_default());
        let with_value =
            |value: &String| match self.argument.is_require_equals_set() || value.starts_with('-') {
                true => vec![format!("{option}={value}")],
                false => vec![option.clone(), value.clone()],
            };
        match self.argument.get_action() {
            ArgAction::Set | ArgAction::Append => self.values.iter().flat_map(with_value).collect(),
            ArgAction::Count => vec![option; self.values.concat().parse().unwrap_or(1)],
            _ => vec![option],
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::arguments::Arguments;

    fn given(line: &str) -> Given {
        let matches = Arguments::command().get_matches_from(line.split(' '));
        Given::of(Arguments::command(), &matches)
    }

    #[test]
    fn an_option_is_found_in_either_spelling_but_not_among_the_programs() {
        let mut line = given("outlive run --name=a=b --dir /d --prefer -- x --user u -- y");
        assert_eq!(line.take("name").as_deref(), Some("a=b"));
        assert_eq!(line.take("dir").as_deref(), Some("/d"));
        assert_eq!(line.take("user"), None);
        assert_eq!(line.take_positional().join(" "), "x --user u -- y");
        assert_eq!(line.options(), ["--prefer"]);
    }

    #[test]
    fn the_options_mean_the_same_when_they_are_parsed_again() {
        let line = "outlive serve -vv --site=a --peer b --recover --peer c --grow --trust=-t --retry-for 1s";
        let options = given(line).options().join(" ");
        assert_eq!(
            options,
            "--verbose --verbose --site a --peer b --peer c --recover=0 --grow --trust=-t --retry-for 1s"
        );
        assert_eq!(
            given(&format!("outlive serve {options}")).options().join(" "),
            options
        );
    }
}
