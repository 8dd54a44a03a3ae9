//! The rig of `cargo xtask hosts`, driven by scripts. These tests need root.
//!
//! They assert only that a limit makes work take at least its time, which no load can break.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use outlive_chaos::rig::Counters;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// `knock` connects to a closed port, which takes one round trip. `ms` prints a command's time.
const FUNCTIONS: &str = r#"
export LC_ALL=C
knock() { timeout "${2:-60}" bash -c ": < /dev/tcp/10.77.0.$1/9" 2>&1 | grep -q refused; }
ms() { local began=${EPOCHREALTIME/./}; "$@"; echo $(((${EPOCHREALTIME/./} - began) / 1000)); }
cd /run/outlive-rig
"#;

fn hosts(options: &str, script: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_outlive-hosts"));
    command
        .args(["--zones", "--no-site", "--hosts=2"])
        .args(options.split_whitespace());
    command.args(["bash", "-ec", &format!("{FUNCTIONS}{script}")]);
    command
}

fn is_skipped(errors: &[u8]) -> bool {
    let said = String::from_utf8_lossy(errors);
    let lacks = said.contains("this machine cannot run the rig");
    if lacks {
        eprintln!("SKIPPED: {}", said.replace('\n', " "));
    }
    lacks
}

fn has_rig() -> bool {
    !is_skipped(&hosts("", "").output().expect("it runs").stderr)
}

/// The lines that a script prints, or `None` if the test is skipped.
fn lines<const N: usize>(options: &str, script: &str) -> Option<[String; N]> {
    let output = hosts(options, script).output().expect("it runs");
    if is_skipped(&output.stderr) {
        return None;
    }
    assert!(output.status.success(), "{output:?}");
    let lines: Vec<_> = output.stdout.lines().map_while(Result::ok).collect();
    Some(lines.try_into().expect("the number of lines"))
}

fn counters(line: String) -> Counters {
    serde_json::from_str(&line).expect("counters")
}

fn assert_at_least<const N: usize>(times: [String; N], least_ms: [u64; N]) {
    for (time, least) in times.iter().zip(least_ms) {
        assert!(
            time.parse::<u64>().expect("a time") >= least,
            "{times:?} {least_ms:?}"
        );
    }
}

#[test]
fn each_direction_of_a_link_counts_its_ip_bytes() {
    let script = "rig cut 2; printf %1000s > /dev/udp/10.77.0.2/9; knock 1; rig counters";
    let Some([line]) = lines("", script) else { return };
    // A SYN, its reset, and the datagram with its headers.
    assert_eq!(counters(line).sent, [[0, 0, 40], [0, 0, 0], [60, 1028, 0]]);
}

#[test]
fn loss_and_cuts_affect_only_their_links() {
    let script = "
        knock 1 0.3 || echo lost
        rig link 3 1 --loss 0; knock 1; knock 2 0.3 || echo lost
        rig link --loss 0; rig cut 2; knock 1; knock 2 0.3 || echo cut
        rig connect 2; knock 2";
    let Some(said) = lines("--loss 100", script) else {
        return;
    };
    assert_eq!(said, ["lost", "lost", "cut"]);
}

#[test]
fn distance_outlasts_a_blip_and_a_link_has_its_rate() {
    let script = "
        ms knock 1
        rig link 2 --delay 200000; rig blip 2 0.1; ms knock 2
        rig link --delay 0; rig cut 2
        flood() { dd if=/dev/zero bs=1000 count=200 status=none > /dev/udp/10.77.0.2/9; knock 1; }
        ms flood";
    let Some(times) = lines("--delay 100000 --link-rate 1", script) else {
        return;
    };
    // The flood exceeds the link's burst by more than 70 kB.
    assert_at_least(times, [200, 400, 500]);
}

#[test]
fn a_distant_host_does_not_delay_a_near_one() {
    let script = "rig link 2 --delay 3600000000; knock 2 0.3 || echo far; knock 1";
    let Some(said) = lines("", script) else { return };
    assert_eq!(said, ["far"]);
}

#[test]
fn a_disk_has_each_of_its_limits() {
    let script = "
        write() { dd if=/dev/zero of=host1/file bs=$1 count=$2 oflag=direct status=none; }
        ms write 1M 6
        rig disk 1 --disk-iops 50; ms write 4k 30
        rig disk 1 --disk-latency 100000; ms write 4k 5";
    let Some(times) = lines("--disk-rate 10", script) else {
        return;
    };
    assert_at_least(times, [500; 3]);
}

