//! The least that a persistent commit takes: one raw TCP exchange, `pwrite` and `fdatasync`.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// Size of a store's file, which is written in a circle.
const FILE_BYTES: u64 = 8 << 20;
/// How long a thread polls before it sleeps, because waking it takes longer than an exchange.
const SPIN: Duration = Duration::from_micros(100);

/// Starts a store whose file is in `folder`. It ends with the returned connection.
pub(crate) fn start(folder: &Path) -> io::Result<TcpStream> {
    let mut file = tempfile::tempfile_in(folder)?;
    // A flush then has no blocks to allocate.
    (0..FILE_BYTES / 4096).try_for_each(|_| file.write_all(&[0; 4096]))?;
    file.sync_all()?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let link = without_delay(listener.accept()?.0)?;
    thread::spawn(move || store(&link, &file));
    without_delay(client)
}

/// Sends `writes` to all stores, and waits for the answer of each.
pub(crate) fn exchange(stores: &[TcpStream], writes: &[u8]) -> io::Result<()> {
    let message = [&writes.len().to_le_bytes(), writes].concat();
    stores
        .iter()
        .try_for_each(|mut store| store.write_all(&message))?;
    stores.iter().try_for_each(|mut store| {
        await_readable(&[store])?;
        store.read_exact(&mut [0])
    })
}

/// Answers exchanges until the connection ends.
fn store(mut link: &TcpStream, file: &File) -> io::Result<()> {
    let (mut input, mut writes, mut offset) = (BufReader::new(link), Vec::new(), 0);
    loop {
        await_readable(&[link])?;
        let mut length = [0; size_of::<usize>()];
        input.read_exact(&mut length)?;
        writes.resize(usize::from_le_bytes(length), 0);
        input.read_exact(&mut writes)?;
        if !writes.is_empty() {
            file.write_all_at(&writes, offset)?;
            file.sync_data()?;
            offset = (offset + writes.len() as u64) % FILE_BYTES;
        }
        link.write_all(&[0])?;
    }
}

/// Waits until a socket can be read, and returns for each whether it can.
pub(crate) fn await_readable(sockets: &[impl AsFd]) -> io::Result<Vec<bool>> {
    let mut polled: Vec<_> = sockets.iter().map(|it| PollFd::new(it, PollFlags::IN)).collect();
    let began = Instant::now();
    loop {
        let timeout = (began.elapsed() < SPIN).then(Timespec::default);
        if rustix::io::retry_on_intr(|| poll(&mut polled, timeout.as_ref()))? > 0 {
            return Ok(polled.iter().map(|it| !it.revents().is_empty()).collect());
        }
        thread::yield_now();
    }
}

pub(crate) fn without_delay(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true)?;
    Ok(stream)
}
