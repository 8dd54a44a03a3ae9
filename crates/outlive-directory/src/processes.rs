//! What `/proc` tells about the host's processes, as far as this one may inspect them.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

pub use outlive_procfs::processes as all;
use outlive_procfs::{MMPermissions, MMapPath, MemoryMap, MemoryMaps, Stat, Status, read};
use rustix::fs::{AtFlags, CWD, FileType, Mode, StatxFlags, makedev, statx};
use rustix::time::{ClockId, clock_gettime};

/// Longest line of parents that is followed.
const GENERATIONS: usize = 256;
/// Least pause between two searches through the processes.
const REST: Duration = Duration::from_secs(1);
/// On a host with many processes, the pause is so many times as long as the search.
const REST_FACTOR: u32 = 30;
/// While searches find nothing, the pause grows to so many times their length, within this time.
const CALM_REST: (u32, Duration) = (4000, Duration::from_secs(15));

/// A regular file that a process has open for writing.
pub struct WrittenFile {
    /// Its number in the process.
    pub descriptor: u32,
    /// Its absolute path.
    pub path: PathBuf,
    /// The device of its file system.
    pub device: u64,
    /// Its number there.
    pub inode: u64,
    /// It has no name any more.
    pub is_deleted: bool,
}

/// This process and its descendants.
pub fn family(ancestor: u32) -> Vec<u32> {
    let mut children = HashMap::<_, Vec<_>>::new();
    all().for_each(|id| children.entry(parent(id)).or_default().push(id));
    let (mut family, mut next) = (Vec::new(), vec![ancestor]);
    while let Some(id) = next.pop() {
        family.push(id);
        next.extend(children.remove(&Some(id)).unwrap_or_default());
    }
    family
}

/// Whether `/proc` has the process ids of this namespace, and not those of another one.
pub fn shows_own_numbers() -> bool {
    fs::read_link("/proc/self").is_ok_and(|it| it.as_os_str() == &*std::process::id().to_string())
}

/// Whether a thread belongs neither to this process nor to one that it has started. `None` if
/// `/proc` does not tell.
pub fn is_foreign(mut thread: u32) -> Option<bool> {
    let own = std::process::id();
    if !shows_own_numbers() {
        return None;
    }
    for _ in 0..GENERATIONS {
        // The parent of the first process, or a process that this namespace does not see.
        if thread == 0 {
            return Some(true);
        }
        if process_of(thread)? == own {
            return Some(false);
        }
        thread = parent(thread)?;
    }
    None
}

/// The process of a thread in words, with its id and name. `None` if the thread has ended.
pub fn describe(thread: u32) -> Option<String> {
    let id = process_of(thread)?;
    Some(format!("process {id} ({})", read::<Stat>(id, "stat").ok()?.comm))
}

fn process_of(thread: u32) -> Option<u32> {
    Some(read::<Status>(thread, "status").ok()?.tgid.cast_unsigned())
}

/// For how long process 1 has run. Nobody has worked on this host for longer.
pub(crate) fn age_of_first() -> Option<Duration> {
    let ticks = read::<Stat>(1, "stat").ok()?.starttime;
    let started = Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second());
    crate::clock::now().checked_sub(started)
}

/// The process that has started this one, or has inherited it.
pub fn parent(id: u32) -> Option<u32> {
    Some(read::<Stat>(id, "stat").ok()?.ppid.cast_unsigned())
}

/// The files that this process has open for writing.
pub fn written_files(id: u32) -> impl Iterator<Item = WrittenFile> {
    descriptors(id).filter_map(|link| {
        let path = fs::read_link(link.path())
            .ok()
            .filter(|path| path.is_absolute())?;
        // The link's own mode says how the file was opened.
        if link.metadata().ok()?.mode() & Mode::WUSR.as_raw_mode() == 0 {
            return None;
        }
        // Asks no server, since the file may be in a file system that hangs.
        let wanted = StatxFlags::TYPE | StatxFlags::INO | StatxFlags::NLINK;
        let file = statx(CWD, link.path(), AtFlags::STATX_DONT_SYNC, wanted).ok()?;
        let is_regular = FileType::from_raw_mode(file.stx_mode.into()) == FileType::RegularFile;
        is_regular.then_some(WrittenFile {
            descriptor: link.file_name().to_str()?.parse().ok()?,
            path,
            device: makedev(file.stx_dev_major, file.stx_dev_minor),
            inode: file.stx_ino,
            is_deleted: file.stx_nlink == 0,
        })
    })
}

fn descriptors(id: u32) -> impl Iterator<Item = fs::DirEntry> {
    let links = fs::read_dir(format!("/proc/{id}/fd"));
    links.into_iter().flatten().flatten()
}

/// The inodes of the sockets that these processes have open.
fn sockets(ids: &[u32]) -> HashSet<u32> {
    let inode = |link: fs::DirEntry| {
        let target = fs::read_link(link.path()).ok()?;
        target
            .to_str()?
            .strip_prefix("socket:[")?
            .strip_suffix(']')?
            .parse()
            .ok()
    };
    ids.iter()
        .copied()
        .flat_map(descriptors)
        .filter_map(inode)
        .collect()
}

/// The TCP ports at which these processes listen.
pub fn listening_ports(ids: &[u32]) -> Vec<u16> {
    listening_addresses(ids).iter().map(SocketAddr::port).collect()
}

/// The same with their addresses.
pub fn listening_addresses(ids: &[u32]) -> Vec<SocketAddr> {
    // The kernel lists the listeners first, and a busy host has very many other sockets.
    let listeners = tcp_sockets(ids, |socket| socket.is_listening);
    listeners.iter().map(|socket| socket.local).collect()
}

