//! Adds up the numbers on standard input. Kill it and start it again: it goes on from its total.
//!
//! Start `outlive serve`, and then `cargo run -p outlive --example save_and_resume`.

use std::error::Error;
use std::io::stdin;

use outlive::{Context, OpenOptions, RegionSpec, Session};

fn main() -> Result<(), Box<dyn Error>> {
    let session = Session::connect(&Context::discover(None)?)?;
    match session.create("total", &RegionSpec::checkpoint(1 << 20)) {
        Ok(_) | Err(outlive::Error::RegionExists { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    // This fails while another primary is alive.
    let primary = session.primary("total", &OpenOptions::default())?;

    let mut total = match primary.read_all()?.snapshot {
        Some(snapshot) => i64::from_le_bytes(snapshot.bytes.as_slice().try_into()?),
        None => 0,
    };
    println!("starting at {total}");

    for line in stdin().lines() {
        let number = line?.trim().parse()?;
        total = total.checked_add(number).ok_or("the total is too large")?;
        // The snapshot replaces the previous one. It survives this process once `wait` returns.
        primary.save(total.to_le_bytes().to_vec())?.wait()?;
        println!("saved {total}");
    }
    Ok(primary.close()?)
}
