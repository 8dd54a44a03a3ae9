//! The characters that a manager refuses in text which other clients see.

/// Whether this is a control character, or changes how the surrounding text is displayed.
#[must_use]
pub fn is_hidden(character: char) -> bool {
    let reorders =
        matches!(character, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    character.is_control() || reorders || character == '\u{feff}'
}
