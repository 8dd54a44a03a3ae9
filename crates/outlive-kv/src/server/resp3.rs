//! Converts replies to RESP3, for clients that require it with `HELLO 3`.
//!
//! Replies are created, journalled and remembered in RESP2. A RESP3 connection converts each of its
//! replies just before sending. The command determines the RESP3 types. Those that a script has
//! returned already pass unchanged.

use std::io::Write;

pub(super) use crate::reply::Shape;
use crate::reply::{Head, LONG_BYTES};

impl Shape {
    /// Converts RESP2 replies to RESP3. A few bytes that are no replies are returned unchanged.
    pub(super) fn apply(&self, resp2: Vec<u8>) -> Vec<u8> {
        let mut converter = Converter {
            out: Vec::with_capacity(resp2.len().min(LONG_BYTES) + 16),
            bytes: resp2,
            read: 0,
            written: 0,
        };
        while converter.read < converter.bytes.len() {
            if converter.convert(self).is_none() {
                return converter.bytes;
            }
        }
        converter.finish()
    }
}

/// Converts a long reply in its own memory.
struct Converter {
    bytes: Vec<u8>,
    read: usize,
    /// The result begins with so many of `bytes`, and goes on in `out`.
    written: usize,
    out: Vec<u8>,
}

impl Converter {
    /// Converts the next value.
    fn convert(&mut self, shape: &Shape) -> Option<()> {
        let head = Head::of(&self.bytes[self.read..])?;
        let (text_bytes, values) = head.rest()?;
        match head.sign {
            b'$' | b'*' if head.number? < 0 => self.replace(head.bytes, b"_\r\n"),
            b'$' | b'=' if *shape == Shape::Double => {
                self.replace(head.bytes, b",");
                self.keep(text_bytes)?;
            }
            b'*' => {
                self.read += head.bytes;
                self.convert_items(shape, values)?;
            }
            _ => {
                self.keep(head.bytes.checked_add(text_bytes)?)?;
                (0..values).try_for_each(|_| self.convert(&Shape::Plain))?;
            }
        }
        Some(())
    }

    fn convert_items(&mut self, shape: &Shape, count: usize) -> Option<()> {
        const PAIR: &[u8] = b"*2\r\n";
        let (sign, shown) = match shape {
            Shape::Map(_) => ('%', count / 2),
            Shape::PairsAsMap => ('%', count),
            Shape::Set => ('~', count),
            Shape::Push => ('>', count),
            Shape::Pairs(_) => ('*', count / 2),
            _ => ('*', count),
        };
        write!(self.out, "{sign}{shown}\r\n").ok()?;
        for at in 0..count {
            match shape {
                Shape::Pairs(_) if at % 2 == 0 => self.replace(0, PAIR),
                Shape::PairsAsMap => {
                    self.read += self.bytes[self.read..].starts_with(PAIR).then_some(PAIR.len())?;
                    self.convert(&Shape::Plain)?;
                }
                _ => {}
            }
            self.convert(shape.item(at, count))?;
        }
        Some(())
    }

    fn replace(&mut self, bytes: usize, by: &[u8]) {
        self.read += bytes;
        self.out.extend_from_slice(by);
    }

    fn keep(&mut self, mut bytes: usize) -> Option<()> {
        while bytes > 0 {
            let piece = self.bytes[self.read..].get(..bytes.min(LONG_BYTES))?;
            self.out.extend_from_slice(piece);
            (self.read, bytes) = (self.read + piece.len(), bytes - piece.len());
            let moved = self.out.len().min(self.read - self.written);
            if moved >= LONG_BYTES {
                self.bytes[self.written..][..moved].copy_from_slice(&self.out[..moved]);
                self.out.drain(..moved);
                self.written += moved;
            }
        }
        Some(())
    }

