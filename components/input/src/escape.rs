//! Escapes for the characters with which a user's text could steer a terminal, or disguise the text around it.
//!
//! Backslashes stay as they are, so a text may pass through these functions more than once.

/// Returns true for the controls of C0 and C1, the separators of lines, and the controls of bidirectional text.
#[must_use]
pub fn is_control(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{061c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Returns a text on one line, with `\xNN` for each byte of a control character.
#[must_use]
pub fn escaped(text: &str) -> String {
    replaced(text, is_control, byte_escapes)
}

/// Returns a text like [`escaped`], but keeps its line breaks.
#[must_use]
pub fn escaped_lines(text: &str) -> String {
    replaced(text, |character| character != '\n' && is_control(character), byte_escapes)
}

/// Returns JSON of the same value, with `\uNNNN` for the control characters that JSON allows in its strings.
#[must_use]
pub fn escaped_json(json: &str) -> String {
    let escape = |character| format!(r"\u{:04x}", u32::from(character));
    replaced(json, |character| character >= ' ' && is_control(character), escape)
}

fn replaced(text: &str, is_replaced: impl Fn(char) -> bool, escape: impl Fn(char) -> String) -> String {
    let mut result = String::with_capacity(text.len());
    for character in text.chars() {
        if is_replaced(character) {
            result += &escape(character);
        } else {
            result.push(character);
        }
    }
    result
}

fn byte_escapes(character: char) -> String {
    character.encode_utf8(&mut [0; 4]).bytes().map(|byte| format!(r"\x{byte:02x}")).collect()
}
