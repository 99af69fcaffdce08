//! Examples and properties of every parser.

use std::time::Duration;

use input::{
    addresses, boolean, count, duration, escaped, escaped_json, escaped_lines, is_control, is_same, size,
};
use proptest::{collection::vec, prelude::*, sample::select};

fn assert_causes<T: std::fmt::Debug>(parse: fn(&str) -> Result<T, String>, cases: &[(&str, &str)]) {
    for (text, cause) in cases {
        let parsed = parse(text);
        assert!(parsed.as_ref().is_err_and(|error| error.contains(cause)), "{text:?}: {parsed:?}");
    }
}

#[test]
fn durations_have_their_meaning() {
    for (texts, micros) in [
        (
            &["1h30m", "90min", "90m", "1.5h", "1 h 30 min", " 1H30m\n", "1 hour 30 minutes"][..],
            5_400_000_000,
        ),
        (&["1.5s", "1500ms", "1\u{a0}s 500\u{a0}ms", "+1.5s", "15e2ms", "1500000us", "1500000µs"], 1_500_000),
        (&[".5s", "500.ms"], 500_000),
        (&["0.001h"], 3_600_000),
        (&["1y", "365d", "52w1d"], 365 * 86_400_000_000),
        (&["0", "0s"], 0),
    ] {
        for text in texts {
            assert_eq!(duration(text), Ok(Duration::from_micros(micros)), "{text:?}");
        }
    }
}

#[test]
fn a_wrong_duration_names_its_fault() {
    let cases = [
        ("", "empty"),
        ("600", "no unit"),
        ("1h30", "no unit"),
        ("1 5s", "no unit"),
        ("ms", "begin with a number"),
        ("inf", "begin with a number"),
        ("-5s", "negative"),
        ("1,5s", "comma"),
        ("6M", "minutes or months"),
        ("3 parsecs", "unit such as"),
        ("3parsecs", "unit such as"),
        ("99999999999999999999s", "too long"),
        ("18446744073709551615h", "too long"),
        ("1h-5m", ""),
        ("1.5.5s", ""),
        ("1:30", ""),
    ];
    assert_causes(duration, &cases);
}

#[test]
fn sizes_and_counts_have_their_meaning() {
    for (texts, bytes) in [
        (
            &["1GiB", "1 GiB", "1Gi", "1gib", "1024MiB", " 1\u{202f}GiB\n", "1073741824", "1073741824B"][..],
            1 << 30,
        ),
        (&["1GB", "1G", "1000 mb", "1e9", "1_000_000kB", "+1GB"], 1_000_000_000),
        (&["0.5KiB", ".5KiB", "512.B"], 512),
        (&["1TiB"], 1 << 40),
    ] {
        for text in texts {
            assert_eq!(size(text), Ok(bytes), "{text:?}");
        }
    }
    assert_eq!(
        ["20k", "20K", "1.5M", "1G", "1e3"].map(count),
        [20_000, 20_000, 1_500_000, 1_000_000_000, 1_000].map(Ok)
    );
}

#[test]
fn a_wrong_size_or_count_names_its_fault() {
    let cases = [
        (" ", "empty"),
        ("GiB", "begin with a number"),
        ("-1GiB", "negative"),
        ("1,5GiB", "comma"),
        ("1 5GiB", "space within"),
        ("1 gallon", "unit such as"),
        ("16EiB", "too large"),
        ("184467440737095516159", "too many digits"),
    ];
    assert_causes(size, &cases);
    assert_causes(count, &[("20kB", "20k"), ("NaN", "number"), ("1e99", "too large")]);
}

#[test]
fn booleans_have_several_words() {
    assert_eq!(["true", "ON", " yes ", "1"].map(boolean), [true; 4].map(Ok));
    assert_eq!(["False", "off", "no\n", "0"].map(boolean), [false; 4].map(Ok));
    assert_causes(boolean, &[("", "neither"), ("maybe", "neither"), ("2", "neither")]);
}

#[test]
fn a_wrong_address_names_its_fault() {
    let cases = [
        ("a", "no port"),
        ("a:1, http://b", "\"http://b\" is not host:port: it has no port"),
        ("[::1]", "no port"),
        (":1", "no host"),
        ("a:", "its port"),
        ("a:99999", "its port"),
        ("a:1;b:2", "commas or spaces"),
        ("a:1b:2", "its host"),
        ("\"a:1", "its host"),
        ("a\x1b:1", "its host"),
        ("grpc://a:1", "scheme"),
        ("http://a:1/pd", "path"),
        ("me@a:1", "user"),
    ];
    assert_causes(addresses, &cases);
    assert_eq!(addresses(":::1"), addresses("[::]:1"));
}

#[test]
fn spellings_of_one_value_are_the_same() {
    for (one, other) in [("90s", "1.5min"), ("1GiB", "1024 mib"), ("on", "true"), ("JSON", "json")] {
        assert!(is_same(one, other), "{one}");
    }
    for (one, other) in [("90s", "1min"), ("1GiB", "1GB"), ("on", "false"), ("text", "json"), ("2", "3")] {
        assert!(!is_same(one, other), "{one}");
    }
}