    fn finish(mut self) -> Vec<u8> {
        if self.written == 0 {
            return self.out;
        }
        self.bytes.truncate(self.written);
        self.bytes.reserve_exact(self.out.len());
        self.bytes.append(&mut self.out);
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reply::Reply;

    fn seen(command: &str, resp2: &'static str) -> String {
        let words: Vec<_> = command.split(' ').map(str::as_bytes).collect();
        let converted = Shape::of(&words).apply(resp2.into());
        String::from_utf8(converted).expect("text").replace("\r\n", " ")
    }

    #[test]
    fn each_command_answers_in_the_types_that_resp3_has_for_it() {
        assert_eq!(seen("GET a", "$-1\r\n"), "_ ");
        assert_eq!(seen("GET a", "$4\r\n\r\n\r\n\r\n"), "$4    ");
        assert_eq!(seen("LPOP a 1", "*-1\r\n"), "_ ");
        assert_eq!(seen("MGET a b", "*2\r\n$1\r\nx\r\n$-1\r\n"), "*2 $1 x _ ");
        assert_eq!(seen("hgetall h", "*2\r\n$1\r\na\r\n$1\r\nb\r\n"), "%1 $1 a $1 b ");
        assert_eq!(
            seen("SENTINEL masters", "*1\r\n*2\r\n$1\r\na\r\n$1\r\nb\r\n"),
            "*1 %1 $1 a $1 b "
        );
        assert_eq!(seen("SMEMBERS s", "*1\r\n$1\r\na\r\n"), "~1 $1 a ");
        assert_eq!(seen("ZSCORE z a", "$3\r\n1.5\r\n"), ",1.5 ");
        assert_eq!(seen("ZADD z INCR 1 a", "$1\r\n1\r\n"), ",1 ");
        assert_eq!(seen("ZADD z 1 a", ":1\r\n"), ":1 ");
        assert_eq!(seen("ZMSCORE z a b", "*2\r\n$1\r\n1\r\n$-1\r\n"), "*2 ,1 _ ");
        let scored = "*4\r\n$1\r\na\r\n$1\r\n1\r\n$1\r\nb\r\n$3\r\ninf\r\n";
        assert_eq!(
            seen("ZRANGE z 0 -1 withscores", scored),
            "*2 *2 $1 a ,1 *2 $1 b ,inf "
        );
        assert_eq!(seen("ZRANGE z 0 -1", "*1\r\n$1\r\na\r\n"), "*1 $1 a ");
        assert_eq!(seen("ZPOPMIN z", "*2\r\n$1\r\na\r\n$1\r\n1\r\n"), "*2 $1 a ,1 ");
        assert_eq!(seen("HGETALL h", "-WRONGTYPE x\r\n"), "-WRONGTYPE x ");
    }

    #[test]
    fn scripts_see_the_same_types_and_can_return_them() {
        let pair = || Reply::bulks(["a", "1"]);
        let named = |item| Reply::Array(vec![Reply::bulk("k"), Reply::Array(vec![item])]);
        for (command, reply, expected) in [
            ("ZMPOP 1 k MIN", named(pair()), "*2 $1 k *1 *2 $1 a ,1 "),
            ("ZUNION 1 k WITHSCORES", pair(), "*1 *2 $1 a ,1 "),
            ("SMEMBERS k", pair(), "~2 $1 a $1 1 "),
            ("XREAD STREAMS a 0", Reply::Array(vec![pair()]), "%1 $1 a $1 1 "),
            (
                "XINFO STREAM k FULL",
                named(named(pair())),
                "%1 $1 k *1 %1 $1 k *1 %1 $1 a $1 1 ",
            ),
        ] {
            let shape = Shape::of(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            let typed = shape.typed(reply.clone());
            let transaction = Shape::Each(vec![Shape::Plain, shape]);
            let both = transaction.apply(Reply::Array(vec![typed, reply]).to_vec());
            assert_eq!(
                String::from_utf8_lossy(&both).replace("\r\n", " "),
                format!("*2 {expected}{expected}")
            );
        }
    }

    #[test]
    fn a_long_reply_is_converted_in_place_whether_it_grows_or_shrinks() {
        let long = "x".repeat(3 * LONG_BYTES);
        for command in ["HRANDFIELD h 9 WITHVALUES", "ZRANGE z 0 -1 WITHSCORES"] {
            let shape = Shape::of(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            let short = (0..200_000).map(|n| n.to_string());
            let reply = Reply::bulks([long.clone(), "1".into()].into_iter().chain(short));
            let converted = shape.apply(reply.to_vec());
            assert!(converted == shape.typed(reply).to_vec(), "{command}");
        }
    }

    #[test]
    fn what_is_no_reply_is_left_as_it_is() {
        for broken in ["", "$5\r\nab", "*2\r\n:1\r\n", "*x\r\n", "$1\r\na\r\nmore\r\n"] {
            assert_eq!(seen("HGETALL h", broken), broken.replace("\r\n", " "));
        }
    }
}
