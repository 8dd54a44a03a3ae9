//! Jobs of several ranks, with MPI and without.

use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use outlive::group::Group;

use crate::Bench;

const MPIRUN: &str = ". crate/tests/programs/mpi.sh; exec mpirun";

fn below(limit: usize) -> usize {
    usize::try_from(RandomState::new().hash_one(())).unwrap() % limit
}

impl Bench {
    /// Runs `./job` undisturbed, and then once for each number of ranks with a kill.
    fn compare_killed_with_whole(&self, ranks: [usize; 6]) {
        let session = self.server.session();
        let whole = self.run(&format!("{MPIRUN} -n 3 ./job whole"));
        for region in Group::new(&session, "whole").member_regions().unwrap() {
            session.delete(&region.name).unwrap();
        }
        for (round, ranks) in ranks.into_iter().enumerate() {
            self.kill_a_rank(ranks, if round % 3 == 2 { 0 } else { 1 + below(4) });
        }
        let resumed = self.run(&format!("{MPIRUN} -n 3 ./job killed"));
        assert!(
            resumed.contains("parity") && resumed.len() < whole.len(),
            "{resumed}"
        );
        assert!(whole.ends_with(&resumed), "{whole}\n{resumed}");
    }

    /// Kills any rank soon after so many commits. With none, that is during the resume.
    fn kill_a_rank(&self, ranks: usize, commits: usize) {
        let session = self.server.session();
        let generation = || session.describe("killed").map_or(0, |it| it.generation);
        let (before, start) = (generation(), "sh -c 'echo process $$; exec ./job killed'");
        let mut job = self.shell(&format!("{MPIRUN} -n {ranks} {start}"));
        let mut job = job.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(job.stdout.take().unwrap())
            .lines()
            .map(Result::unwrap);
        let seen: Vec<_> = lines.by_ref().take(ranks + commits).collect();
        assert_eq!(seen.len(), ranks + commits, "the job has ended by itself");
        while generation() == before && job.try_wait().unwrap().is_none() {}
        std::thread::sleep(Duration::from_micros(below(5000) as u64));
        let processes: Vec<_> = seen
            .iter()
            .filter_map(|line| line.strip_prefix("process "))
            .collect();
        self.run(&format!("kill -9 {}", processes[below(processes.len())]));
        lines.for_each(drop);
        assert!(!job.wait().unwrap().success());
    }
}

#[test]
fn a_killed_mpi_job_in_c_ends_with_the_same_bits_on_any_number_of_ranks() {
    let bench = Bench::new();
    if bench.has("MPI", "mpicc --version; mpirun --version") {
        bench.run("mpicc -O1 -Wall -Wextra -Werror -Icrate/include crate/examples/ring_mpi.c liboutlive.so.0 -o job");
        bench.compare_killed_with_whole([3, 2, 3, 3, 1, 2]);
    }
}

#[test]
fn a_killed_mpi_job_in_fortran_ends_with_the_same_bits_in_its_heaps() {
    let bench = Bench::new();
    if bench.has("MPI for Fortran", "mpifort --version; mpirun --version") {
        let modules = "crate/include/outlive.f90 crate/include/outlive_mpi.f90";
        bench.run(&format!(
            "mpifort -std=f2018 -O2 -Wall {modules} crate/examples/heat_mpi.f90 liboutlive.so.0 -o job"
        ));
        bench.compare_killed_with_whole([3; 6]);
    }
}

#[test]
fn a_mistake_on_one_rank_fails_all_without_mpi() {
    let bench = Bench::new();
    if bench.has("C++", "c++ --version") {
        bench.run(
            "c++ -std=c++20 -pthread -Icrate/include crate/tests/programs/ranks.cpp liboutlive.so.0; ./a.out",
        );
    }
}

#[test]
fn fortran_saves_and_loads_a_shard_without_mpi() {
    let bench = Bench::new();
    if bench.has("gfortran", "gfortran --version") {
        bench.run("gfortran -O2 crate/include/outlive.f90 crate/tests/programs/shards.f90 liboutlive.so.0");
        assert_eq!(bench.run("./a.out; ./a.out"), "1 12 2\n2 12 4\n");
    }
}
