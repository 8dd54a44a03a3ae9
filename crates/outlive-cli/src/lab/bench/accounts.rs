//! CPU time, memory and I/O of a process, as the kernel accounts for them.

use std::str::FromStr;
use std::time::Duration;

use crate::exit::Exit;
use crate::failure::Failure;

/// Index of the time in user mode among the fields of `/proc/PID/stat` after the name. The time in
/// the kernel is the next field.
const USER_TIME: usize = 11;
/// The unit of these times. The kernel reports them to user space in 1/100 s, whatever its own tick
/// is.
const TICKS_PER_SECOND: u32 = 100;

/// CPU time that all threads of a process have used, in steps of 10 ms.
pub(super) fn cpu_time(process: u32) -> Result<Duration, Failure> {
    let stat = read(process, "stat")?;
    // The name, in parentheses, may contain spaces.
    let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ');
    let ticks = fields.skip(USER_TIME).take(2).map(str::parse::<u32>);
    let ticks: u32 = ticks
        .sum::<Result<_, _>>()
        .map_err(|_| unusable(process, &stat))?;
    Ok(Duration::from_secs(ticks.into()) / TICKS_PER_SECOND)
}

/// The process's resident memory.
pub(super) fn resident_bytes(process: u32) -> Result<f64, Failure> {
    let status = read(process, "status")?;
    let kib: f64 = first_figure(&status, "VmRSS:").ok_or_else(|| unusable(process, &status))?;
    Ok(kib * 1024.0)
}

/// Bytes that the process has given the disk to write; `None` if the system does not report it.
pub(super) fn written_bytes(process: u32) -> Option<f64> {
    first_figure(&read(process, "io").ok()?, "write_bytes:")
}

/// Bytes of all packets on the loopback interface, with their headers, from whichever process.
pub(super) fn loopback_bytes() -> Result<f64, Failure> {
    let process = std::process::id();
    let devices = read(process, "net/dev")?;
    first_figure(&devices, "lo:").ok_or_else(|| unusable(process, &devices))
}

/// Memory that the system can still allocate; `None` if the system does not report it.
pub(crate) fn available_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    Some(first_figure::<u64>(&text, "MemAvailable:")? << 10)
}

fn first_figure<T: FromStr>(text: &str, name: &str) -> Option<T> {
    let figures = text
        .lines()
        .find_map(|line| line.trim_start().strip_prefix(name))?;
    figures.split_whitespace().next()?.parse().ok()
}

fn read(process: u32, what: &str) -> Result<String, Failure> {
    let path = format!("/proc/{process}/{what}");
    std::fs::read_to_string(&path).map_err(|error| Failure::file("read", path.as_ref(), &error))
}

fn unusable(process: u32, text: &str) -> Failure {
    Failure::new(
        Exit::Failure,
        format!("the kernel says of process {process}: {text}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_works_uses_time_and_memory() {
        let me = std::process::id();
        let before = cpu_time(me).unwrap();
        while cpu_time(me).unwrap() == before {
            std::hint::spin_loop();
        }
        assert!(resident_bytes(me).unwrap() > 4096.0);
        assert!(available_bytes().unwrap() > 4096);
    }
}