#[test]
fn a_killed_host_loses_its_processes_and_its_cache_but_not_its_files() {
    let script = r#"
        boot() { rig on 1 cat /proc/sys/kernel/random/boot_id; }
        head -c 4M /dev/urandom | tee expected > host1/file; sync host1/file
        for file in expected host1/file; do dd if=/dev/zero of=$file bs=1M count=1 conv=notrunc; done
        mkfifo up; rig on 1 sh -c 'uname -n > up; exec sleep 1000' & [ "$(cat up)" = host1 ]
        first=$(boot); rig kill 1; wait $! || [ $? = 137 ]; [ "$(boot)" != "$first" ]
        rig counters; cmp expected host1/file; rig counters"#;
    let Some(said) = lines("", script) else { return };
    let [before, after] = said.map(|line| counters(line).disks);
    assert!(
        before[0].written_bytes >= before[1].written_bytes + (4 << 20),
        "{before:?}"
    );
    let read_mib = [0, 1].map(|disk| (after[disk].read_bytes - before[disk].read_bytes) >> 20);
    assert_eq!(read_mib, [4, 0]);
}

#[test]
fn a_host_sees_the_cgroups_of_the_machine() {
    let script = "ls /sys/fs/cgroup | wc -l; rig on 1 ls /sys/fs/cgroup | wc -l";
    let Some([client, server]) = lines("", script) else {
        return;
    };
    let has_cgroups = fs::read_dir("/sys/fs/cgroup").unwrap().next().is_some();
    assert_eq!([client != "0", server != "0"], [has_cgroups; 2]);
}

#[test]
fn nothing_is_left_however_it_ends() {
    if !has_rig() {
        return;
    }
    let script = "
        rig on 1 setsid sh -c 'while :; do
            dd if=/dev/zero of=$HOME/file count=99 conv=fsync status=none; done' &
        until [ -s host1/file ]; do :; done
        echo image-*-0 $(basename $(findmnt -no SOURCE host1)); read; exit 7";
    for end in ["exit", "terminate", "kill", "kill the group", "kill the keeper"] {
        let mut command = hosts("", script);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut rig = command.process_group(0).spawn().unwrap();
        let (mut output, mut line) = (BufReader::new(rig.stdout.take().unwrap()), String::new());
        output.read_line(&mut line).unwrap();
        let (image, device) = line.trim().split_once(' ').unwrap();
        let keeper = image.split('-').nth(1).unwrap();
        // Another rig may reuse the number, but this open file stays with this use of the device.
        let attachment = File::open(format!("/sys/block/{device}/loop/offset")).unwrap();
        let first = Pid::from_child(&rig);
        match end {
            "exit" => writeln!(rig.stdin.as_ref().unwrap()).unwrap(),
            "terminate" => kill_process(first, Signal::TERM).unwrap(),
            "kill" => kill_process(first, Signal::KILL).unwrap(),
            "kill the group" => kill_process_group(first, Signal::KILL).unwrap(),
            _ => kill_process(Pid::from_raw(keeper.parse().unwrap()).unwrap(), Signal::KILL).unwrap(),
        }
        // Every process of the rig has this pipe, so its end shows that none is left.
        output.read_to_string(&mut line).unwrap();
        assert_eq!(rig.wait().unwrap().code() == Some(7), end == "exit");
        let began = Instant::now();
        while rustix::io::pread(&attachment, &mut [0; 8], 0).is_ok() {
            assert!(
                began.elapsed() < Duration::from_secs(60),
                "{end}: the disk is left"
            );
            std::thread::sleep(Duration::from_millis(10));
        }
        assert!(!Path::new(outlive_chaos::rig::FOLDER).exists());
        assert!(
            !fs::read_to_string("/proc/self/mounts")
                .unwrap()
                .contains("outlive-rig")
        );
    }
    assert!(
        has_rig(),
        "the next rig deletes the empty devices of the killed keeper"
    );
}

#[test]
fn all_missing_programs_are_named_with_their_packages() {
    if !has_rig() {
        return;
    }
    let empty = tempfile::tempdir().unwrap();
    let output = hosts("", "").env("PATH", empty.path()).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    for wanted in ["`mkfs.ext4`", "e2fsprogs", "`unshare`", "util-linux", "iproute2"] {
        assert!(said.contains(wanted), "{wanted} in {said}");
    }
}

#[test]
fn a_wrong_host_is_refused() {
    let Some([unknown, client]) = lines("", "! rig cut 4 2>&1; ! rig disk 3 2>&1") else {
        return;
    };
    assert!(unknown.contains("choose from 1 to 3"), "{unknown}");
    assert!(client.contains("host3 has no disk"), "{client}");
}
