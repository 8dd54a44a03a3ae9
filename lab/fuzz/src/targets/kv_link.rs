//! What a proxy and a member of a key-value pair say to each other. After any frames that a proxy
//! accepts, it must be able to begin its next link.

use outlive_kv::proxy::decode_link;

use crate::{Seed, Target};

pub(crate) const TARGET: Target = Target {
    name: "kv_link",
    about: "the link between a proxy and a member of the key-value service",
    run: decode_link,
    seeds,
    // A list reserves up to a mebibyte at each level of nesting before its count is proven.
    allowance_bytes: 4 << 20,
};

/// The position at which a client's stream begins.
const ORIGIN: u64 = 1 << 30;

fn frame(position: u64, flags: u8, notes: &[u8], reply: &[u8]) -> Vec<u8> {
    let notes_bytes = u32::try_from(notes.len()).expect("a few").to_le_bytes();
    let numbers = [position, reply.len() as u64].map(u64::to_le_bytes);
    [numbers.as_flattened(), &notes_bytes, &[flags], notes, reply].concat()
}

fn seeds() -> Vec<Seed> {
    let frames = [
        frame(0, 0, b"\x02\x04\x01\x06", b""),
        frame(ORIGIN + 8, 1, b"\x02\x00\x02a\n\x01\x02b\n", b":1\r\n"),
        frame(ORIGIN + 16, 2, b"\x02\x05\x09\x01\x011\x07", b":2\r\n"),
        frame(0, 4, b"", b""),
    ];
    vec![
        ("frames", frames.concat()),
        (
            "attach",
            b"\x04jobs\x0112345678\x01\x01\x05\x06\x07\x08\x00\x01\x01\x00".to_vec(),
        ),
        ("renewal", b"\x01\x00\x03key\x01\x05\x00\x00".to_vec()),
        ("claim", b"3 true jobs".to_vec()),
    ]
}
