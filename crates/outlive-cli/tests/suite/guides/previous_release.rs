//! The commands of the previous release's guides work with this build.

use std::fs;

use super::page::blocks;
use super::shell::Shell;
use super::{shell_with_c_library, shell_with_mpi, shell_with_order_book};
use crate::run::can_run_programs;
use crate::upgrade::previous_release;

/// What the upgrade steps change in those guides, and output that is worded otherwise now.
const CHANGES: [(&str, &str); 3] = [
    ("$(mktemp -d)", r#"$(mktemp -d -p "${TMPDIR:-/var/tmp}")"#),
    (
        "--dir $1 --user postgres",
        "--dir $1 --workdir $1 --user postgres",
    ),
    (
        "Start another member like those listed by: `outlive status cache`",
        "Start the missing member on its host",
    ),
];

fn follow(guide: &str, shell: Option<Shell>) {
    let Some(sources) = previous_release() else {
        return;
    };
    let text = fs::read_to_string(sources.join("docs/guides").join(guide)).unwrap();
    let text = CHANGES
        .iter()
        .fold(text, |text, (old, new)| text.replace(old, new));
    if let Some(shell) = shell {
        shell.run(&blocks(&text));
    }
}

#[test]
fn a_first_pair_survives_its_primary() {
    follow("../start.md", Shell::with(&["redis-cli"]));
}

#[test]
fn a_program_survives_its_host() {
    follow(
        "program.md",
        Shell::with(&["redis-server", "redis-cli"]).filter(|_| can_run_programs()),
    );
}

#[test]
fn three_hosts_survive_a_loss_and_a_replacement() {
    follow("three-hosts.md", Shell::with(&["redis-cli"]));
}

#[test]
fn a_rust_service_survives_its_process() {
    follow("rust-service.md", shell_with_order_book());
}

#[test]
fn a_server_for_python_starts() {
    follow("python.md", Shell::with(&[]));
}

#[test]
fn a_heap_survives_its_process() {
    follow("heap.md", shell_with_c_library());
}

#[test]
fn a_job_resumes_with_all_ranks() {
    follow("mpi.md", shell_with_mpi());
}

#[test]
fn a_site_that_has_burnt_down_is_restored() {
    follow("lost-site.md", Shell::with(&["redis-cli"]));
}

#[test]
fn a_server_is_operated() {
    follow("operating.md", Shell::with(&["redis-cli", "curl"]));
}

#[test]
fn a_mistake_is_undone_from_a_backup() {
    let shell = Shell::with(&["pg_ctlcluster", "psql", "redis-cli", "runuser"]);
    follow("backup.md", shell.filter(|_| can_run_programs()));
}
