//! `outlive completions` and `outlive man`: shell completions and manual pages.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Args, Command};
use clap_complete::Shell;

use crate::failure::Failure;
use crate::output;

const EXAMPLES: &str = "\
Examples:
  source <(outlive completions bash)                                              in this shell
  outlive completions bash > ~/.local/share/bash-completion/completions/outlive   in every one";

/// Print what a shell needs to complete commands and options
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Completions {
    shell: Shell,
}

/// Write a manual page for each command
#[derive(Debug, Args)]
pub(crate) struct Man {
    /// The folder for them, for example /usr/local/share/man/man1
    folder: PathBuf,
}

impl Completions {
    /// `command` is the whole command line, which is described.
    pub(crate) fn run(&self, command: &mut Command) -> Result<(), Failure> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, command, "outlive", &mut script);
        output::raw(&script)
    }
}

impl Man {
    /// `command` is the whole command line, which is described.
    pub(crate) fn run(&self, command: Command) -> Result<(), Failure> {
        let mut command = command.disable_help_subcommand(true);
        command.build();
        fs::create_dir_all(&self.folder)
            .and_then(|()| write_pages(&command, &self.folder))
            .map_err(|error| Failure::file("write manual pages into", &self.folder, &error))
    }
}

/// Writes the pages of a command and of its subcommands.
fn write_pages(command: &Command, folder: &Path) -> io::Result<()> {
    let page = clap_mangen::Man::new(command.clone());
    let mut roff = Vec::new();
    page.render(&mut roff)?;
    // The text after the options has examples and tables, which `man` must not reflow.
    let roff = String::from_utf8_lossy(&roff).replace("\n.SH EXTRA\n", "\n.SH NOTES\n.nf\n");
    let see_also = ".SH \"SEE ALSO\"\nThe manual begins at /usr/share/doc/outlive/docs/README.md.\n";
    fs::write(folder.join(page.get_filename()), roff + see_also)?;
    let mut shown = command.get_subcommands().filter(|it| !it.is_hide_set());
    shown.try_for_each(|it| write_pages(it, folder))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn manual_pages_cover_subcommands_and_keep_the_layout_of_examples() {
        let temporary = tempfile::tempdir().unwrap();
        let man = Man {
            folder: temporary.path().to_owned(),
        };
        man.run(Arguments::command()).unwrap();
        let read = |name| fs::read_to_string(man.folder.join(name)).unwrap();
        assert!(read("outlive-save.1").contains("\n.nf\nExamples:\n"));
        assert!(read("outlive-region-create.1").contains("if\\-missing"));
    }
}
