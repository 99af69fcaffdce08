//! The content of the files, and the check of their paths.

use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

use super::*;
use crate::{
    document::Document,
    report::{Event, Report},
    sweep::{Axis, Point, Sweep},
};

const HOSTILE: &str = "=1+1;@x \"<script>\u{1b}[2J\u{202e}";

/// Returns a run with this text in its label and in each place that a store or a user fills.
fn labelled(text: &str, seconds: &[(u32, u64)]) -> Labelled {
    let mut report = Report::of_seconds(seconds);
    (report.meta.argv, report.meta.store_builds, report.verdict.notes) =
        (vec![text.to_owned(); 2], vec![text.to_owned()], vec![text.to_owned()]);
    report.events.push(Event { at_seconds: 1.0, text: text.to_owned() });
    Labelled { label: text.to_owned(), document: Document::Run(Box::new(report)) }
}

#[test]
fn text_stays_text_in_every_file() {
    let documents = [labelled(HOSTILE, &[(100, 2), (0, 0), (300, 9)])];
    let page = String::from_utf8(page::page(&documents).unwrap()).unwrap();
    assert!(
        page.contains("&quot;&lt;script&gt;\\x1b[2J")
            && !page.contains("<script")
            && !page.contains('\u{202e}')
    );
    for content in [csv::seconds, csv::runs] {
        let bytes = content(&documents).unwrap();
        let row = ::csv::Reader::from_reader(&bytes[..]).into_records().next().unwrap().unwrap();
        assert_eq!(&row[0], r#"'=1+1;'@x "<script>\x1b[2J\xe2\x80\xae"#);
    }
}

#[test]
fn a_second_without_a_success_has_no_latency_in_csv() {
    let text = String::from_utf8(csv::seconds(&[labelled("a", &[(100, 2), (0, 0)])]).unwrap()).unwrap();
    let rows: Vec<_> = text.lines().skip(1).collect();
    assert_eq!(
        rows,
        ["a,1,1,false,100,0,0,1000,0.002,0.002,0.002,0.002,0.002,0,0,", "a,2,1,false,0,0,0,0,,,,,,0,0,"]
    );
}

#[test]
fn the_log_has_the_histogram_of_each_second_under_the_tag_of_its_run() {
    let bytes = histogram_log(&[labelled("a\nb", &[(100, 2), (300, 1)]), labelled("c", &[(7, 1)])]).unwrap();
    let intervals = IntervalLogIterator::new(&bytes).map(|entry| {
        let LogEntry::Interval(interval) = entry.unwrap() else { panic!("another entry") };
        let count = decode_histogram(interval.encoded_histogram()).unwrap().len();
        (interval.tag().unwrap().as_str(), interval.start_timestamp().as_secs(), count, interval.max())
    });
    assert_eq!(
        intervals.collect::<Vec<_>>(),
        [("run1", 0, 100, 2.0), ("run1", 1, 300, 1.0), ("run2", 0, 7, 1.0)]
    );
}

#[test]
fn the_page_of_a_long_run_stays_small_and_keeps_its_outage() {
    let mut seconds = vec![(3, 2); 6_000];
    seconds[4_321] = (0, 0);
    let page = String::from_utf8(page::page(&[labelled("a", &seconds)]).unwrap()).unwrap();
    assert!(page.len() < 200_000 && page.contains("a, successes: 0 at 4339.5"), "{}", page.len());
}

#[test]
fn a_run_without_a_success_or_a_second_has_a_page() {
    for seconds in [&[][..], &[(0, 0)], &[(1, 1)]] {
        assert!(
            String::from_utf8(page::page(&[labelled("a", seconds)]).unwrap()).unwrap().contains("Settings")
        );
    }
}

#[test]
fn paths_are_checked_and_left_as_they_are() {
    let dir = tempfile::tempdir().unwrap();
    let [kept, new, same, lost] = ["kept", "new", "./new", "no/such"].map(|name| dir.path().join(name));
    fs::write(&kept, "earlier").unwrap();
    let checked = |paths: &[&Path], inputs: &[PathBuf]| {
        let files: Vec<Export<'_>> = paths.iter().map(|path| (*path, csv::runs as _)).collect();
        check(&files, inputs).map_err(|failure| failure.to_string())
    };
    checked(&[&kept, &new, Path::new("/dev/null")], &[]).unwrap();
    assert!(checked(&[&lost], &[]).unwrap_err().contains("No such file or directory"));
    assert!(checked(&[dir.path()], &[]).unwrap_err().contains("Is a directory"));
    assert!(checked(&[&new, &same], &[]).unwrap_err().contains("named twice"));
    assert!(checked(&[&kept], std::slice::from_ref(&kept)).unwrap_err().contains("named twice"));
    assert!(fs::read_to_string(&kept).unwrap() == "earlier" && !new.exists());
}

#[test]
fn the_picture_of_a_sweep_shows_the_costs_of_a_request() {
    let point = |(regions, messages)| {
        let mut report = Report::of_seconds(&[(100, 2)]);
        (report.costs.cpu_micros_per_op, report.costs.messages_per_op) = (Some(40.0), Some(messages));
        Point::new(Some(regions), vec![report], None)
    };
    let points = [(1, 0.5), (1_000, 6.0)].map(point).into();
    let sweep = Sweep {
        schema: String::new(),
        over: Some(Axis::Regions),
        p99_max_seconds: None,
        best_value: None,
        next_limit: None,
        stopped: None,
        points,
    };
    let documents = [Labelled { label: HOSTILE.to_owned(), document: Document::Sweep(sweep) }];
    let picture = String::from_utf8(super::picture(&documents).unwrap()).unwrap();
    assert!(picture.contains("messages: 6 at 1,000") && picture.contains("CPU per request"), "{picture}");
    assert!(!picture.contains("<script") && !picture.contains('\u{1b}'));
    assert!(super::picture(&[labelled("a", &[(100, 2)])]).is_err());
}
