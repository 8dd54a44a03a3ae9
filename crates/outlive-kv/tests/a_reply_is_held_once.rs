//! A long reply takes its own size in memory, on its whole way from the store to the socket.

use std::fs;
use std::io::{Read, Write, copy, sink};
use std::net::TcpStream;

use outlive::RegionSpec;
use outlive_kv::request::encode;
use outlive_kv::{KvOptions, Server};
use outlive_pair::PairConfig;

const VALUE_BYTES: usize = 512 << 10;
const REPEATS: usize = 128;

fn peak_resident_bytes() -> usize {
    let status = fs::read_to_string("/proc/self/status").expect("Linux has it");
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    kib.expect("a peak").trim().parse::<usize>().expect("a number") << 10
}

#[test]
fn in_both_protocols_and_among_other_reads() {
    let (site, runtime) = (
        outlive_testing::Server::in_memory("64MiB"),
        tokio::runtime::Runtime::new().unwrap(),
    );
    let pair = PairConfig::new("orders", "", Some(RegionSpec::checkpoint(32 << 20)));
    let options = KvOptions::new("127.0.0.1:0".parse().unwrap(), pair);
    let server = runtime.block_on(Server::start(site.session(), options)).unwrap();
    runtime.block_on(server.member().settled());
    let run = |commands: &[u8]| {
        let mut socket = TcpStream::connect(server.address()).unwrap();
        socket.write_all(&[commands, b"QUIT\r\n"].concat()).unwrap();
        copy(&mut Read::by_ref(&mut socket), &mut sink()).unwrap()
    };
    run(&encode(&["SET", "k", &"x".repeat(VALUE_BYTES)]));
    let read = encode(&[&["MGET"][..], &["k"; REPEATS]].concat());
    for before in [&b""[..], b"HELLO 3\r\n", b"*2\r\n$6\r\nSTRLEN\r\n$1\r\nk\r\n"] {
        // This resets the peak.
        fs::write("/proc/self/clear_refs", "5").unwrap();
        let idle_bytes = peak_resident_bytes();
        assert!(run(&[before, &read].concat()) > (REPEATS * VALUE_BYTES) as u64);
        let held_bytes = peak_resident_bytes().saturating_sub(idle_bytes);
        assert!(held_bytes < REPEATS * VALUE_BYTES / 4 * 5, "{held_bytes}");
    }
}
