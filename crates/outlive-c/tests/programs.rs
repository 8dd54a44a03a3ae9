//! Compiles programs against the library, and runs them. The command's tests run those in C++.
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

#[path = "programs/groups.rs"]
mod groups;

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use outlive_testing::Server;
use tempfile::TempDir;

/// A server, and a folder in which the shared library has its installed names.
struct Bench {
    folder: TempDir,
    server: Server,
}

impl Bench {
    fn new() -> Self {
        let (folder, server) = (TempDir::new().unwrap(), Server::in_memory("96MiB"));
        server
            .context()
            .save(&folder.path().join("context.json"))
            .unwrap();
        let bench = Self { folder, server };
        bench.run(r#"ln -s "$BUILT/liboutlive_c.so" liboutlive.so.0 && ln -s "$CRATE" crate"#);
        bench
    }

    fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(&self.folder);
        shell.env("BUILT", outlive_harness::built::c_libraries());
        shell.envs([
            ("CRATE", env!("CARGO_MANIFEST_DIR")),
            ("OUTLIVE_CONTEXT", "context.json"),
            ("LD_LIBRARY_PATH", "."),
        ]);
        // The library's threads may still be ending when the program does.
        shell.env("ASAN_OPTIONS", "detect_leaks=0:handle_segv=0");
        shell
    }

    fn run(&self, script: &str) -> String {
        let output = self.shell(script).stderr(Stdio::inherit()).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{script}: {}\n{printed}", output.status);
        printed
    }

    fn has(&self, what: &str, probe: &str) -> bool {
        let works = self.shell(probe).output().unwrap().status.success();
        if !works {
            eprintln!("SKIPPED: it needs {what}");
        }
        works
    }

    /// Makes `./program`, with sanitizers if they work here.
    fn compile(&self, source: &str) {
        // Older sanitizers collide at random with a program that is placed at random.
        let wanted = "-no-pie -fsanitize=address,undefined -fno-sanitize-recover=all";
        let probe = format!("echo 'int main(void) {{}}' | cc {wanted} -xc - && ./a.out");
        let sanitizers = if self.has("AddressSanitizer", &probe) {
            wanted
        } else {
            ""
        };
        self.run(&format!("cc -Wall -Wextra -pedantic -Werror {sanitizers} -Icrate/include crate/{source} liboutlive.so.0 -o program"));
    }

    /// Kills a program after so many lines, and returns all that it has printed.
    fn kill_after(&self, command: &str, count: usize) -> Vec<String> {
        let mut child = self
            .shell(&format!("exec {command}"))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap())
            .lines()
            .map(Result::unwrap);
        let first: Vec<_> = lines.by_ref().take(count).collect();
        child.kill().unwrap();
        child.wait().unwrap();
        first.into_iter().chain(lines).collect()
    }
}

#[test]
fn the_header_declares_exactly_the_exported_symbols() {
    let symbols = Bench::new().run("nm -D --defined-only liboutlive.so.0");
    let exported: BTreeSet<_> = symbols
        .lines()
        .filter_map(|line| Some(line.split_once(" T ")?.1))
        .collect();
    let lines = include_str!("../include/outlive.h").lines();
    let functions = lines.filter(|line| {
        ["int ", "void ", "const "]
            .iter()
            .any(|start| line.starts_with(start))
    });
    let declared = functions.filter_map(|line| line.split_once('(')?.0.rsplit([' ', '*']).next());
    assert_eq!(exported, declared.collect());
}

#[test]
fn mistakes_get_their_codes() {
    let bench = Bench::new();
    bench.compile("tests/programs/mistakes.c");
    let log = bench.run("./program 2>&1");
    eprint!("{log}");
    assert!(
        log.contains("compares the whole heap") == outlive_heap::Finder::fastest().is_err(),
        "{log}"
    );
}

#[test]
fn the_environment_chooses_rdma() {
    let bench = Bench::new();
    bench.compile("tests/programs/opens.c");
    for (choice, expected) in [("maybe", "auto, on or off"), ("off", "opened"), ("on", "RDMA")] {
        let said = bench.run(&format!("OUTLIVE_RDMA={choice} ./program {choice}"));
        assert!(said.contains(expected), "{choice}: {said}");
    }
}

#[test]
fn no_trap_loses_a_write() {
    let bench = Bench::new();
    bench.compile("tests/programs/traps.c");
    let log = bench.run("./program 2>&1");
    eprint!("{log}");
    assert!(log.contains("greeting"), "{log}");
}

#[test]
fn an_exit_waits_for_commits_and_fails_if_one_is_lost_unnoticed() {
    let bench = Bench::new();
    bench.compile("tests/programs/exits.c");
    assert_eq!(bench.run("./program plain && ./program count"), "200\n");
    bench.run("./program told");
    // The first owner may notice the takeover before it has begun its commit.
    let attempt = |number| bench.run(&format!("./program replaced{number} 2>&1 || echo code $?"));
    let said = (0..50).map(attempt).find(|said| said != "refused\n").unwrap();
    assert!(
        said.contains("may be lost (fenced") && said.ends_with("begun\ncode 1\n"),
        "{said}"
    );
}

