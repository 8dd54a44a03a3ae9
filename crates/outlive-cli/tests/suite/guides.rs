//! `docs/start.md` and the guides in `docs/guides` work as they stand.
//!
//! Every code block of a guide is checked in one of these ways:
//!
//! - `sh` blocks run in order, as one script. `# prints: TEXT` names a line of its output.
//! - `rust` blocks are excerpts of [`RUST_SOURCES`], which these tests compile and run.
//! - `python` blocks of `python.md` and `heap.md` run in `python/tests/test_documentation.py`.
//! - The blocks of `queues.md` are the settings of `lab/queues`, which compares them.
//! - The `sh` blocks of `units.md` and `containers.md` run on the hosts of `tests/systemd`.
//! - A `text` block directly below an `sh` or `python` block is compared with its [`output`].
//! - Any other block follows a comment that begins with [`NOT_RUN`] and gives the reason.

mod checkpoints;
mod heap;
#[path = "../../../outlive-pair/examples/order_book.rs"]
#[allow(dead_code, reason = "its `main`")]
mod order_book;
mod output;
mod page;
mod previous_release;
mod shell;

use std::fs;

use self::page::{Block, NOT_RUN, blocks, docs, read};
use self::shell::Shell;
use crate::run::can_run_programs;

const RUST_SOURCES: [&str; 7] = [
    include_str!("../../../outlive-pair/examples/box_office/hall.rs"),
    include_str!("../../../outlive-pair/examples/box_office/main.rs"),
    include_str!("../../../outlive-pair/tests/suite/box_office.rs"),
    include_str!("../../../outlive-pair/examples/order_book.rs"),
    include_str!("../../../outlive-testing/tests/deploy.rs"),
    include_str!("guides/checkpoints.rs"),
    include_str!("guides/heap.rs"),
];

/// Set to an address, it makes the test of the Rust guide act as the order book.
const ORDER_BOOK: &str = "OUTLIVE_TEST_ORDER_BOOK";

/// Defines a test for each guide, and `FOLLOWED` as the list of these guides.
macro_rules! guides {
    ($($test:ident: $guide:literal with $prepare:expr;)*) => {
        const FOLLOWED: &[&str] = &[$($guide),*];
        $(
            #[test]
            fn $test() {
                if let Some(shell) = $prepare {
                    shell.run(&blocks(&read(concat!("guides/", $guide))));
                }
            }
        )*
    };
}

guides! {
    a_first_pair_survives_its_primary: "../start.md" with Shell::with(&["redis-cli"]);
    a_program_survives_its_host: "program.md" with
        Shell::with(&["redis-server", "redis-cli"]).filter(|_| can_run_programs());
    three_hosts_survive_a_loss_and_a_replacement: "three-hosts.md" with Shell::with(&["redis-cli"]);
    a_rust_service_survives_its_process: "rust-service.md" with shell_with_order_book();
    a_server_for_python_starts: "python.md" with Shell::with(&[]);
    a_heap_survives_its_process: "heap.md" with shell_with_c_library();
    a_job_resumes_with_all_ranks: "mpi.md" with shell_with_mpi();
    a_server_is_operated: "operating.md" with Shell::with(&["redis-cli", "curl"]);
    a_site_that_has_burnt_down_is_restored: "lost-site.md" with
        Shell::with(&["redis-server", "redis-cli"]).filter(|_| can_run_programs());
    a_mistake_is_undone_from_a_backup: "backup.md" with
        Shell::with(&["pg_ctlcluster", "psql", "redis-cli", "runuser"]).filter(|_| can_run_programs());
}

/// Cargo does not build another crate's examples for this test, so this executable stands in for
/// the example's.
fn shell_with_order_book() -> Option<Shell> {
    if let Ok(address) = std::env::var(ORDER_BOOK) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        // It returns when the guide stops the pair, and always with the reason as an error.
        eprintln!("{:?}", runtime.block_on(order_book::run(&address)));
        return None;
    }
    let shell = Shell::with(&["nc"])?;
    let this = std::env::current_exe().unwrap();
    let test = "guides::a_rust_service_survives_its_process";
    let example = format!("{ORDER_BOOK}=$1 exec {this:?} --exact {test} --nocapture");
    shell.add_script("target/debug/examples/order_book", &example);
    shell.add_script("bin/cargo", "");
    Some(shell)
}

