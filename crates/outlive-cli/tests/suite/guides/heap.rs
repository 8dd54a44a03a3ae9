//! The Rust code of `docs/guides/heap.md`.

use outlive_heap::{Error, Heap, Options};
use outlive_testing::Server;

#[test]
fn each_owner_continues_from_the_last_commit() -> Result<(), Error> {
    let server = Server::in_memory("64MiB");
    let session = server.session();
    for expected in [1.0, 2.0] {
        let mut heap = Heap::open(&session, "samples", &Options::new(1 << 20))?.own()?;
        heap.slice::<f64>("values", 1000)?[17] += 1.0;
        heap.commit()?.wait()?;
        assert_eq!(heap.slice::<f64>("values", 1000)?.get(17), Some(&expected));
    }
    Ok(())
}
