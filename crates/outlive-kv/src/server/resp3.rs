//! Converts replies to RESP3, for clients that require it with `HELLO 3`.
//!
//! Replies are created, journalled and remembered in RESP2. A RESP3 connection converts each of its
//! replies just before sending. The command determines the RESP3 types. Those that a script has
//! returned already pass unchanged.

use bytes::BufMut;

pub(super) use crate::reply::Shape;

impl Shape {
    /// Converts RESP2 replies to RESP3. Bytes that are not valid replies are returned unchanged.
    pub(super) fn apply(&self, resp2: Vec<u8>) -> Vec<u8> {
        let mut out = Vec::with_capacity(resp2.len() + 16);
        let mut rest = &resp2[..];
        while !rest.is_empty() {
            match self.convert(rest, &mut out) {
                Some(after) => rest = after,
                None => return resp2,
            }
        }
        out
    }

    /// Converts one value and returns the remaining input.
    fn convert<'a>(&self, input: &'a [u8], out: &mut Vec<u8>) -> Option<&'a [u8]> {
        let end = input.windows(2).position(|pair| pair == b"\r\n")?;
        let (line, rest) = (input.get(1..end)?, &input[end + 2..]);
        let length = || std::str::from_utf8(line).ok()?.parse::<i64>().ok();
        match input.first()? {
            b'$' | b'*' if length()? < 0 => out.put_slice(b"_\r\n"),
            b'$' | b'=' => {
                let length = usize::try_from(length()?).ok()?;
                let text = rest.get(..length)?;
                let rest = rest.get(length + 2..)?;
                if *self == Self::Double {
                    out.put_u8(b',');
                    out.put_slice(text);
                    out.put_slice(b"\r\n");
                } else {
                    out.put_slice(&input[..input.len() - rest.len()]);
                }
                return Some(rest);
            }
            b'*' => return self.convert_items(usize::try_from(length()?).ok()?, rest, out),
            sign @ (b'%' | b'~') => {
                out.put_slice(&input[..end + 2]);
                let count = length()?.checked_mul(if *sign == b'%' { 2 } else { 1 })?;
                return (0..count).try_fold(rest, |rest, _| Self::Plain.convert(rest, out));
            }
            _ => out.put_slice(&input[..end + 2]),
        }
        Some(rest)
    }

    fn convert_items<'a>(&self, count: usize, mut rest: &'a [u8], out: &mut Vec<u8>) -> Option<&'a [u8]> {
        let (sign, shown) = match self {
            Self::Map(_) => ('%', count / 2),
            Self::PairsAsMap => ('%', count),
            Self::Set => ('~', count),
            Self::Push => ('>', count),
            Self::Pairs(_) => ('*', count / 2),
            _ => ('*', count),
        };
        out.put_slice(format!("{sign}{shown}\r\n").as_bytes());
        for at in 0..count {
            match self {
                Self::Pairs(_) if at % 2 == 0 => out.put_slice(b"*2\r\n"),
                Self::PairsAsMap => rest = Self::Plain.convert(rest.strip_prefix(b"*2\r\n")?, out)?,
                _ => {}
            }
            rest = self.item(at, count).convert(rest, out)?;
        }
        Some(rest)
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
    fn what_is_no_reply_is_left_as_it_is() {
        for broken in ["", "$5\r\nab", "*2\r\n:1\r\n", "*x\r\n", "$1\r\na\r\nmore\r\n"] {
            assert_eq!(seen("HGETALL h", broken), broken.replace("\r\n", " "));
        }
    }
}
