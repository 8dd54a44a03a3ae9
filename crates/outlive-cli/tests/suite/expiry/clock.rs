//! A time of day that a test sets for the processes that it starts. Timers are not affected.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

use crate::support::World;

/// A library that adds the number in a file to the time of day. The linker's `cc` builds it.
const LIBRARY: &str = r#"
#include <endian.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile int *days;

__attribute__((constructor)) static void map(void) {
    int file = open(getenv("DAYS_AHEAD"), O_RDONLY);
    days = mmap(0, sizeof *days, PROT_READ, MAP_SHARED, file, 0);
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int failed = syscall(SYS_clock_gettime, clock, time);
    if (!failed && days && clock == CLOCK_REALTIME) time->tv_sec += (int)le32toh(*days) * 86400L;
    return failed;
}
"#;

pub(crate) struct Clock {
    library: PathBuf,
    days: PathBuf,
}

impl Clock {
    /// A clock that is right at first. `None`, and a notice, where none can be faked.
    pub(crate) fn new(world: &World, name: &str) -> Option<Self> {
        let path = |ending| world.path(&format!("{name}.{ending}"));
        let (source, library, days) = (path("c"), path("so"), path("days"));
        fs::write(&source, LIBRARY).unwrap();
        fs::write(&days, [0; 4]).unwrap();
        let mut cc = Command::new("cc");
        let built = cc
            .args(["-shared", "-fPIC", "-o"])
            .args([&library, &source])
            .status();
        if cfg!(target_feature = "crt-static") || !built.is_ok_and(|status| status.success()) {
            eprintln!("SKIPPED: faking the clock needs `cc` and a dynamically linked command");
            return None;
        }
        Some(Self { library, days })
    }

    /// Sets it ahead of the real time, also for processes that run.
    pub(crate) fn set(&self, days: i32) {
        let file = File::options().write(true).open(&self.days).unwrap();
        file.write_all_at(&days.to_le_bytes(), 0).unwrap();
    }

    /// Makes a command use this clock.
    pub(crate) fn on(&self, mut command: Command) -> Command {
        command
            .env("LD_PRELOAD", &self.library)
            .env("DAYS_AHEAD", &self.days);
        command
    }
}
