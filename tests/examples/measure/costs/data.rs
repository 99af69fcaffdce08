//! Keys and values unlike those of the load generator: keys share long prefixes, and values are text of varying length.

use types::Random;

const WORDS: [&str; 8] = ["customer", "shipped", "total", "EUR", "warehouse", "null", "quantity", "note"];

/// The values that a set of pairs repeats. They are too far apart for a block's compression to notice.
const VALUE_COUNT: usize = 251;

/// The Go program spells keys alike.
pub(super) fn key(prefix: &str, at: usize) -> String {
    format!("{prefix}/{at:09}/items")
}

/// Returns values with about this mean size.
pub(super) fn values(bytes: usize) -> Vec<String> {
    let mut random = Random::new(bytes as u64);
    let value = |_| {
        let (mut text, len) = (String::new(), bytes / 2 + random.place(bytes));
        while text.len() < len {
            text += &format!("{}={:x};", WORDS[random.place(WORDS.len())], random.draw() >> 8);
        }
        text.truncate(len);
        text
    };
    (0..VALUE_COUNT).map(value).collect()
}