/// Open MPI must be told that it may run as root, and on fewer cores than ranks.
fn shell_with_mpi() -> Option<Shell> {
    let shell = Shell::with(&["mpicc", "mpicxx", "mpirun"]).and_then(|_| shell_with_c_library())?;
    let settings = include_str!("../../../outlive-c/tests/programs/mpi.sh");
    shell.add_script(
        "bin/mpirun",
        &format!("{settings}PATH=${{PATH#*:}}\nexec mpirun \"$@\""),
    );
    Some(shell)
}

/// The installer takes the libraries that were built for this test, instead of building a release.
fn shell_with_c_library() -> Option<Shell> {
    let shell = Shell::with(&["c++", "cmake", "make", "pkg-config"])?;
    let built = outlive_harness::built::c_libraries();
    let script = "crates/outlive-c/install.sh";
    shell.add_script(
        script,
        &format!("exec {:?} \"$1\" {built:?}", docs().join("..").join(script)),
    );
    Some(shell)
}

#[test]
fn the_everyday_tasks_of_the_command_reference_work() {
    let Some(shell) = Shell::with(&["jq"]) else {
        return;
    };
    shell.add_script("docs/page.md", "");
    let page = read("reference/cli.md");
    let tasks = page
        .split("\n## ")
        .find(|part| part.starts_with("Everyday tasks\n"));
    let said = shell.run(&blocks(tasks.expect("the section")));
    assert!(said.contains("docs/page.md"), "{said}");
}

/// The code of each line, without indentation and comments, between line breaks.
fn bare(code: &str) -> String {
    let lines = code.lines().map(|line| line.split("//").next().unwrap().trim());
    let lines: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
    format!("\n{}\n", lines.join("\n"))
}

fn is_checked(guide: &str, block: &Block) -> bool {
    match block.language.as_str() {
        "sh" => FOLLOWED.contains(&guide) || ["units.md", "containers.md"].contains(&guide),
        "rust" => RUST_SOURCES
            .iter()
            .any(|source| bare(source).contains(&bare(&block.code))),
        "python" | "ruby" | "js" if guide == "queues.md" => true,
        "python" => ["python.md", "heap.md"].contains(&guide),
        _ => false,
    }
}

/// The code of the blocks that are neither checked nor marked.
fn unchecked(guide: &str, text: &str) -> Vec<String> {
    let blocks = blocks(text).into_iter();
    let blocks = blocks.filter(|block| !block.is_marked && !is_checked(guide, block));
    blocks.map(|block| block.code).collect()
}

#[test]
fn every_block_of_a_guide_is_run_or_marked() {
    let entries = fs::read_dir(docs().join("guides")).unwrap();
    let guides = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    for guide in guides.chain(["../start.md".to_owned()]) {
        let found = unchecked(&guide, &read(&format!("guides/{guide}")));
        assert!(
            found.is_empty(),
            "{guide}: no test runs these blocks, and `{NOT_RUN} REASON -->` does not precede them: {found:#?}"
        );
    }
}

#[test]
fn the_readmes_rust_is_compiled() {
    let mut rust = blocks(&read("../README.md"));
    rust.retain(|block| block.language == "rust");
    assert!(!rust.is_empty());
    for block in rust {
        assert!(is_checked("README.md", &block), "no test has:\n{}", block.code);
    }
}

#[test]
fn blocks_that_no_test_runs_are_found() {
    let yaml = "```yaml\na: b\n```\n";
    let (commands, output) = ("```sh\necho a\n```\n", "```text\na\n```\n");
    for (guide, text, expected) in [
        ("program.md", format!("{commands}\n{output}"), 0),
        ("program.md", format!("{commands}\nIt prints:\n\n{output}"), 1),
        ("program.md", format!("{commands}\n{output}\n{output}"), 1),
        ("program.md", "```sh\ntrue\n```\n".to_owned(), 0),
        ("new.md", "```sh\ntrue\n```\n".to_owned(), 1),
        ("program.md", "```python\npass\n```\n".to_owned(), 1),
        ("program.md", "```rust\nlet x = unknown();\n```\n".to_owned(), 1),
        ("program.md", "Run:\n\n    outlive status\n".to_owned(), 1),
        ("program.md", yaml.to_owned(), 1),
        ("program.md", format!("{NOT_RUN} -->\n\n{yaml}"), 1),
        ("program.md", format!("{NOT_RUN} why -->\n\n{yaml}"), 0),
        ("program.md", format!("{NOT_RUN} why -->\n\n{yaml}\n{yaml}"), 1),
    ] {
        assert_eq!(unchecked(guide, &text).len(), expected, "{guide}: {text}");
    }
}
