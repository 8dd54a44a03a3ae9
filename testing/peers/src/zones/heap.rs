//! A small service on a heap. This program runs it as a child, so it has this program's build.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use std::time::Duration;

use outlive::{Context, Session};
use outlive_heap::{Heap, Options};

use crate::error::Result;
use crate::unit::PAIR;

/// The variable that makes this program a member: its address, and the heap's size and use.
pub(crate) const MEMBER: &str = "OUTLIVE_PEERS_HEAP_MEMBER";
pub(super) const SERVES: &str = "serves the heap";
/// The member serves one client at a time, so it must notice one that has left during a blip.
const CLIENT_SILENCE: Duration = Duration::from_millis(200);
/// Distance between two changed values. It is prime, so nearly each change is in another page.
const STRIDE: usize = 1_000_003;

type Value = [usize; 8];

pub(super) fn command(address: SocketAddr, region_mib: usize, used_mb: usize) -> Result<Command> {
    // A heap's region is 2.5 times as large as the heap.
    let settings = serde_json::json!([address, (region_mib << 20) / 5 * 2, used_mb * 1_000_000]);
    let mut command = Command::new(std::env::current_exe()?);
    command.env(MEMBER, settings.to_string());
    Ok(command)
}

/// Stands by, and as the owner commits one changed value for each `SET`. Ends when it is replaced.
pub(crate) fn serve(settings: &str) -> Result<()> {
    let (address, size, used): (SocketAddr, usize, usize) =
        serde_json::from_str(settings).map_err(std::io::Error::from)?;
    let context = Context::load(std::env::var_os("OUTLIVE_CONTEXT").unwrap_or_default().as_ref())?;
    let mut options = Options::new(size);
    options.owner = address.to_string();
    let mut heap = Heap::open(&Session::connect(&context)?, PAIR, &options)?.own()?;
    let count = (used / size_of::<Value>()).max(1);
    if *heap.value::<usize>("changes")? == 0 {
        heap.slice::<Value>("values", count)?.fill([usize::MAX; 8]);
    }
    change(&mut heap, count)?;
    let listener = TcpListener::bind(address)?;
    println!("{SERVES}");
    loop {
        let client = &listener.accept()?.0;
        client.set_read_timeout(Some(CLIENT_SILENCE))?;
        for _ in BufReader::new(client)
            .lines()
            .map_while(std::io::Result::ok)
            .filter(|line| line == "SET")
        {
            change(&mut heap, count)?;
            // If the client has left, the next read fails too.
            let _ = { client }.write_all(b"+OK\r\n");
        }
    }
}

fn change(heap: &mut Heap, count: usize) -> Result<()> {
    let changes = heap.value::<usize>("changes")?;
    *changes += 1;
    let number = *changes;
    heap.slice::<Value>("values", count)?[number * STRIDE % count].fill(number);
    heap.commit()?.wait()?;
    Ok(())
}
