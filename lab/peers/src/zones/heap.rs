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
/// The line that adds a megabyte to the heap.
pub(super) const ADD: &str = "ADD";
pub(super) const DONE: &[u8] = b"+OK\r\n";
/// Added megabytes that share an allocation.
const ROOT_MB: usize = 16;
/// The member serves one client at a time, so it must notice one that has left during a blip.
const CLIENT_SILENCE: Duration = Duration::from_millis(200);
/// Distance between two changed values. It is prime, so nearly each change is in another page.
const STRIDE: usize = 1_000_003;

type Value = [usize; 8];
type Megabyte = [u8; 1_000_000];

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
        for line in BufReader::new(client).lines().map_while(std::io::Result::ok) {
            match line.as_str() {
                "SET" => change(&mut heap, count)?,
                ADD => add(&mut heap)?,
                _ => continue,
            }
            // If the client has left, the next read fails too.
            let _ = { client }.write_all(DONE);
        }
    }
}

fn add(heap: &mut Heap) -> Result<()> {
    let added = heap.value::<usize>("added")?;
    let number = std::mem::replace(added, *added + 1);
    let root = heap.slice::<Megabyte>(&format!("added {}", number / ROOT_MB), ROOT_MB)?;
    root[number % ROOT_MB].fill(u8::MAX);
    heap.commit()?.wait()?;
    Ok(())
}

fn change(heap: &mut Heap, count: usize) -> Result<()> {
    let changes = heap.value::<usize>("changes")?;
    *changes += 1;
    let number = *changes;
    heap.slice::<Value>("values", count)?[number * STRIDE % count].fill(number);
    heap.commit()?.wait()?;
    Ok(())
}
