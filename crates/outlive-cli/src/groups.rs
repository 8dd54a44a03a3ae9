//! The groups of commands in `outlive --help`. Clap itself supports only a single list.

use std::fmt::Write;

use clap::Command;
use clap::builder::StyledStr;

use crate::shared_args::EVERY_COMMAND;

/// Every visible command must be in exactly one group.
pub(crate) const GROUPS: [(&str, &[&str]); 6] = [
    ("Begin here", &["demo", "serve", "kv", "proxy", "run", "status"]),
    (
        "Operate pairs and programs",
        &[
            "switchover",
            "takeover",
            "pause",
            "resume",
            "activate",
            "restart",
            "stop",
            "start",
            "rehome",
            "kv-copy",
        ],
    ),
    (
        "Store and read",
        &[
            "region", "save", "append", "load", "log", "watch", "clear", "copy", "backup", "restore",
        ],
    ),
    (
        "Operate a site",
        &[
            "service", "host", "unit", "manager", "access", "login", "install", "upgrade",
        ],
    ),
    (
        "Inspect and repair",
        &["console", "doctor", "scrub", "fsck", "clean-up"],
    ),
    ("Other", &["bench", "completions"]),
];

/// The same command with a grouped help text.
pub(crate) fn grouped(command: Command) -> Command {
    let header = *command.get_styles().get_header();
    let literal = *command.get_styles().get_literal();
    let mut help = StyledStr::new();
    let mut put = |text: std::fmt::Arguments<'_>| help.write_fmt(text).expect("a text takes everything");
    put(format_args!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n"
    ));
    let width = GROUPS
        .iter()
        .flat_map(|(_, names)| *names)
        .map(|name| name.len())
        .max();
    let width = width.unwrap_or_default();
    for (title, names) in GROUPS {
        put(format_args!("\n{header}{title}:{header:#}\n"));
        for name in names {
            let about = command.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            put(format_args!("  {literal}{name:width$}{literal:#}  {about}\n"));
        }
    }
    put(format_args!(
        "\n{header}{EVERY_COMMAND}:{header:#}\n{{options}}{{after-help}}"
    ));
    command.help_template(help)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn every_command_stands_in_one_group() {
        let command = Arguments::command();
        let shown = command.get_subcommands().filter(|it| !it.is_hide_set());
        let mut shown: Vec<&str> = shown.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS
            .iter()
            .flat_map(|(_, names)| names.iter().copied())
            .collect();
        shown.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, shown);
    }

    #[test]
    fn help_says_what_each_command_is_for_and_its_options() {
        let help = grouped(Arguments::command()).render_help().to_string();
        assert!(help.contains("\nStore and read:\n  region "), "{help}");
        assert!(help.contains("  save         Save a snapshot"), "{help}");
        assert!(help.contains("--json") && help.contains("Examples:"), "{help}");
    }
}
