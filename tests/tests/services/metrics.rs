//! Checks of the page that Prometheus scrapes, by the rules of `promtool check metrics`.

use std::collections::BTreeSet;

use client::KeyMode;
use proto::tikvpb::{self, batch_commands_request::request::Cmd};

use super::{api::single, get, put};

/// A metric with its samples.
struct Family<'a> {
    name: &'a str,
    kind: &'a str,
    samples: Vec<&'a str>,
}

/// Parses a page. Panics if the lines of a metric are not together.
fn families(page: &str) -> Vec<Family<'_>> {
    let mut families: Vec<Family<'_>> = Vec::new();
    let mut seen = BTreeSet::new();
    let mut helped = "";
    for line in page.lines().filter(|line| !line.is_empty()) {
        if let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|line| line.split_once(' ')) {
            assert!(help.ends_with('.'), "{line}: the help text is no sentence");
            helped = name;
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|line| line.split_once(' '))
        {
            assert_eq!(name, helped, "the help text comes first");
            assert!(seen.insert(name), "{name} is there twice");
            families.push(Family { name, kind, samples: Vec::new() });
        } else {
            families.last_mut().expect("the type comes first").samples.push(line);
        }
    }
    families
}

fn check(family: &Family<'_>) {
    let Family { name, kind, samples } = family;
    let is_lower = name.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '_'));
    assert!(is_lower, "{name} has other characters than a to z, digits and _");
    assert_eq!(name.ends_with("_total"), *kind == "counter", "{name} is a {kind}");
    let is_abbreviated =
        |word| matches!(word, "s" | "ms" | "us" | "ns" | "sec" | "b" | "kb" | "mb" | "gb" | "m" | "h" | "d");
    let is_scaled = |word: &str| {
        word.ends_with("bytes") && word != "bytes" || word.ends_with("seconds") && word != "seconds"
    };
    for word in name.split('_') {
        assert!(!is_abbreviated(word) && !is_scaled(word), "{name} has another unit than a base unit");
        assert!(!matches!(word, "counter" | "gauge" | "histogram" | "summary"), "{name} names its type");
    }
    let endings: &[&str] = if *kind == "histogram" { &["_bucket", "_sum", "_count"] } else { &[""] };
    if *kind != "histogram" {
        assert!(
            !["_bucket", "_sum", "_count"].iter().any(|ending| name.ends_with(ending)),
            "{name} is a {kind}"
        );
    }
    let mut seen = BTreeSet::new();
    for sample in samples {
        let (series, value) = sample.rsplit_once(' ').expect("a value");
        let sampled = series.split('{').next().expect("a name");
        assert!(
            endings.iter().any(|ending| sampled.strip_suffix(ending) == Some(name)),
            "{sample} is not of {name}"
        );
        assert!(seen.insert(series), "{series} is there twice");
        value.parse::<f64>().unwrap_or_else(|error| panic!("{sample}: {error}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_metric_is_well_formed_and_there_once() {
    let (cluster, api) = single(KeyMode::Raw).await;
    let context = api.context().await;
    api.tikv().raw_put(put(context.clone(), "a", "1")).await.expect("answered");
    let requests = [
        Cmd::RawPut(put(context.clone(), "b", "2")),
        Cmd::RawGet(get(context.clone(), "b")),
        Cmd::RawGet(get(context, "a")),
    ];
    let call = |cmd| tikvpb::batch_commands_request::Request { cmd: Some(cmd) };
    let requests = requests.into_iter().map(call).collect();
    let batch = tikvpb::BatchCommandsRequest { requests, request_ids: vec![1, 2, 3], client_send_time_ns: 0 };
    let answers = api.tikv().batch_commands(futures::stream::iter([batch])).await.expect("opened");
    assert!(answers.into_inner().message().await.expect("answered").is_some());
    let page = cluster.get(0, "/metrics").await.expect("the status is 200");
    let families = families(&page);
    assert!(families.len() > 50, "{} metrics", families.len());
    families.iter().for_each(check);
    let value = |series: &str| {
        let line =
            page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')).expect("it is there");
        line.parse::<f64>().expect("a number")
    };
    assert!(value("process_cpu_seconds_total") > 0.0);
    assert!(0.0 < value("process_open_fds") && value("process_open_fds") < value("process_max_fds"));
    assert_eq!(cluster.metrics(0, ["sheaf_build_info"]).await.expect("it is there"), [1.0]);
    assert_eq!(value("sheaf_server_requests_total{method=\"raw_put\"}"), 2.0, "one of them in a batch");
    assert_eq!(value("sheaf_server_requests_total{method=\"raw_get\"}"), 2.0);
    for danger in ["without_majority", "with_few_copies"] {
        assert_eq!(value(&format!("sheaf_store_regions_{danger}")), 0.0, "{danger}");
    }
}
