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
    // In other files these are refused.
    let doubtful = [
        "#a",
        "// a",
        "NULL",
        "\\N",
        "#N/A",
        "1E+11",
        "'a'",
        "“a”",
        "\u{feff}a",
        "\u{200b}",
        "\u{fffd}",
        "(2 rows)",
        "b'a'",
        ":::",
        "───",
    ];
    let doubtful = doubtful.into_iter().map(|text| (text, text)).chain([
        ("key", "value"),
        ("value", "key"),
        ("\u{feff}", ""),
    ]);
    let doubtful =
        doubtful.rev().map(|(key, value)| StoredPair { key: key.into(), value: value.into(), expires: None });
    let pair = |(at, text): (u64, Vec<u8>)| {
        let expires = at.is_multiple_of(3).then_some(WallTime(1_900_000_000_000 + at));
        let key = if text.is_empty() || at.is_multiple_of(2) { b"k".to_vec() } else { text.clone() };
        StoredPair { key: key.into(), value: text.into(), expires }
    };
    doubtful.chain((0..).zip(texts).map(pair)).collect()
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
fn the_empty_key_of_an_export_is_read_back() {
    let pairs: Vec<_> =
        awkward_pairs().into_iter().map(|pair| StoredPair { key: "".into(), ..pair }).collect();
    for format in [Format::Jsonl, Format::Csv] {
        let rows = read(&export(format, &pairs)).expect("it is an export");
        assert!(rows.iter().map(|row| &row.pair).eq(&pairs), "{format:?}");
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
        "\u{feff}key,value,ttl\r\na,\"x, \"\"y\"\"\",90\r\ngrün,C:\\new,",
        "key,value,ttl\ra,\"x, \"\"y\"\"\",90\rgrün,C:\\new,\r",
        "sep=;\n\n;;;\nTTL;Value;KEY;\n1.5min;\"x, \"\"y\"\"\";a;\n\n;;;\n  \n;C:\\new;grün;\n\n",
        "\"Key\"\t\"Value\"\t\"ttl\"\tExpires At\na\tx, \"y\"\t90 s\ngrün\t\"C:\\new\"\t0\n",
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
        (b"\xff\xfek\0e", 1, "its encoding"),
        (b"My keys\na,b\n", 1, "no header"),
        (b"\r\n\r\nkey,value,tll\r\n", 3, "\"tll\" is not one of"),
        (b"key,value,Key\n", 1, "key twice"),
        (b"key,value\r\n\r\na,\"1\r\n2\"\r\nb,1,5\r\n", 5, "cell 3 has no name"),
        (b"key,value\na\n", 2, "there is no value"),
        (b"key,value\n,v\n", 2, "the key has 0 bytes"),
        (long_key.as_bytes(), 2, "the key has 8193 bytes"),
        (b"key,value\na,\"v\nb,w\n", 2, "none closes it"),
        (endless.as_bytes(), 2, "none closes it"),
        (b"key,value\na,\"v\" w\n", 2, "out of place"),
        (b"key, value\na, v\n", 2, "padding"),
        (b"key,value\na,gr\xfcn\n", 2, "its encoding"),
        (b"key,value\r\xfc,v\r", 2, "its encoding"),
        (b"k\0e\0y\0,\0", 1, "its encoding"),
        (b"key,value,expires_at\na,v,01/02/2030\n", 2, "with its zone"),
        (b"key,value,expires_at,ttl\na,v,2030-01-02T00:00:00Z,5\n", 2, "keep one"),
        (b"key,value,ttl\na,v,-5\n", 2, "ttl is \"-5\""),
        (b"{\"key\":\"a\",\"value\":\"v\"}\n\n{\"key\":\"a\",", 3, "not a complete JSON object"),
        (b"{\"key\":\"a\",\"value\":1.0}", 1, "value is not a string"),
        (b"{\"key\":\"a\",\"value\":\"!\",\"encoding\":\"base64\"}", 1, "is not valid Base64"),
    ];
    for (file, line, cause) in cases {
        let flaw = read(file).expect_err(cause);
        assert!(flaw.line == line && flaw.cause.contains(cause), "{cause}: {flaw:?}");
    }
}

