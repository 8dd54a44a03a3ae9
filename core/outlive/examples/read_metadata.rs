//! Prints a region's metadata. It is read straight from the unit's memory, and the region's primary
//! does not notice.
//!
//! Run the example `save_and_resume`, and then
//! `cargo run -p outlive --example read_metadata -- total`.

use std::error::Error;

use outlive::{Context, Session};

fn main() -> Result<(), Box<dyn Error>> {
    let name = std::env::args().nth(1).ok_or("usage: read_metadata REGION")?;
    let session = Session::connect(&Context::discover(None)?)?;
    let metadata = session.backup(&name)?.metadata()?;

    println!("name: {}", metadata.name);
    println!("size: {} bytes", metadata.size);
    println!("generation: {}", metadata.generation);
    match metadata.owner.as_str() {
        "" => println!("closed"),
        owner => println!("owner: {owner}"),
    }
    for (offset, length) in &metadata.mappings {
        println!("mapped: {length} bytes at {offset}");
    }
    for (identity, may_write) in &metadata.access {
        println!("{identity} may {}", if *may_write { "write" } else { "read" });
    }
    Ok(())
}
