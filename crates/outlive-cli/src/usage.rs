//! Converts clap's errors into the form of all other failures: one line, or one JSON object.

use std::ffi::{OsStr, OsString};

use clap::builder::Resettable;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, CommandFactory, FromArgMatches};

use crate::arguments::Arguments;
use crate::failure::Failure;
use crate::groups;

/// Why the command line names no command to run.
#[derive(Debug)]
pub(crate) enum Unparsed {
    /// Help or version: clap prints it and determines the exit code.
    Shown(clap::Error),
    /// A usage error.
    Wrong {
        failure: Failure,
        /// Whether the arguments include `--json`.
        json: bool,
    },
}

/// Parses a command line that starts with the program's name.
pub(crate) fn parse(line: &[OsString]) -> Result<Arguments, Unparsed> {
    parse_with_matches(line).map(|(arguments, _)| arguments)
}

/// The same, with the matches that say where each value came from.
pub(crate) fn parse_with_matches(line: &[OsString]) -> Result<(Arguments, ArgMatches), Unparsed> {
    let found = groups::grouped(command()).try_get_matches_from(line);
    let parsed = found.and_then(|matches| Ok((Arguments::from_arg_matches(&matches)?, matches)));
    parsed.map_err(|error| {
        let json = asks_for_json(line);
        let shown = match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
            // A program that asked for JSON cannot use the help text.
            ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => !json,
            _ => false,
        };
        if shown {
            return Unparsed::Shown(error);
        }
        let mut command = named_command(line);
        let path = command.get_bin_name().unwrap_or("outlive").to_owned();
        let message = format!("{} (see '{path} --help')", reason(&error, &mut command));
        Unparsed::Wrong {
            failure: Failure::usage(message),
            json,
        }
    })
}

/// The command line definition. Empty environment variables are treated as unset.
fn command() -> clap::Command {
    let command = Arguments::command();
    let is_empty = |argument: &&clap::Arg| {
        let value = argument.get_env().and_then(std::env::var_os);
        value.is_some_and(|value| value.is_empty())
    };
    let arguments = command.get_arguments().filter(is_empty);
    let empty: Vec<clap::Id> = arguments.map(|argument| argument.get_id().clone()).collect();
    empty.into_iter().fold(command, |command, id| {
        command.mut_arg(id, |argument| argument.env(Resettable::Reset))
    })
}

fn asks_for_json(line: &[OsString]) -> bool {
    line.iter()
        .take_while(|word| *word != "--")
        .any(|word| word == "--json")
}

/// The first paragraph of the error, which may list missing arguments on separate lines, and what
/// helps: clap's tips, or the usage if the command takes such an argument in another way.
fn reason(error: &clap::Error, command: &mut clap::Command) -> String {
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return "a command is missing".to_owned();
    }
    let text = error.to_string();
    let mut paragraphs = text.split("\n\n").map(str::trim);
    let first = paragraphs.next().unwrap_or_default();
    let first = first.strip_prefix("error: ").unwrap_or(first);
    if let (ErrorKind::UnknownArgument, Some(ContextValue::String(word))) =
        (error.kind(), error.get(ContextKind::InvalidArg))
        && (word.strip_prefix("--")).is_none_or(|long| has_flag(&Arguments::command(), long))
    {
        return format!(
            "{first}; {}",
            command.render_usage().to_string().replacen("Usage", "usage", 1)
        );
    }
    let tips = paragraphs.filter(|paragraph| paragraph.starts_with("tip: "));
    Vec::from_iter([first].into_iter().chain(tips)).join("; ")
}

/// Whether any command has this flag. It is then no typing error, and a similar one would mislead.
fn has_flag(command: &clap::Command, long: &str) -> bool {
    command
        .get_arguments()
        .any(|argument| argument.get_long() == Some(long))
        || command.get_subcommands().any(|below| has_flag(below, long))
}

/// The innermost command in the line.
fn named_command(line: &[OsString]) -> clap::Command {
    let mut root = Arguments::command();
    root.build();
    let takes_value = |word: &OsStr| {
        let long = word.to_str().and_then(|word| word.strip_prefix("--"));
        root.get_arguments().any(|argument| {
            long.is_some() && argument.get_long() == long && argument.get_action().takes_values()
        })
    };
    let mut command = &root;
    let mut words = line.iter().skip(1);
    while let Some(word) = words.next() {
        if takes_value(word) {
            words.next();
        } else if let Some(next) = command.find_subcommand(word).filter(|_| word != "help") {
            command = next;
        } else if !word.to_string_lossy().starts_with('-') {
            break;
        }
    }
    command.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrong(words: &[&str]) -> (String, bool) {
        let line: Vec<OsString> = words.iter().map(OsString::from).collect();
        match parse(&line) {
            Err(Unparsed::Wrong { failure, json }) => (failure.message, json),
            other => panic!("{words:?}: {other:?}"),
        }
    }

    #[test]
    fn the_line_says_what_is_wrong_and_where_help_is() {
        let (message, json) = wrong(&["outlive", "load"]);
        assert_eq!(
            message,
            "the following required arguments were not provided: <NAME> (see 'outlive load --help')"
        );
        assert!(!json);
        let (message, json) = wrong(&[
            "outlive",
            "--context",
            "load",
            "--json",
            "region",
            "show",
            "--adress",
            "a",
        ]);
        assert!(message.contains("'--adress' found; tip: "), "{message}");
        assert!(
            message.ends_with("(see 'outlive region show --help')"),
            "{message}"
        );
        assert!(json);
    }

    #[test]
    fn an_argument_of_another_command_is_answered_with_the_usage() {
        for (words, usage) in [
            (
                ["outlive", "proxy", "--pair"],
                "usage: outlive proxy [OPTIONS] --listen <ADDR> <NAME>",
            ),
            (
                ["outlive", "kv", "cache"],
                "usage: outlive kv [OPTIONS] --pair <NAME>",
            ),
        ] {
            let (message, _) = wrong(&words);
            assert!(message.contains(usage) && !message.contains("tip"), "{message}");
        }
    }

    #[test]
    fn help_stays_help_unless_a_program_asks() {
        for words in [
            &["outlive", "--help"][..],
            &["outlive", "load", "-h"],
            &["outlive", "--version"],
            &["outlive"],
        ] {
            let line: Vec<OsString> = words.iter().map(OsString::from).collect();
            assert!(matches!(parse(&line), Err(Unparsed::Shown(_))), "{words:?}");
        }
        let (message, _) = wrong(&["outlive", "--json", "region"]);
        assert_eq!(message, "a command is missing (see 'outlive region --help')");
    }
}
