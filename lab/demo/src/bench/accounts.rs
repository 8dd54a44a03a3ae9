//! CPU time, memory and I/O of a process, as the kernel accounts for them.

use std::time::Duration;

use outlive_procfs::{FromRead, InterfaceDeviceStatus, Io, Meminfo, Stat};
use rustix::param::{clock_ticks_per_second, page_size};

use crate::Failure;

/// CPU time that all threads of a process have used, in steps of 10 ms.
pub(super) fn cpu_time(process: u32) -> Result<Duration, Failure> {
    let stat: Stat = read(process, "stat")?;
    Ok(Duration::from_millis(
        (stat.utime + stat.stime) * 1000 / clock_ticks_per_second(),
    ))
}

/// The process's resident memory.
pub(super) fn resident_bytes(process: u32) -> Result<f64, Failure> {
    Ok(read::<Stat>(process, "stat")?.rss as f64 * page_size() as f64)
}

/// Bytes that the process has given the disk to write; `None` if the system does not report it.
pub(super) fn written_bytes(process: u32) -> Option<f64> {
    Some(read::<Io>(process, "io").ok()?.write_bytes as f64)
}

/// Bytes of all packets on the loopback interface, with their headers, from whichever process.
pub(super) fn loopback_bytes() -> Result<f64, Failure> {
    let InterfaceDeviceStatus(devices) = read(std::process::id(), "net/dev")?;
    Ok(devices.get("lo").map_or(0, |it| it.recv_bytes) as f64)
}

/// Memory that the system can still allocate; `None` if the system does not report it.
pub(crate) fn available_bytes() -> Option<u64> {
    Meminfo::from_file("/proc/meminfo").ok()?.mem_available
}

fn read<T: FromRead>(process: u32, file: &str) -> Result<T, Failure> {
    outlive_procfs::read(process, file)
        .map_err(|error| Failure::from_error(&error).of(&format!("/proc/{process}/{file}")))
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