#[test]
fn no_cut_export_gives_a_row_that_it_did_not_have() {
    let pairs: Vec<_> = awkward_pairs().into_iter().step_by(97).collect();
    for file in [Format::Jsonl, Format::Csv].map(|format| export(format, &pairs)) {
        for (len, rows) in (0..file.len()).filter_map(|len| Some((len, read(&file[..len]).ok()?))) {
            assert!(rows.iter().map(|row| &row.pair).eq(&pairs[..rows.len()]), "{len} bytes");
        }
    }
}

#[test]
fn a_file_with_one_meaning_is_read_in_utf8_and_utf16_and_with_any_line_ends() {
    let clean = read("key,value\na,1\nb,😀\n".as_bytes()).expect("it is clean");
    for file in [
        "Our keys, as of today\nSource:,staging\nkey,value\na,1\nb,😀",
        "Report of 2030,\n,\nKeys,Values,\na,1,\nb,😀,\n\x1a",
        "#TYPE System.Management.Automation.PSCustomObject\n\"Key\",\"Value\"\n\"a\",\"1\"\n\"b\",\"😀\"\n",
        "key|value|TTL (seconds)|expiresAt\n# a remark\na|1|NULL|\\N\nb|😀||never\n(2 rows)\n",
        "# key,value\n---------\na,1,\nb,😀,\n",
        "key,value,expires_at,encoding\na,1,,\n\u{feff}key,value,expires_at,encoding\nb,😀,,UTF-8\n",
        "key,value,encoding\n0x61,\\x31,Hexadecimal\nYg==,\"8J+Y\ngA==\",Base-64\n",
        "[\n  {\n    \"key\": \"a\",\n    \"value\": \"1\"\n  },\n  {\"key\": \"b\", \"value\": \"😀\"}\n]\n",
        "Our keys\n{\"key\":\"a\",\"value\":\"1\"}\u{feff}{\"key\":\"b\",\"value\":\"😀\"}\n// the end\n",
    ] {
        for text in ["\n", "\r\n", "\r", "\r\r\n"].map(|end| format!("\u{feff}{}", file.replace('\n', end))) {
            let forms: [Vec<u8>; 3] = [
                text.clone().into(),
                text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            ];
            for form in forms {
                assert_eq!(
                    read(&form).unwrap_or_else(|flaw| panic!("{text:?}: {flaw:?}")),
                    clean,
                    "{text:?}"
                );
            }
        }
    }
}

#[test]
fn a_time_is_read_as_programs_write_it() {
    for text in [
        "2030-01-31t12:00:00z",
        "2030-01-31 12:00:00+00",
        "2030-01-31 12:00 UTC",
        "2030-01-31 13:00:00 +0100 CET",
        "2030-01-31 07:00:00.0000000 -05:00",
        "2030/01/31 13:00:00 GMT+01:00",
        "2030-01-31T13:00+01:00[Europe/Paris]",
        "20300131T120000Z",
        "2030/1/31 3:0:0 -09:00",
        "2030-01-31T12:00:00 UTC",
        "Thu, 31 Jan 2030 12:00:00 GMT",
        "Thu, 31 Jan 2030 13:00:00 +0100 (CET)",
        "/Date(1896091200000)/",
    ] {
        assert_eq!(fields::parse_expiry(text), Ok(WallTime(1_896_091_200_000)), "{text}");
    }
    for text in [Moment(EXPIRY_MAX).rfc3339(), "9999-12-31 23:59:59.999 UTC".to_owned()] {
        assert_eq!(fields::parse_expiry(&text), Ok(WallTime(EXPIRY_MAX)), "{text}");
    }
    for text in [
        "2030-01-31",
        "2030-01-31 12:00",
        "2030-01-31 12:00 CST",
        "2030-01-31 12.30 UTC",
        "2030-01-31 01:00 PM Z",
        "2030-01-31 12:00 UTC +01:00",
        "Thu, 31 Jan 2030 12:00:00 CET",
        "01/02/2030 12:00Z",
        "01/02/03 12:00Z",
        "0001-01-01T00:00:00Z",
    ] {
        assert!(fields::parse_expiry(text).is_err(), "{text}");
    }
}

