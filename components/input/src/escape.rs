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
    let (mut result, mut copied_len) = (String::with_capacity(text.len()), 0);
    for (at, character) in unusual_characters(text).filter(|(_, character)| is_replaced(*character)) {
        result += &text[copied_len..at];
        result += &escape(character);
        copied_len = at + character.len_utf8();
    }
    result + &text[copied_len..]
}

/// Returns the characters that are not printable ASCII, with their places. It passes over the others many bytes at a time.
pub fn unusual_characters(text: &str) -> impl Iterator<Item = (usize, char)> {
    const BLOCK_BYTES: usize = 64;
    let is_unusual = |byte: &u8| !matches!(byte, b' '..=b'~');
    // A fold has no branch, so the compiler tests a whole block at once.
    let has_one = move |block: &[u8]| block.iter().fold(false, |has_one, byte| has_one | is_unusual(byte));
    let blocks = (0..).step_by(BLOCK_BYTES).zip(text.as_bytes().chunks(BLOCK_BYTES));
    let bytes = blocks.filter(move |(_, block)| has_one(block)).flat_map(|(at, block)| (at..).zip(block));
    bytes
        .filter(move |(_, byte)| is_unusual(byte))
        .filter_map(|(at, _)| Some((at, text.get(at..)?.chars().next()?)))
}

fn byte_escapes(character: char) -> String {
    character.encode_utf8(&mut [0; 4]).bytes().map(|byte| format!(r"\x{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_control_character_is_found_at_every_place_of_a_long_text() {
        for len in 0..200 {
            let plain = "x".repeat(len);
            let (text, expected) = ("\u{202e}é\x7f", r"\xe2\x80\xaeé\x7f");
            assert_eq!(escaped(&format!("{plain}{text}{plain}")), format!("{plain}{expected}{plain}"));
        }
    }
}
