//! Decodes context files that editors and shells have saved with a byte-order mark or in UTF-16.

use zeroize::Zeroizing;

const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";
/// A UTF-16 code unit takes at most three bytes in UTF-8.
const UTF8_BYTES_PER_UNIT: usize = 3;

/// Converts the text to UTF-8 without a byte-order mark. `None` if it is UTF-16 that is cut off or
/// contains invalid characters.
pub(super) fn to_utf8(mut bytes: Zeroizing<Vec<u8>>) -> Option<Zeroizing<Vec<u8>>> {
    // JSON begins with an ASCII character, so one of the first two bytes is zero in UTF-16 without
    // a mark.
    let decode: fn([u8; 2]) -> u16 = match *bytes.as_slice() {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        [first, 0, ..] if first != 0 => u16::from_le_bytes,
        [0, second, ..] if second != 0 => u16::from_be_bytes,
        _ => {
            if bytes.starts_with(UTF8_MARK) {
                bytes.drain(..UTF8_MARK.len());
            }
            return Some(bytes);
        }
    };
    let (units, rest) = bytes.as_chunks::<2>();
    if !rest.is_empty() {
        return None;
    }
    // Reserve the whole size up front: a buffer that grows leaves copies of the key in memory.
    let mut text = Zeroizing::new(String::with_capacity(units.len() * UTF8_BYTES_PER_UNIT));
    for character in char::decode_utf16(units.iter().map(|unit| decode(*unit))) {
        text.push(character.ok()?);
    }
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    Some(Zeroizing::new(text.as_bytes().to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "{\"control\": \"ü\u{1f600}:1\"}\r\n";

    fn decoded(bytes: &[u8]) -> Option<String> {
        let text = to_utf8(Zeroizing::new(bytes.to_vec()))?;
        Some(String::from_utf8(text.to_vec()).expect("UTF-8"))
    }

    fn utf16(text: &str, encode: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(encode).collect()
    }

    #[test]
    fn every_unicode_encoding_is_read_with_and_without_a_mark() {
        let marked = format!("\u{feff}{TEXT}");
        for text in [TEXT, &marked] {
            assert_eq!(decoded(text.as_bytes()).as_deref(), Some(TEXT));
            assert_eq!(decoded(&utf16(text, u16::to_le_bytes)).as_deref(), Some(TEXT));
            assert_eq!(decoded(&utf16(text, u16::to_be_bytes)).as_deref(), Some(TEXT));
        }
    }

    #[test]
    fn what_is_no_text_is_no_panic() {
        assert_eq!(decoded(b"").as_deref(), Some(""));
        assert_eq!(decoded(b"{").as_deref(), Some("{"));
        let whole = utf16(TEXT, u16::to_le_bytes);
        assert_eq!(decoded(&whole[..whole.len() - 1]), None);
        assert_eq!(decoded(b"{\0\x00\xd8"), None, "half of a surrogate pair");
        assert_eq!(decoded(&[0; 100]).map(|text| text.len()), Some(100));
    }
}
