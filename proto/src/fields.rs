//! The fields of an encoded message, read without decoding their values.

/// The value of a field on the wire.
pub(crate) enum Value<'a> {
    Varint(u64),
    Other,
    Bytes(&'a [u8]),
}

/// Takes the next field from a message. Returns `None` at the end, or if the message is malformed.
#[inline]
pub(crate) fn next_field<'a>(message: &mut &'a [u8]) -> Option<(u32, Value<'a>)> {
    let key = take_number(message)?;
    let number = u32::try_from(key >> 3).ok()?;
    let value = match key & 7 {
        0 => Value::Varint(take_number(message)?),
        1 => take(message, 8).map(|_| Value::Other)?,
        2 => {
            let len = usize::try_from(take_number(message)?).ok()?;
            Value::Bytes(take(message, len)?)
        }
        // A group begins or ends. Groups are obsolete, and decoding skips the fields in them.
        3 | 4 => Value::Other,
        5 => take(message, 4).map(|_| Value::Other)?,
        _ => return None,
    };
    Some((number, value))
}

fn take<'a>(message: &mut &'a [u8], len: usize) -> Option<&'a [u8]> {
    let (taken, rest) = message.split_at_checked(len)?;
    *message = rest;
    Some(taken)
}

#[inline]
pub(crate) fn take_number(message: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for at in 0..10 {
        let (byte, rest) = message.split_first()?;
        *message = rest;
        number |= u64::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}
