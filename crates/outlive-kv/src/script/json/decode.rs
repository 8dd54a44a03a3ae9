//! `cjson.decode`.

use mlua::{Result, Value};

use super::{ESCAPED, ESCAPES, OFF, Setting};
use crate::script::budget::{MAX_DEPTH, VALUE_WORK};
use crate::script::native::{Native, fail};

pub(super) fn decode(call: &Native<'_>) -> Result<Value> {
    let text = call.bytes(1)?;
    call.spend(text.len())?;
    if let [0, _, ..] | [_, 0, ..] = *text {
        return fail("JSON parser does not support UTF-16 or UTF-32");
    }
    let mut decoder = Decoder {
        call,
        rest: &text,
        len: text.len(),
        start: 0,
    };
    let first = decoder.token()?;
    let value = decoder.value(first, 0)?;
    match decoder.token()? {
        Token::End => Ok(value),
        other => decoder.expected("the end", &other),
    }
}

enum Token {
    Sign(u8),
    Scalar(Value),
    Invalid(&'static str),
    End,
}

struct Decoder<'a> {
    call: &'a Native<'a>,
    rest: &'a [u8],
    len: usize,
    /// The position of the last token, or of the fault in it, counted from 1.
    start: usize,
}

impl<'a> Decoder<'a> {
    fn value(&mut self, first: Token, depth: usize) -> Result<Value> {
        match first {
            Token::Scalar(value) => Ok(value),
            Token::Sign(b'[' | b'{') if depth >= Setting::DecodeDepth.of(self.call).min(MAX_DEPTH) => {
                let (depth, at) = (depth + 1, self.start);
                fail(format!(
                    "Found too many nested data structures ({depth}) at character {at}"
                ))
            }
            Token::Sign(b'[') => self.table(b']', depth + 1),
            Token::Sign(b'{') => self.table(b'}', depth + 1),
            other => self.expected("value", &other),
        }
    }

    fn table(&mut self, end: u8, depth: usize) -> Result<Value> {
        let table = self.call.lua.create_table()?;
        for index in 1.. {
            let (key, first) = match self.token()? {
                Token::Sign(sign) if sign == end && index == 1 => break,
                first if end == b']' => (Value::Integer(index), first),
                Token::Scalar(key @ Value::String(_)) => match self.token()? {
                    Token::Sign(b':') => (key, self.token()?),
                    other => return self.expected("colon", &other),
                },
                other => return self.expected("object key string", &other),
            };
            table.raw_set(key, self.value(first, depth)?)?;
            match self.token()? {
                Token::Sign(b',') => {}
                Token::Sign(sign) if sign == end => break,
                other if end == b']' => return self.expected("comma or array end", &other),
                other => return self.expected("comma or object end", &other),
            }
        }
        Ok(Value::Table(table))
    }

    fn token(&mut self) -> Result<Token> {
        self.call.spend(VALUE_WORK)?;
        self.take_while(|byte| b" \t\n\r".contains(byte));
        self.start = self.position();
        let word = self.take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte));
        Ok(match word {
            b"true" | b"false" => Token::Scalar(Value::Boolean(word == b"true")),
            b"null" => Token::Scalar(Value::NULL),
            b"" => match self.rest.split_off_first() {
                None | Some(0) => Token::End,
                Some(b'"') => self.string()?,
                Some(sign) => Token::Sign(*sign),
            },
            _ => self.number(word)?,
        })
    }

    fn number(&self, word: &[u8]) -> Result<Token> {
        let digits = word.strip_prefix(b"-").unwrap_or(word);
        let number = match digits {
            [b'1'..=b'9', ..] | [b'0'] | [b'0', b'.' | b'e' | b'E', ..] => {
                String::from_utf8_lossy(word).parse().ok()
            }
            _ if Setting::DecodeInvalid.of(self.call) == OFF || word[0] == b'.' => None,
            // Lua reads what `strtod` does, such as `0x1f` and `nan`.
            _ => self.call.lua.coerce_number(self.call.string(word)?)?,
        };
        Ok(match (number, word[0]) {
            (Some(number), _) => Token::Scalar(Value::Number(number)),
            (None, b'+' | b'-' | b'0'..=b'9') => Token::Invalid("invalid number"),
            (None, _) => Token::Invalid("invalid token"),
        })
    }

    fn string(&mut self) -> Result<Token> {
        let mut text = Vec::new();
        loop {
            text.extend_from_slice(self.take_while(|byte| !matches!(byte, b'"' | b'\\' | 0)));
            let at = self.position();
            let escaped = match self.rest {
                [b'"', rest @ ..] => {
                    self.rest = rest;
                    return self.call.string(&text).map(Token::Scalar);
                }
                [b'\\', b'u', ..] => {
                    let decoded = char::decode_utf16(std::iter::from_fn(|| self.code_unit())).next();
                    decoded
                        .and_then(|decoded| decoded.ok())
                        .ok_or("invalid unicode escape code")
                }
                [b'\\', letter, rest @ ..] => {
                    self.rest = rest;
                    let escape = ESCAPES.iter().position(|known| known == letter);
                    escape.map(|at| ESCAPED[at].into()).ok_or("invalid escape code")
                }
                _ => Err("unexpected end of string"),
            };
            match escaped {
                Ok(escaped) => text.extend_from_slice(escaped.encode_utf8(&mut [0; 4]).as_bytes()),
                Err(why) => {
                    self.start = at;
                    return Ok(Token::Invalid(why));
                }
            }
        }
    }

    fn code_unit(&mut self) -> Option<u16> {
        let mut digits = self.rest.split_off(..6)?.strip_prefix(b"\\u")?.iter();
        let unit = digits.try_fold(0, |unit, digit| {
            Some(unit << 4 | char::from(*digit).to_digit(16)?)
        })?;
        u16::try_from(unit).ok()
    }

    fn take_while(&mut self, wanted: impl Fn(&u8) -> bool) -> &'a [u8] {
        let len = self.rest.iter().take_while(|byte| wanted(byte)).count();
        self.rest.split_off(..len).unwrap_or_default()
    }

    fn position(&self) -> usize {
        self.len - self.rest.len() + 1
    }

    fn expected(&self, wanted: &str, found: &Token) -> Result<Value> {
        let found = match found {
            Token::Sign(b'{') => "T_OBJ_BEGIN",
            Token::Sign(b'}') => "T_OBJ_END",
            Token::Sign(b'[') => "T_ARR_BEGIN",
            Token::Sign(b']') => "T_ARR_END",
            Token::Sign(b':') => "T_COLON",
            Token::Sign(b',') => "T_COMMA",
            Token::Sign(_) => "invalid token",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::Invalid(why) => why,
            Token::End => "T_END",
        };
        let at = self.start;
        fail(format!("Expected {wanted} but found {found} at character {at}"))
    }
}
