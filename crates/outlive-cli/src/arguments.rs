//! The command line: options that all commands share, and the list of commands.

use clap::{CommandFactory, Parser, Subcommand};

use crate::commands;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::shared_args::Shared;

const EXAMPLES: &str = "\
Examples:
  outlive demo                                              kill primaries, and lose nothing
  outlive serve --detach                                    a server on this machine
  outlive kv --pair cache --listen 127.0.0.1:6380 --detach  the primary of a pair
  outlive kv --pair cache --listen 127.0.0.1:6381 --detach  its backup process
  outlive proxy cache --listen 127.0.0.1:6379 --detach      one address for Redis clients
  outlive status                                            what needs attention";

/// Lets the state of a process outlive the process.
#[derive(Debug, Parser)]
#[command(
    name = "outlive",
    version = crate::VERSION,
    about,
    long_about = "Lets the state of a process outlive the process: checkpoints in a persistent memory unit on the network.\n\n\
                  A primary saves snapshots and appends updates; a backup reads them and, when the primary dies, takes over with \
                  nothing lost. `outlive serve` runs a unit and its manager; every other command finds it through the context file \
                  that serve writes.",
    after_long_help = format!("{EXAMPLES}\n\nThe manual's page \"Using the command\" lists the exit codes."),
    after_help = EXAMPLES,
    infer_subcommands = false,
    arg_required_else_help = true
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) shared: Shared,
    #[command(subcommand)]
    pub(crate) command: Command,
}

// Variants have no doc comments: the help text comes from each command's own struct, and a comment
// here would replace all of it.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Serve(commands::serve::Serve),
    Host(commands::host::HostCommand),
    Upgrade(commands::upgrade::Upgrade),
    Login(commands::login::Login),
    Unit(commands::unit::UnitCommand),
    Manager(commands::manager::ManagerCommand),
    Access(commands::access::Access),
    Region(commands::region::Region),
    Save(commands::save::Save),
    Append(commands::append::Append),
    Load(commands::load::Load),
    Log(commands::log::Log),
    Watch(commands::watch::Watch),
    Clear(commands::clear::Clear),
    Copy(commands::copy::Copy),
    Backup(commands::backup::Backup),
    Restore(commands::restore::RestoreCommand),
    Takeover(commands::takeover::Takeover),
    Switchover(commands::switchover::Switchover),
    Pause(commands::orders::Pause),
    Resume(commands::orders::Resume),
    Activate(commands::orders::Activate),
    Restart(commands::restart::Restart),
    Stop(commands::orders::Stop),
    Start(commands::start::Start),
    Rehome(commands::rehome::Rehome),
    Status(commands::status::Status),
    Console(commands::console::ConsoleCommand),
    Fsck(commands::fsck::Fsck),
    Doctor(commands::doctor::Doctor),
    Scrub(commands::scrub::Scrub),
    CleanUp(commands::clean_up::CleanUp),
    Run(commands::run::Run),
    Kv(commands::kv::Kv),
    KvCopy(commands::kv_copy::KvCopy),
    Proxy(commands::proxy::Proxy),
    Service(commands::service::Service),
    Install(commands::install::Install),
    Demo(commands::demo::Demo),
    Bench(commands::bench::Bench),
    Completions(commands::completions::Completions),
    #[command(hide = true)]
    Man(commands::completions::Man),
    #[command(hide = true)]
    BenchPart(commands::bench::Part),
}

impl Command {
    /// Runs one command.
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        match self {
            Self::Serve(serve) => serve.run(invocation),
            Self::Host(host) => host.run(invocation),
            Self::Upgrade(upgrade) => upgrade.run(invocation),
            Self::Login(login) => login.run(invocation),
            Self::Unit(unit) => unit.run(invocation),
            Self::Manager(manager) => manager.run(invocation),
            Self::Access(access) => access.run(invocation),
            Self::Region(region) => region.run(invocation),
            Self::Save(save) => save.run(invocation),
            Self::Append(append) => append.run(invocation),
            Self::Load(load) => load.run(invocation),
            Self::Log(log) => log.run(invocation),
            Self::Watch(watch) => watch.run(invocation),
            Self::Clear(clear) => clear.run(invocation),
            Self::Copy(copy) => copy.run(invocation),
            Self::Backup(backup) => backup.run(invocation),
            Self::Restore(restore) => restore.run(invocation),
            Self::Takeover(takeover) => takeover.run(invocation),
            Self::Switchover(switchover) => switchover.run(invocation),
            Self::Pause(pause) => pause.run(invocation),
            Self::Resume(resume) => resume.run(invocation),
            Self::Activate(activate) => activate.run(invocation),
            Self::Restart(restart) => restart.run(invocation),
            Self::Stop(stop) => stop.run(invocation),
            Self::Start(start) => start.run(invocation),
            Self::Rehome(rehome) => rehome.run(invocation),
            Self::Status(status) => status.run(invocation),
            Self::Console(console) => console.run(invocation),
            Self::Fsck(fsck) => fsck.run(invocation),
            Self::Doctor(doctor) => doctor.run(invocation),
            Self::Scrub(scrub) => scrub.run(invocation),
            Self::CleanUp(clean_up) => clean_up.run(invocation),
            Self::Run(run) => run.run(invocation),
            Self::Kv(kv) => kv.run(invocation),
            Self::KvCopy(copy) => copy.run(invocation),
            Self::Proxy(proxy) => proxy.run(invocation),
            Self::Service(service) => service.run(invocation),
            Self::Install(install) => install.run(invocation),
            Self::Demo(demo) => demo.run(invocation),
            Self::Bench(bench) => bench.run(invocation),
            Self::Completions(completions) => completions.run(&mut Arguments::command()),
            Self::Man(man) => man.run(Arguments::command()),
            Self::BenchPart(part) => part.run(invocation),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn shared_options_may_stand_behind_the_command() {
        let arguments =
            Arguments::try_parse_from(["outlive", "status", "--json", "--retry-for", "250ms", "-vv"])
                .unwrap();
        assert!(arguments.shared.json);
        assert_eq!(arguments.shared.verbose, 2);
        assert_eq!(arguments.shared.retry_for, Duration::from_millis(250));
    }
}
