//! The functions of the library `string` whose originals can run for any length of time.
//! `sandbox.lua` builds `gmatch`, and `gsub` with a function or table, on `find`.

use mlua::{IntoLuaMulti, Lua, MultiValue, Result, Table, Value};

use super::native::{Native, define, fail};
use super::pattern::{Capture, Matcher};

pub(super) fn replace_in(lua: &Lua, string: &Table) -> Result<()> {
    define(lua, string, "find", find)?;
    define(lua, string, "match", first_match)?;
    define(lua, string, "gsub", substitute)?;
    define(lua, string, "rep", |call| {
        let (text, times) = (call.bytes(1)?, usize::try_from(call.integer(2)?).unwrap_or(0));
        call.budget.reserve(call.lua, text.len().saturating_mul(times))?;
        call.string(&text.repeat(times))
    })
}

fn find(call: &Native<'_>) -> Result<MultiValue> {
    let (text, pattern) = (call.bytes(1)?, call.bytes(2)?);
    let (from, mut matcher) = (start(call, text.len())?, Matcher::new(call, &text));
    call.spend(pattern.len())?;
    let is_pattern = matches!(call.arg(4), Value::Nil | Value::Boolean(false))
        && pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte));
    let found = if is_pattern {
        matcher.find(&pattern, from)?
    } else {
        call.spend(text.len() - from)?;
        memchr::memmem::find(&text[from..], &pattern).map(|at| from + at..from + at + pattern.len())
    };
    match found {
        Some(found) => {
            (found.start + 1, found.end, values(call, &matcher.captures)?).into_lua_multi(call.lua)
        }
        None => Value::Nil.into_lua_multi(call.lua),
    }
}

fn first_match(call: &Native<'_>) -> Result<MultiValue> {
    let text = call.bytes(1)?;
    let mut matcher = Matcher::new(call, &text);
    match matcher.find(&call.bytes(2)?, start(call, text.len())?)? {
        Some(found) if matcher.captures.is_empty() => values(call, &[Capture::Text(&text[found])]),
        Some(_) => values(call, &matcher.captures),
        None => Value::Nil.into_lua_multi(call.lua),
    }
}

fn substitute(call: &Native<'_>) -> Result<(Value, i64)> {
    let (text, pattern, template) = (call.bytes(1)?, call.bytes(2)?, call.bytes(3)?);
    let most = if pattern.starts_with(b"^") { 1 } else { i64::MAX };
    let most = call.integer_or(4, most)?.min(most);
    let (mut matcher, mut out) = (Matcher::new(call, &text), Vec::new());
    let (mut copied, mut from, mut count) = (0, 0, 0);
    while count < most
        && let Some(found) = matcher.find(&pattern, from)?
    {
        call.append(&mut out, &text[copied..found.start])?;
        (copied, from, count) = (found.end, found.end.max(found.start + 1), count + 1);
        expand(call, &mut out, &template, &text[found], &matcher.captures)?;
    }
    call.append(&mut out, &text[copied..])?;
    Ok((call.string(&out)?, count))
}

/// Appends the replacement for one match.
fn expand(
    call: &Native<'_>,
    out: &mut Vec<u8>,
    mut template: &[u8],
    whole: &[u8],
    captures: &[Capture<'_>],
) -> Result<()> {
    while let Some(at) = memchr::memchr(b'%', template) {
        call.append(out, &template[..at])?;
        match template.get(at + 1).copied().unwrap_or(0) {
            b'0' => call.append(out, whole),
            b'1' if captures.is_empty() => call.append(out, whole),
            digit @ b'1'..=b'9' => match captures.get(usize::from(digit - b'1')) {
                Some(Capture::Text(text)) => call.append(out, text),
                Some(Capture::Position(at)) => call.append(out, (at + 1).to_string().as_bytes()),
                Some(Capture::Open(_)) => fail("unfinished capture"),
                None => fail("invalid capture index"),
            },
            other => call.append(out, &[other]),
        }?;
        template = template.get(at + 2..).unwrap_or_default();
    }
    call.append(out, template)
}

/// The offset at which a search begins. A negative argument counts from the end.
fn start(call: &Native<'_>, len: usize) -> Result<usize> {
    let offset = match call.integer_or(3, 1)? {
        back @ ..0 => back + len as i64,
        position => position - 1,
    };
    Ok(usize::try_from(offset).unwrap_or(0).min(len))
}

fn values(call: &Native<'_>, captures: &[Capture<'_>]) -> Result<MultiValue> {
    let value = |capture: &Capture<'_>| match capture {
        Capture::Text(text) => call.string(text),
        Capture::Position(at) => call.lua.pack(at + 1),
        Capture::Open(_) => fail("unfinished capture"),
    };
    captures.iter().map(value).collect()
}
