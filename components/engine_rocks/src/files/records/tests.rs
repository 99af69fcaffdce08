use super::*;

/// A file in RocksDB's format, and the offset after each write.
struct Written {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

fn write(payloads: &[Vec<u8>]) -> Written {
    let mut written = Written { bytes: Vec::new(), ends: Vec::new() };
    for payload in payloads {
        let mut rest = &payload[..];
        let mut is_first = true;
        loop {
            let mut room = BLOCK_LEN - written.bytes.len() % BLOCK_LEN;
            if room < HEAD_LEN {
                written.bytes.extend(vec![0; room]);
                room = BLOCK_LEN;
            }
            let (part, behind) = rest.split_at(rest.len().min(room - HEAD_LEN));
            let kind = match (is_first, behind.is_empty()) {
                (true, true) => WHOLE,
                (true, false) => FIRST,
                (false, false) => MIDDLE,
                (false, true) => LAST,
            };
            let record = Record { checksum: 0, kind, payload: part };
            written.bytes.extend(mask(record.content_checksum()).to_le_bytes());
            written.bytes.extend(u16::try_from(part.len()).unwrap().to_le_bytes());
            written.bytes.push(kind);
            written.bytes.extend(part);
            (rest, is_first) = (behind, false);
            if rest.is_empty() {
                break;
            }
        }
        written.ends.push(written.bytes.len());
    }
    written
}

/// Returns a function that draws numbers below a bound, always the same ones for a seed.
fn draws(mut state: u64) -> impl FnMut(usize) -> usize {
    move |bound| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        usize::try_from(state >> 33).unwrap() % bound
    }
}

/// Returns a payload whose end, or all but a few bytes of it, are zeros. This is the worst case for a search for
/// missing blocks.
fn payload(len: usize, zeros: usize, draw: &mut impl FnMut(usize) -> usize) -> Vec<u8> {
    let mut payload: Vec<u8> = (0..len).map(|_| u8::try_from(draw(256)).unwrap()).collect();
    payload[len - zeros.min(len - 14)..].fill(0);
    payload
}

#[test]
fn a_write_that_a_loss_of_power_left_unfinished_ends_the_file() {
    let mut draw = draws(7);
    for _ in 0..300 {
        let payloads: Vec<_> = (0..4)
            .map(|_| {
                let len_max = [100, 5_000, 90_000][draw(3)];
                let len = 14 + draw(len_max);
                let zeros = draw(2) * draw(len);
                payload(len, zeros, &mut draw)
            })
            .collect();
        let written = write(&payloads);
        // The length that was synced before, the new length, and the first sector that is missing on the disk.
        let synced = if draw(4) == 0 { 0 } else { written.ends[draw(3)] };
        let len = synced + 1 + draw(written.bytes.len() - synced);
        let lost_from =
            (synced / SECTOR_LEN + draw(len.div_ceil(SECTOR_LEN) - synced / SECTOR_LEN + 1)) * SECTOR_LEN;
        let lost_from = lost_from.clamp(synced, len);
        let mut bytes = written.bytes[..len].to_vec();
        bytes[lost_from..].fill(0);
        let ends = find_ends(&bytes[..], |_| {})
            .unwrap_or_else(|flaw| panic!("{synced}, {lost_from} of {len}: {flaw:?}"));
        // Zeros that were written cannot be told from missing blocks, and need not be.
        let is_whole = |end: &&usize| **end <= len && bytes[..**end] == written.bytes[..**end];
        let whole_len = written.ends.iter().rfind(is_whole).map_or(0, |end| *end as u64);
        assert_eq!(ends.file_len, len as u64);
        let padding = BLOCK_LEN as u64 - whole_len % BLOCK_LEN as u64;
        assert!(
            ends.whole_len == whole_len || padding < HEAD_LEN as u64 && ends.whole_len == whole_len + padding,
            "{synced}, {lost_from} of {len}: {ends:?}, {:?}",
            written.ends
        );
    }
}

#[test]
fn a_flipped_bit_is_corruption_also_where_the_write_ends_in_zeros() {
    let mut draw = draws(11);
    for zeros in [0, 1, 700, 2_000, 2_900] {
        let payloads =
            [payload(100, 0, &mut draw), payload(33_000, 9_000, &mut draw), payload(3_000, zeros, &mut draw)];
        let written = write(&payloads);
        let (start, end) = (written.ends[1] * 8, written.ends[2] * 8);
        let some = (0..200).map(|_| draw(start)).collect::<Vec<_>>();
        let head_end = start + HEAD_LEN * 8;
        for bit in
            some.into_iter().chain(start..head_end).chain((head_end..end).step_by(37)).chain(end - 8..end)
        {
            let mut bytes = written.bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let result = find_ends(&bytes[..], |_| {});
            assert!(matches!(result, Err(Flaw::Corrupt(..))), "{zeros} zeros, bit {bit}: {result:?}");
        }
    }
}

#[test]
fn more_corruption_is_found_where_the_write_ends_in_another_byte() {
    let mut draw = draws(13);
    let mut last = payload(9_000, 8_500, &mut draw);
    last.push(u8::MAX);
    let written = write(&[payload(100, 0, &mut draw), last]);
    for _ in 0..500 {
        let mut bytes = written.bytes.clone();
        let (start, len) = (written.ends[0] + draw(8_000), 2 + draw(500));
        bytes[start..start + len].iter_mut().for_each(|byte| *byte = !*byte);
        assert!(
            matches!(find_ends(&bytes[..], |_| {}), Err(Flaw::Corrupt(..))),
            "{len} bytes from {start} on"
        );
    }
}

#[test]
fn missing_blocks_are_corruption_where_more_follows() {
    let mut draw = draws(17);
    let written =
        write(&[payload(100, 0, &mut draw), payload(200_000, 0, &mut draw), payload(300, 0, &mut draw)]);
    for _ in 0..200 {
        let mut bytes = written.bytes.clone();
        let start = draw(written.ends[1] / SECTOR_LEN) * SECTOR_LEN;
        let end = (start + (1 + draw(100)) * SECTOR_LEN).min(written.ends[1] - 1);
        bytes[start..end].fill(0);
        assert!(matches!(find_ends(&bytes[..], |_| {}), Err(Flaw::Corrupt(..))), "{start}..{end}");
    }
}
