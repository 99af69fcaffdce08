//! Batches that one stage hands to the next.

/// Appends items, without a copy if they are the first.
pub fn append<T>(items: &mut Vec<T>, mut more: Vec<T>) {
    if items.is_empty() {
        *items = more;
    } else {
        items.append(&mut more);
    }
}