#[test]
fn control_characters_become_escapes() {
    assert_eq!(escaped("a\x1b[31m\n\u{9b}\u{202e}ü👩‍💻"), r"a\x1b[31m\x0a\xc2\x9b\xe2\x80\xaeü👩‍💻");
    assert_eq!(escaped_lines("a\r\nb"), "a\\x0d\nb");
    assert_eq!(escaped_json("{\n\t\"a\": \"\x7f\u{202e}\"}"), "{\n\t\"a\": \"\\u007f\\u202e\"}");
}

/// Texts that get far into the parsers, and any others.
fn any_text() -> impl Strategy<Value = String> {
    prop_oneof![
        r"([-+]?[0-9]{0,22}[.,]?[0-9]{0,22}(e-?[0-9]{1,6})? ?(ms|s|M|h|y|µs|KiB|EB|ü)? ?){1,3}",
        r"((https?://)?[\[\]a-c1:.%@/]{0,9}:?[0-9]{0,6}[, ]?){1,3}",
        r"[\x00-\xff\u{2020}-\u{2070}]{0,30}",
        any::<String>(),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn a_duration_is_the_sum_of_its_parts(
        parts in vec(
            (0..5_000_u64, 0..1_000_u64, " ?", select(&[
                ("ms", 1), ("s", 1_000), ("SEC", 1_000), ("m", 60_000), ("min", 60_000), ("h", 3_600_000),
                ("d", 86_400_000), ("weeks", 604_800_000),
            ][..])),
            1..4,
        ),
        gap in " {0,2}",
    ) {
        let (mut text, mut micros) = (gap.clone(), 0_u64);
        for (whole, thousandths, space, (unit, millis)) in parts {
            let fraction = if thousandths % 2 == 0 { String::new() } else { format!(".{thousandths:03}") };
            text += &format!("{whole}{fraction}{space}{unit}{gap}");
            micros += (whole * 1_000 + thousandths * (thousandths % 2)) * millis;
        }
        prop_assert_eq!(duration(&text), Ok(Duration::from_micros(micros)), "{}", text);
    }

    #[test]
    fn a_size_is_its_number_times_its_unit(
        (whole, hundredths) in (0..1_000_000_u64, 0..100_u64),
        (prefix, power) in select(&[("k", 1), ("K", 1), ("M", 2), ("m", 2), ("G", 3), ("T", 4)][..]),
        (space, binary, suffix) in (" {0,2}", "[iI]?", "[bB]?"),
    ) {
        let unit = if binary.is_empty() { 1_000_u128 } else { 1_024 }.pow(power);
        let text = format!("{whole}.{hundredths:02}{space}{prefix}{binary}{suffix}");
        let nearest = (u128::from(whole * 100 + hundredths) * unit + 50) / 100;
        prop_assert_eq!(size(&text).map(u128::from), Ok(nearest), "{}", text);
    }

    #[test]
    fn a_boolean_has_any_case(yes in " *(?i-u:true|on|yes) *", no in " *(?i-u:false|off|no) *") {
        prop_assert_eq!((boolean(&yes), boolean(&no)), (Ok(true), Ok(false)));
    }

    #[test]
    fn a_list_has_its_addresses_in_order(
        list in vec(
            (
                "(|http://|HTTP://|https://)",
                r"[a-zA-Z][a-z0-9_.-]{0,20}|10\.0\.0\.[0-9]|\[(fe80)?::[0-9a-f]{1,4}\]",
                any::<u16>(),
                "/?[, \t\n]{1,3}",
            ),
            0..5,
        ),
    ) {
        let text: String = list.iter().map(|(scheme, host, port, end)| format!("{scheme}{host}:{port}{end}")).collect();
        let wanted = list.iter().map(|(scheme, host, port, _)| input::Address {
            host_port: format!("{host}:{port}"),
            needs_tls: scheme == "https://",
        });
        prop_assert_eq!(addresses(&text), Ok(wanted.collect()));
    }

    #[test]
    fn any_text_is_refused_or_has_a_value_that_can_be_typed_again(text in any_text()) {
        if let Ok(value) = duration(&text) {
            prop_assert_eq!(duration(&format!("{}s{}ns", value.as_secs(), value.subsec_nanos())), Ok(value));
        }
        for parse in [size, count] {
            if let Ok(value) = parse(&text) {
                prop_assert_eq!(parse(&value.to_string()), Ok(value));
            }
        }
        if let Ok(value) = boolean(&text) {
            prop_assert_eq!(boolean(&value.to_string()), Ok(value));
        }
        for address in addresses(&text).unwrap_or_default() {
            prop_assert!(!address.host_port.contains(is_control));
            prop_assert_eq!(addresses(&address.to_string()), Ok(vec![address]));
        }
    }

    #[test]
    fn an_escaped_text_has_no_control_character_and_stays_as_it_is(text in any_text()) {
        let shown = escaped(&text);
        prop_assert!(!shown.contains(is_control));
        prop_assert_eq!(shown == text, !text.contains(is_control));
        prop_assert_eq!(&escaped(&escaped_lines(&text)), &shown);
        prop_assert_eq!(escaped_lines(&text).split('\n').count(), text.split('\n').count());
    }
}