#[test]
fn a_forked_child_does_not_keep_its_dead_parent_the_owner() {
    let bench = Bench::new();
    bench.compile("tests/programs/forks.c");
    assert_eq!(bench.run("./program"), "opened\n");
}

#[test]
fn closed_standard_streams_lead_into_no_connection() {
    let bench = Bench::new();
    bench.compile("tests/programs/closed.c");
    bench.run("./program");
}

#[test]
fn a_killed_counter_loses_no_number() {
    let bench = Bench::new();
    bench.compile("examples/counter.c");
    let last: u64 = bench
        .kill_after("./program", 150)
        .last()
        .unwrap()
        .parse()
        .unwrap();
    let rest = bench.run(&format!("./program {}", last + 3));
    let first: u64 = rest.lines().next().unwrap().parse().unwrap();
    assert!(first == last + 1 || first == last + 2, "{first} after {last}");
}

#[test]
fn the_owner_of_a_damaged_region_must_save() {
    let bench = Bench::new();
    bench.compile("tests/programs/damaged.c");
    let session = bench.server.session();
    session
        .create("r", &outlive::RegionSpec::checkpoint(4 << 20))
        .unwrap();
    // This server has no scrub that would refute the report.
    session.report_damage("r", "an update");
    bench.run("./program");
}

#[test]
fn pointers_are_valid_in_the_next_process() {
    let bench = Bench::new();
    bench.compile("examples/words.c");
    bench.run("./program one two");
    assert_eq!(
        bench.run("OUTLIVE_HEAP_CHECK=1 ./program three"),
        "three\ntwo\none\n"
    );
}

#[test]
fn a_standby_with_locked_memory_sees_later_commits() {
    let bench = Bench::new();
    bench.compile("tests/programs/locked.c");
    assert_eq!(bench.run("./program $(./program)"), "2");
}

#[test]
fn a_root_whose_constructor_threw_is_constructed_again() {
    let bench = Bench::new();
    if bench.has("C++", "c++ --version") {
        bench.run("c++ -std=c++20 -Icrate/include crate/tests/programs/throws.cpp liboutlive.so.0");
        assert_eq!(bench.run("./a.out"), "42");
    }
}

#[test]
fn a_wait_in_fortran_fails_only_if_the_last_commit_has() {
    let bench = Bench::new();
    if bench.has("gfortran", "gfortran --version") {
        bench.run("gfortran crate/include/outlive.f90 crate/tests/programs/waits.f90 liboutlive.so.0");
        assert_eq!(bench.run("./a.out"), "0 2\n");
    }
}

#[test]
fn a_killed_stencil_in_fortran_ends_with_the_same_bits() {
    let bench = Bench::new();
    if bench.has("gfortran", "gfortran --version") {
        bench.run("gfortran -std=f2018 -O2 -Wall crate/include/outlive.f90 crate/examples/heat.f90 liboutlive.so.0 -o heat");
        (0..3).for_each(|_| drop(bench.kill_after("./heat killed", 5)));
        let (resumed, whole) = (bench.run("./heat killed"), bench.run("./heat whole"));
        assert!(
            whole.ends_with(&resumed) && resumed.len() < whole.len(),
            "{resumed}"
        );
    }
}