#[test]
fn a_cell_in_doubt_is_refused_unless_it_has_quotes() {
    for text in [
        " a",
        "a\u{a0}",
        "\u{feff}a",
        "a\u{200b}",
        "a\0",
        "\u{fffd}",
        "NULL",
        "\\N",
        "#N/A",
        "1.2E+11",
        "'a'",
        "“a”",
        r"\x6170",
        r"\x",
        r"a\xFF",
        r"a\000",
        "b'a'",
        "X'61'",
    ] {
        assert_eq!(read(format!("key,value\nk,{text}\n").as_bytes()).expect_err(text).line, 2);
        assert_eq!(read(format!("key,value\nk,\"{text}\"\n").as_bytes()).expect(text)[0].pair.value, text);
    }
    for text in [
        "86.400",
        "1.000 s",
        "8.64E+04",
        "1896091200",
        "1896091200000",
        "20300131",
        "20300131120000",
        "000",
        "0.041666667",
        "1,5",
        "01:00",
        "01:60:00",
        "-1 days +23:00:00",
        "1 mon 01:00:00",
    ] {
        assert!(fields::parse_ttl(text).is_err(), "{text}");
    }
    assert_eq!(
        ["60.0", "1896091200s", "3153600000"].map(fields::parse_ttl),
        [60, 1_896_091_200, 3_153_600_000].map(Ok)
    );
}

#[test]
fn a_line_in_doubt_is_refused() {
    for (file, line, cause) in [
        ("key,value\na,1\nKEY,VALUE\n", 3, "second header"),
        ("\"key\",\"value\"\n\u{feff}\"key\",\"value\"\n", 2, "second header"),
        ("key,value,ttl\nvalue,key,ttl\n", 2, "second header"),
        ("a,1\nb,2\nkey,value\nz,3\n", 1, "looks like data"),
        ("key,value\n---,-----\n", 2, "rule"),
        (" key | value\n-----+------\n a   | 1\n", 3, "padding"),
        ("key,value\n#a,1\n", 2, "comment"),
        ("key,value,ttl\na,1,5\nb,12", 3, "may be truncated"),
        ("key,value,ttl\nprice,1,50,\n", 2, "4 cells"),
        ("key,value\na,1\nb,2,\n", 3, "3 cells"),
        ("ue\":\"1\"}\n{\"key\":\"b\",\"value\":\"2\"}\n", 1, "looks like data"),
        ("{\"key\":\"a\",\"value\":\"1\",\"key\":\"b\"}", 1, "key appears twice"),
        ("[\n{\"key\":\"a\",\"value\":\"1\"},\n", 2, "is truncated"),
        ("key,value\na,1\nb\0,\x002\0\n", 3, "control character"),
        ("a;1\n\nkey,value\nz,3\n", 1, "looks like data"),
        ("key|value\nfile|a=1\n# its second line\n", 3, "comment"),
        ("key,value\na,v\rb,w\n", 2, "carriage return"),
        ("key,value,ttl\na,x\nprice,1,50\n", 3, "unlike the rows above"),
        ("key,value\na,1\nTotal,1\n", 3, "sum"),
        ("key,value,expires_at,encoding\r\na,#WERT!,,\r\n", 2, "spreadsheet"),
        ("key,value,expires_at,encoding\na,NULL,NULL,NULL\n", 2, "missing"),
        ("\"key\",\"value\"\n\"a\",\"\\x6170\"\n", 2, "as a database prints"),
        ("key\tvalue\na\t0x6170\n", 2, "as a database prints"),
        ("PK\x03\x04", 1, ".xlsx"),
    ] {
        let flaw = read(file.as_bytes()).expect_err(file);
        assert!(flaw.line == line && flaw.cause.contains(cause), "{file:?}: {flaw:?}");
    }
}

