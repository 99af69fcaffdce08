use super::*;

fn read(file: &[u8]) -> Result<Vec<Row>, Flaw> {
    let mut reader = RowReader::new(file, None)?;
    std::iter::from_fn(|| reader.read().transpose()).collect()
}

fn export(format: Format, pairs: &[StoredPair]) -> Vec<u8> {
    let mut file = Vec::new();
    let mut writer = RowWriter::new(format, &mut file);
    pairs.chunks(3).try_for_each(|page| writer.write(page)).expect("memory takes it");
    file
}

/// Returns pairs with all texts of up to three awkward pieces.
fn awkward_pairs() -> Vec<StoredPair> {
    let pieces: [&[u8]; 17] = [
        b"",
        b"a",
        b" ",
        b"=",
        b"-",
        b"+",
        b"@",
        b";",
        b",",
        b"\"",
        b"\\x41",
        b"\r",
        b"\n",
        b"\t",
        b"\xff",
        "＝".as_bytes(),
        "\u{202e}".as_bytes(),
    ];
    let texts = (0..pieces.len().pow(3)).map(|at| [1, 17, 289].map(|step| pieces[at / step % 17]).concat());
    let pair = |(at, text): (u64, Vec<u8>)| {
        let expires = at.is_multiple_of(3).then_some(WallTime(1_900_000_000_000 + at));
        let key = if text.is_empty() || at.is_multiple_of(2) { b"k".to_vec() } else { text.clone() };
        StoredPair { key: key.into(), value: text.into(), expires }
    };
    (0..).zip(texts).map(pair).collect()
}

#[test]
fn an_export_is_read_back_the_same_and_has_no_control_character() {
    for format in [Format::Jsonl, Format::Csv] {
        let file = export(format, &awkward_pairs());
        let text = str::from_utf8(&file).expect("it is text");
        assert_eq!(input::escaped_lines(text), text);
        let pairs: Vec<_> = read(&file).expect("it is sound").into_iter().map(|row| row.pair).collect();
        assert_eq!(pairs, awkward_pairs(), "{format:?}");
    }
}

#[test]
fn no_spreadsheet_finds_a_formula_in_an_export() {
    let file = export(Format::Csv, &awkward_pairs());
    for delimiter in *b",;\t" {
        let mut reader =
            ::csv::ReaderBuilder::new().delimiter(delimiter).flexible(true).from_reader(&file[..]);
        for row in reader.records().map(|row| row.expect("it is text")) {
            assert!(
                row.iter().all(|cell| !cell.trim_start().starts_with(['=', '+', '-', '@', '＝'])),
                "{row:?}"
            );
        }
    }
}

#[test]
fn files_as_people_save_them_have_the_same_rows() {
    let row = |key: &'static str, value: &'static str, ttl_seconds| Row {
        pair: StoredPair { key: key.into(), value: value.into(), expires: None },
        ttl_seconds,
    };
    for file in [
        "key,value,ttl\na,\"x, \"\"y\"\"\",90\ngrün,C:\\new,\n",
        "\u{feff}key,value,ttl\r\na,\"x, \"\"y\"\"\",90\r\ngrün,C:\\new",
        "key,value,ttl\ra,\"x, \"\"y\"\"\",90\rgrün,C:\\new,\r",
        "sep=;\n\n;;;\nTTL;Value;KEY;\n1.5min;\"x, \"\"y\"\"\";a;\n\n;;;\n  \n;C:\\new;grün;\n\n",
        "\"Key\"\t\"Value\"\t\"ttl\"\tExpires At\na\tx, \"y\"\t90 s\ngrün\tC:\\new\t0\n",
        "key,value,ttl,encoding\n61,782c20227922,90,HEX\nZ3LDvG4=,QzpcbmV3,,base64\n",
        "\u{feff}\n{\"Value\": \"x, \\\"y\\\"\", \"key\": \"a\", \"ttl\": 90}\r\n\r\n{\"key\":\"gr\\u00fcn\",\"value\":\"C:\\\\new\",\"ttl\":null}",
    ] {
        let rows = read(file.as_bytes()).unwrap_or_else(|flaw| panic!("{file:?}: {flaw:?}"));
        assert_eq!(rows, [row("a", "x, \"y\"", 90), row("grün", "C:\\new", 0)], "{file:?}");
    }
}

#[test]
fn a_flaw_is_named_with_its_line() {
    let long_key = format!("key,value\n{},v\n", "k".repeat(KEY_BYTES_MAX + 1));
    let endless = format!("key,value\na,\"{}", format!("{}\n", "x".repeat(1 << 20)).repeat(41));
    let cases: [(&[u8], u64, &str); 21] = [
        (b"\xff\xfek\0", 1, "UTF-16"),
        (b"My keys\nkey,value\n", 1, "no header"),
        (b"\r\n\r\nkey,value,tll\r\n", 3, "\"tll\" is none of"),
        (b"key,value,Key\n", 1, "key twice"),
        (b"key,value\r\n\r\na,\"1\r\n2\"\r\nb,1,5\r\n", 5, "cell 3 has no name"),
        (b"key,value\na\n", 2, "there is no value"),
        (b"key,value\n,v\n", 2, "the key has 0 bytes"),
        (long_key.as_bytes(), 2, "the key has 8193 bytes"),
        (b"key,value\na,\"v\nb,w\n", 2, "none closes it"),
        (endless.as_bytes(), 2, "none closes it"),
        (b"key,value\na,\"v\" w\n", 2, "out of place"),
        (b"key,value\na,v\rb,w\n", 2, "out of place"),
        (b"key, value\na, v\n", 2, "padding"),
        (b"key,value\na,gr\xfcn\n", 2, "not in UTF-8"),
        (b"key,value,expires_at\na,v,01/02/2030\n", 2, "with its zone"),
        (b"key,value,expires_at,ttl\na,v,2030-01-02T00:00:00Z,5\n", 2, "keep one"),
        (b"key,value,ttl\na,v,-5\n", 2, "ttl is \"-5\""),
        (b"[{\"key\":\"a\",\"value\":\"v\"}]", 1, "one object on each line"),
        (b"{\"key\":\"a\",\"value\":\"v\"}\n\n{\"key\":\"a\",", 3, "no whole JSON object"),
        (b"{\"key\":\"a\",\"value\":1.0}", 1, "value is no string"),
        (b"{\"key\":\"a\",\"value\":\"!\",\"encoding\":\"base64\"}", 1, "is no Base64"),
    ];
    for (file, line, cause) in cases {
        let flaw = read(file).expect_err(cause);
        assert!(flaw.line == line && flaw.cause.contains(cause), "{cause}: {flaw:?}");
    }
}