#[test]
fn build_systems_find_the_installed_libraries() {
    let bench = Bench::new();
    bench.run(r#"crate/install.sh prefix "$BUILT" && rm liboutlive.so.0"#);
    if bench.has("pkg-config", "pkg-config --version") {
        let ask = "PKG_CONFIG_PATH=prefix/lib/pkgconfig pkg-config outlive";
        assert_eq!(
            bench.run(&format!("{ask} --modversion")).trim(),
            env!("CARGO_PKG_VERSION")
        );
        bench.run(&format!(
            "cc crate/examples/words.c $({ask} --cflags --libs); LD_LIBRARY_PATH=prefix/lib ./a.out"
        ));
    }
    if bench.has("CMake", "cmake --version; make --version") {
        bench.run(r#"LDFLAGS=-s cmake -S "$CRATE/tests/programs" -B build -DCMAKE_PREFIX_PATH="$PWD/prefix"; cmake --build build"#);
        assert_eq!(bench.run("build/words static"), "static\n");
    }
}

#[test]
fn pointers_stay_valid_while_a_heap_grows_up_to_its_limit() {
    let bench = Bench::new();
    bench.compile("tests/programs/grows.c");
    assert_eq!(bench.run("./program 15"), "15 fits");
    let full = bench.run("./program 40");
    assert!(
        full.starts_with("31 ") && full.ends_with("a larger max_size"),
        "{full}"
    );
    assert_eq!(bench.run("./program 40 unlimited"), "40 fits");
}

#[test]
fn a_service_in_fortran_grows_its_heap() {
    let bench = Bench::new();
    if bench.has("gfortran", "gfortran --version") {
        bench.run("gfortran crate/include/outlive.f90 crate/tests/programs/grows.f90 liboutlive.so.0");
        assert_eq!(bench.run("./a.out"), "3 2 F T\n");
        assert!(
            bench
                .server
                .session()
                .describe("grows")
                .unwrap()
                .owner
                .starts_with("solver (")
        );
    }
}

#[test]
fn a_service_that_ends_by_an_exception_is_missed() {
    let bench = Bench::new();
    if bench.has("C++", "c++ --version") {
        bench.run("c++ -std=c++20 -Icrate/include crate/tests/programs/unwinds.cpp liboutlive.so.0; ./a.out");
        let pairs = bench.server.session().status().unwrap().pairs;
        assert!(
            pairs.len() == 1 && pairs[0].others[0].why.contains("has failed"),
            "{pairs:?}"
        );
    }
}

#[test]
fn a_commit_refuses_containers_that_allocate_outside_the_heap() {
    let bench = Bench::new();
    if bench.has("C++", "c++ --version") {
        bench.run("c++ -std=c++20 -Icrate/include crate/tests/programs/outside.cpp liboutlive.so.0; ./a.out");
    }
}

#[test]
fn types_keep_their_descriptions() {
    let bench = Bench::new();
    if bench.has("C++", "c++ --version") {
        bench.run(
            "c++ -std=c++17 -Wall -Wextra -Werror -Icrate/include crate/tests/programs/forms.cpp; ./a.out",
        );
    }
}

#[test]
fn an_added_member_is_refused_before_the_fence() {
    let bench = Bench::new();
    if bench.has("C++", "c++ --version") {
        let build = "c++ -std=c++20 -Icrate/include crate/tests/programs/changes.cpp liboutlive.so.0";
        assert_eq!(bench.run(&format!("{build}; ./a.out; ./a.out")), "");
        for (change, expected) in [
            ("-DMORE", "(int64,int32,int32)"),
            ("-DMORE -DNAME=buffer", "(int64,int32,int32)"),
            ("-DRATE=double", "vector(float64)"),
            ("-DLIMIT=int", "vector(int32)"),
            ("-DINDEX=unordered_map", "hash table"),
        ] {
            let refusal = bench.run(&format!("{build} {change}; ./a.out"));
            assert!(refusal.contains(expected), "{change}: {refusal}");
            let generation = bench.server.session().describe("bank").unwrap().generation;
            assert_eq!(generation, 2, "{change} has fenced the owner");
        }
        let added_and_back = format!("{build} -DADDED -o added; {build}; ./added; ./a.out; ./added");
        assert_eq!(bench.run(&added_and_back), "");
    }
}

#[test]
fn an_undeclared_root_that_has_changed_is_announced_and_then_refused() {
    let bench = Bench::new();
    if bench.has("C++", "c++ --version") {
        let build = "c++ -std=c++20 -Icrate/include crate/tests/programs/changes.cpp liboutlive.so.0";
        bench.run(&format!(
            "{build} -o old; {build} -DMORE -o new; ./old undeclared"
        ));
        let refusal = bench.run("./new undeclared 2> log");
        assert!(refusal.contains("(int64,int32,int32)"), "{refusal}");
        assert_eq!(bench.run("cat log").matches("will be refused").count(), 1);
        assert_eq!(bench.run("./old undeclared 2> log"), "");
        assert!(!bench.run("cat log").contains("will be refused"));
    }
}

#[test]
fn a_new_root_is_not_mistaken_for_one_that_the_program_leaves_alone() {
    let bench = Bench::new();
    if bench.has("C++", "c++ --version") {
        let build = "c++ -std=c++20 -Icrate/include crate/tests/programs/replaces.cpp liboutlive.so.0";
        bench.run(&format!("{build} -o old; {build} -DNEXT -o new"));
        assert_eq!(bench.run("./old; ./new; ./old; ./new"), "1 1 2 2 ");
    }
}

#[test]
fn a_changed_struct_behind_a_pointer_is_refused_in_c() {
    let bench = Bench::new();
    let build = "cc -Icrate/include words.c liboutlive.so.0";
    bench.run(&format!("cp crate/examples/words.c .; {build}; ./a.out one"));
    let refusal = bench.run(&format!(
        "sed -i 's/char text/long count; &/' words.c; {build}; ! ./a.out 2>&1"
    ));
    assert!(refusal.contains("holds `[8, 8]`"), "{refusal}");
    assert_eq!(bench.server.session().describe("words").unwrap().generation, 1);
}

#[test]
fn an_array_in_fortran_is_refused_or_migrated() {
    let bench = Bench::new();
    if bench.has("gfortran", "gfortran --version") {
        bench.run("gfortran crate/include/outlive.f90 crate/tests/programs/migrates.f90 liboutlive.so.0");
        assert_eq!(bench.run("./a.out"), "2 42\n");
    }
}