/// The output of `etcdctl get '' --prefix -w json`, version 3.4. It leaves an empty value out.
const ETCD: &str = r#"{"header":{"cluster_id":14841639068965178418,"member_id":10276657743932975437,"revision":4,"raft_term":2},"kvs":[{"key":"Ymlu","create_revision":4,"mod_revision":4,"version":1,"value":"/woB"},{"key":"ZW1wdHk=","create_revision":3,"mod_revision":3,"version":1},{"key":"ZnJ1aXQ=","create_revision":2,"mod_revision":2,"version":1,"value":"YXBwbGU="}],"count":3}"#;

const CONSUL: &str = r#"[{"key":"bin","flags":0,"value":"/woB"},{"key":"empty","flags":0,"value":""},{"key":"fruit","flags":0,"value":"YXBwbGU="}]"#;

#[test]
fn the_exports_of_etcd_and_consul_are_read() {
    let clean = read(b"key,value,encoding\nbin,\\xff\\x0a\\x01,escaped\nempty,,\nfruit,apple,\n").unwrap();
    let indented = |file: &str| file.replace('{', "{\n\t").replace(',', ",\n\t").replace('}', "\n}");
    let of_gateway = ETCD.replace(":4,", ":\"4\",").replace(":1,", ":\"1\",\"lease\":\"0\",");
    let in_pages = ETCD.replacen("\"},{", "\"}],\"more\":true,\"count\":3}\n{\"header\":{},\"kvs\":[{", 1);
    let of_http = CONSUL.replace("\"key", "\"LockIndex\":0,\"CreateIndex\":7,\"ModifyIndex\":8,\"Key");
    let of_http = of_http.replace("flags", "Flags").replace("value", "Value").replace("\"\"", "null");
    let sorted = ETCD.replace(",\"count\":3", "").replacen('{', "{\"count\":3,", 1);
    for file in [ETCD, &indented(ETCD), &sorted, &of_gateway, &in_pages, CONSUL, &indented(CONSUL), &of_http]
    {
        assert_eq!(read(file.as_bytes()).unwrap_or_else(|flaw| panic!("{file}: {flaw:?}")), clean, "{file}");
    }
    assert_eq!(read(br#"{"header":{"revision":5}}"#).unwrap(), []);
    let with_a_gap = in_pages.replacen("\"count\":3", "\"count\":9", 1);
    assert!(read(with_a_gap.as_bytes()).unwrap_err().cause.contains("does not continue"));
    for file in [ETCD, CONSUL] {
        assert!((1..file.len()).all(|len| read(&file.as_bytes()[..len]).is_err()), "{file}");
    }
}

#[test]
fn json_that_only_resembles_an_export_or_lacks_its_data_is_refused() {
    for file in [
        r#"{"key":"user1234","value":"12345678","flags":0}"#,
        r#"[{"key":"user1234","value":"12345678","create_revision":1,"mod_revision":1}]"#,
        r#"{"header":{"revision":5},"count":3}"#,
        r#"{"key":"a","value":"\\x6170"}"#,
        r#"{"key":"base64:type15:YXA=","value":"a"}"#,
    ] {
        assert!(read(file.as_bytes()).is_err(), "{file}");
    }
    let (pair, mut line) =
        (StoredPair { key: "a".into(), value: r"\x6170".into(), expires: None }, Vec::new());
    jsonl::write(&mut line, &pair).unwrap();
    assert_eq!(RowReader::new(&line[..], None).unwrap().read().unwrap().unwrap().pair, pair);
}

#[test]
fn a_line_of_json_may_be_longer_than_any_row() {
    // One of the two files has its line cut inside a character.
    for indent in ["", " "] {
        let value = "ü".repeat(1 << 20);
        let objects = Vec::from_iter((10..31).map(|at| format!(r#"{{"key":"{at}0","value":"{value}"}}"#)));
        let file = format!("{indent}[{}]\n{{\"key\":1}}", objects.join(","));
        assert!(file.len() > crate::lines::ROW_BYTES_MAX);
        let mut reader = RowReader::new(file.as_bytes(), None).unwrap();
        assert!(objects.iter().all(|_| reader.read().unwrap().unwrap().pair.value == value));
        assert_eq!(reader.read().unwrap_err().line, 2);
    }
}

#[test]
fn the_exports_of_databases_and_data_frames_are_read() {
    let (hour, end) = ("key,value,ttl\na,1,3600\n", "key,value,expires_at\na,1,2030-01-31T12:00:00Z\n");
    for (file, clean) in [
        (",key,value,ttl\n0,a,1,0 days 01:00:00\n", hour),
        ("\"\",\"key\",\"value\",\"ttl\"\n\"1\",\"a\",\"1\",3600\n", hour),
        ("key,value,ttl\na,1,01:00:00\n", hour),
        ("key,value,ttl\na,1,00:59:59.25\n", hour),
        ("key,value,ttl\na,1,\"2 days, 1:00:00\"\n", "key,value,ttl\na,1,49h\n"),
        (r#"{"key":"a","value":"1","expires_at":1896091200000}"#, end),
        (r#"{"key":"a","value":"1","expires_at":1896091200.0}"#, end),
        ("key\tvalue\tencoding\na\t\\x31\tescaped\n", "key,value\na,1\n"),
    ] {
        let rows = read(file.as_bytes()).unwrap_or_else(|flaw| panic!("{file}: {flaw:?}"));
        assert_eq!(rows, read(clean.as_bytes()).unwrap(), "{file}");
    }
}

#[test]
fn an_export_that_may_mean_something_else_is_refused() {
    let keys_only = ETCD.replace(r#","value":"/woB""#, "").replace(r#","value":"YXBwbGU=""#, "");
    for (file, cause) in [
        ("key,value\na,\\x6170\n", "encoding"),
        ("key,value\na,\"\"\nb,\n", "line 3 has no value"),
        ("key,value\nb,\na,\"\"\n", "line 2 has no value"),
        ("\"key\",\"value\"\n\"a\",\n", "missing"),
        ("\"key\",\"value\"\n\"a\",NA\n", "missing"),
        ("key\tvalue\na\tC:\\\\dir\n", "escape"),
        ("key\tvalue\na\tone\\ntwo\n", "escape"),
        ("key|value\na|\"a string of JSON\"\n", "quotes"),
        (",key,value\nfirst,a,1\n", "first column"),
        (r#"{"key":{"0":"a"},"value":{"0":"1"}}"#, "orient"),
        (r#"{"key":"a","value":"1","expires_at":20300131}"#, "with its zone"),
        (&ETCD.replace("\"count\"", "\"more\":true,\"count\""), "--limit"),
        (&ETCD.replace(":1,", ":1,\"lease\":7587900056644824585,"), "has a lease"),
        (&keys_only, "--keys-only"),
        (&CONSUL.replace(":0,", ":42,"), "has flags"),
        (&CONSUL.replace(":0,", ":0,\"Session\":\"adf4238a\","), "has a session"),
        ("1 key\n\nKEY                        VALUE\n{\"key\":\"a\",\"value\":\"1\"}\n", "key export"),
    ] {
        let flaw = read(file.as_bytes()).expect_err(file);
        assert!(flaw.cause.contains(cause), "{file}: {flaw:?}");
    }
}