/// The TCP connections of these processes, each as its local address and its peer's. An IPv4
/// address is never given in the form of IPv6.
pub fn connections(ids: &[u32]) -> Vec<(SocketAddr, SocketAddr)> {
    let sockets = tcp_sockets(ids, |_| true).into_iter();
    let connected = sockets.filter(|socket| !socket.is_listening);
    connected.map(|socket| (socket.local, socket.peer)).collect()
}

/// A line of the kernel's table of TCP sockets. `procfs-core` can only parse the whole table.
struct TcpSocket {
    inode: u32,
    local: SocketAddr,
    peer: SocketAddr,
    is_listening: bool,
}

/// The sockets of these processes. Each table is read only while `reads_on` holds for its lines.
fn tcp_sockets(ids: &[u32], reads_on: fn(&TcpSocket) -> bool) -> Vec<TcpSocket> {
    let open = sockets(ids);
    // Reading a table takes the kernel milliseconds, however few sockets it has.
    if open.is_empty() {
        return Vec::new();
    }
    let tables = ["/proc/self/net/tcp", "/proc/self/net/tcp6"].map(fs::File::open);
    let sockets = |table| {
        let lines = BufReader::new(table).lines().skip(1);
        lines.map_while(move |line| tcp_socket(&line.ok()?).filter(reads_on))
    };
    let all = tables.into_iter().flatten().flat_map(sockets);
    all.filter(|socket| open.contains(&socket.inode)).collect()
}

fn tcp_socket(line: &str) -> Option<TcpSocket> {
    const LISTEN: &str = "0A";
    let mut fields = line.split_whitespace();
    Some(TcpSocket {
        local: socket_address(fields.nth(1)?)?,
        peer: socket_address(fields.next()?)?,
        is_listening: fields.next()? == LISTEN,
        inode: fields.nth(5)?.parse().ok()?,
    })
}

/// The kernel prints an address as words of 32 bits, in the host's byte order.
#[allow(clippy::host_endian_bytes, reason = "the kernel chooses the order")]
fn socket_address(field: &str) -> Option<SocketAddr> {
    let (words, port) = field.split_once(':')?;
    let word = |at: usize| {
        Some(
            u32::from_str_radix(words.get(at..at + 8)?, 16)
                .ok()?
                .to_ne_bytes(),
        )
    };
    let words: Option<Vec<_>> = (0..words.len()).step_by(8).map(word).collect();
    let bytes = words?.concat();
    let v4 = <[u8; 4]>::try_from(&*bytes).map(IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(&*bytes).map(IpAddr::from));
    Some((ip.ok()?.to_canonical(), u16::from_str_radix(port, 16).ok()?).into())
}

/// The inodes and paths on `device` that a process has mapped so that it can change them.
pub fn mapped_files(id: u32, device: u64) -> Vec<(u64, PathBuf)> {
    let maps = read::<MemoryMaps>(id, "maps").into_iter().flatten();
    maps.filter_map(|map| mapping(id, map, device)).collect()
}

fn mapping(id: u32, map: MemoryMap, device: u64) -> Option<(u64, PathBuf)> {
    let (MMapPath::Path(path), (major, minor), (start, end)) = (map.pathname, map.dev, map.address) else {
        return None;
    };
    let changes = map.perms.contains(MMPermissions::WRITE | MMPermissions::SHARED);
    // The link has the exact name, even one that is not UTF-8.
    let exact = || fs::read_link(format!("/proc/{id}/map_files/{start:x}-{end:x}")).unwrap_or(path);
    (changes && makedev(major.cast_unsigned(), minor.cast_unsigned()) == device).then(|| (map.inode, exact()))
}

/// Returns what a search finds, and the processor time that it took.
pub fn timed<T>(search: impl FnOnce() -> T) -> (T, Duration) {
    let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let before = used();
    let found = search();
    (found, used().saturating_sub(before))
}

/// How long to rest after a search that `took` so long. `calm` is the rest before it, if it has
/// found nothing.
pub fn rest_after(took: Duration, calm: Option<Duration>) -> Duration {
    let calm = calm.unwrap_or_default();
    let grown = (calm + calm / 4).min(took * CALM_REST.0).min(CALM_REST.1);
    grown.max(took * REST_FACTOR).max(REST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn searches_that_find_nothing_become_rare() {
        for (took_ms, first_s, last_s) in [(0, 1, 1), (1, 1, 4), (100, 3, 15), (1000, 30, 30)] {
            let next = |calm, _| rest_after(Duration::from_millis(took_ms), Some(calm));
            let rests = [1, 20].map(|searches| (0..searches).fold(Duration::ZERO, next).as_secs());
            assert_eq!(rests, [first_s, last_s]);
        }
    }

    #[test]
    fn only_a_shared_and_writable_mapping_changes_its_file() {
        let line = |rights| format!("7f00-7f10 {rights} 00000000 fe:1a 42    /srv/my db");
        let map = |line: &str| {
            <MemoryMaps as outlive_procfs::FromRead>::from_read(line.as_bytes())
                .unwrap()
                .0
                .remove(0)
        };
        let mapping = |line: &str, device| mapping(0, map(line), device);
        let device = makedev(0xfe, 0x1a);
        assert_eq!(mapping(&line("rw-s"), device), Some((42, "/srv/my db".into())));
        assert_eq!(mapping(&line("rw-s"), device + 1), None);
        assert_eq!(mapping(&line("rw-p"), device), None);
        assert_eq!(mapping(&line("r--s"), device), None);
    }
}
