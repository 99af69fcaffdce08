//! More requests than the stores can take. The measurement shows the number of answers in time, and the time until the
//! other clients get the answer "busy".
//!
//! Requests leave at a fixed rate, whatever the answers are, and none is sent twice. Each gets one result: done, busy,
//! or late. A second client makes 50 small requests per second in the same region, and retries when it is told "busy".
//!
//! The speed of a virtual machine changes within minutes. So each round first runs at a base rate, which follows the
//! stores' capacity from round to round, and then at multiples of the rate that this run has reached.
//!
//! The generator shares the machine with the stores. So it encodes each request once, and decodes equal answers once.
//! It cannot use the client of `sheaf bench`, which retries, and holds requests back from a busy store. The floods of the
//! process tests send only as fast as a store reads or answers, so they cannot offer a given rate.

use std::{
    collections::BTreeMap,
    future::ready,
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use bench::Schedule;
use bytes::Bytes;
use clap::Args;
use futures::{Stream, StreamExt, channel::mpsc, future::try_join_all, stream};
use proto::{
    Message,
    kvrpcpb::{Context as RegionContext, RawGetRequest, RawPutRequest},
    tikvpb::{
        batch_commands_request::{Request, request::Cmd as RequestCmd},
        batch_commands_response::{Response, response::Cmd as Reply},
    },
};
use tests::{Bystander, Cluster, EncodedBatch, region_context, streamed};
use tokio::time::timeout_at;

use crate::figures::{Figures, Summary};

/// The messages per second of a stream. Each has many requests, as those of a client with many callers.
const MESSAGE_RATE: u64 = 500;
/// The most requests in one message: stock clients send at most 128.
const MESSAGE_REQUESTS_MAX: usize = 128;
const KEYS: u64 = 100_000;
const VALUE_BYTES: usize = 256;

#[derive(Args)]
pub(crate) struct Options {
    /// A first guess of the requests per second that the stores sustain.
    #[arg(long, default_value_t = 30_000, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
    /// Multiples of the base rate, with one run for each in every round.
    #[arg(long, value_delimiter = ',', default_values_t = [2, 5], value_parser = clap::value_parser!(u64).range(2..))]
    times: Vec<u64>,
    /// Number of rounds. Many short runs depend less on a machine's drift.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Length of each run in seconds.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Milliseconds after which an answer is late.
    #[arg(long, default_value_t = 2_000)]
    timeout_ms: u64,
    /// Send gets instead of puts.
    #[arg(long)]
    gets: bool,
    /// Number of connections, with one stream each.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..))]
    streams: u64,
    /// Give each store a `memory_limit` of 256 MiB, and small caches and memtables.
    #[arg(long)]
    little_memory: bool,
}

/// The store that leads the region, and a request for each key.
struct Target {
    cluster: Cluster,
    at: usize,
    requests: Arc<[Bytes]>,
}

enum Verdict {
    Done,
    Busy,
    Failed(String),
}

#[derive(Default)]
struct Answers {
    done: Figures,
    busy: Figures,
    late_count: u64,
    /// The time from the first request to the last answer "done" that was in time.
    elapsed: Duration,
    first_error: Option<String>,
}

pub(crate) async fn measure(options: &Options, summary: &mut Summary) -> Result<()> {
    let stores =
        if options.little_memory { tests::Options::with_little_memory() } else { tests::Options::default() };
    let cluster = Cluster::start(stores).await?;
    cluster.settle(3).await?;
    let client = cluster.client().await?;
    for first in (0..KEYS).step_by(1_000) {
        client.batch_put((first..first + 1_000).map(|at| (key(at), vec![7; VALUE_BYTES]))).await?;
    }
    let region = client.find_region(key(0)).await?;
    let (_, leader) = cluster.region(region.id.0).await?;
    let at = cluster.find_store(leader).await?;
    let target = Target { cluster, at, requests: encode_requests(&region_context(&region), options.gets) };
    let mut done_rates = BTreeMap::<u64, Vec<u64>>::new();
    let (mut guess, mut multiples) = (target.find_capacity(options).await?, options.times.clone());
    for _ in 0..options.rounds {
        let answers = target.load(guess, options).await?;
        let base = answers.rate(options.seconds);
        ensure!(base > 0, "the stores carry out no request in time");
        guess =
            if answers.has_kept_up(guess, options.seconds) { guess + guess / 10 } else { base - base / 20 };
        done_rates.entry(1).or_default().push(base);
        // A run leaves flushes and compactions to the next one, so no multiple may always come last.
        multiples.reverse();
        for times in &multiples {
            let answers = target.load(times * base, options).await?;
            done_rates.entry(*times).or_default().push(answers.rate(options.seconds));
        }
    }
    add_means(&done_rates, summary);
    summary.add("peak memory of a store", format!("{} MiB", target.cluster.peak_memory_bytes()? >> 20));
    Ok(())
}

impl Target {
    /// Raises the rate until the stores fall behind, and returns the most that they have done.
    async fn find_capacity(&self, options: &Options) -> Result<u64> {
        let (mut rate, mut best) = (options.rate, 1);
        loop {
            let answers = self.load(rate, options).await?;
            best = best.max(answers.rate(options.seconds));
            if !answers.has_kept_up(rate, options.seconds) {
                return Ok(best);
            }
            rate += rate.div_ceil(2);
        }
    }

    /// Sends requests at a rate, and prints their results.
    async fn load(&self, rate: u64, options: &Options) -> Result<Answers> {
        let bystander = Bystander::start(&self.cluster).await?;
        let (began, cpu_before) = (Instant::now(), self.cluster.cpu_times()?.iter().sum::<Duration>());
        let answers = self.offer(rate, options).await?;
        let cpu_after: Duration = self.cluster.cpu_times()?.iter().sum();
        let cpu = (cpu_after - cpu_before).div_duration_f64(began.elapsed());
        let (results, waits) = (answers.describe(options.seconds), bystander.stop().await?);
        println!("{rate} a second: {results}; the stores used {cpu:.2} cores; {waits}");
        Ok(answers)
    }

    /// Gives batches of requests to the streams in turn, and collects the answers. A batch is one request of the open loop.
    async fn offer(&self, rate: u64, options: &Options) -> Result<Answers> {
        let size = rate.div_ceil(options.streams * MESSAGE_RATE);
        let schedule = Schedule::lasting(rate as f64 / size as f64, Duration::from_secs(options.seconds));
        let (mut queues, mut calls) = (Vec::new(), Vec::new());
        for _ in 0..options.streams {
            let (queue, batches) = mpsc::unbounded::<Range<u64>>();
            let (channel, messages) = (self.cluster.channel(self.at).await?, self.messages(batches));
            calls.push(async move { streamed(&channel, "/tikvpb.Tikv/BatchCommands", messages).await });
            queues.push(queue);
        }
        let (began, timeout) = (Instant::now(), Duration::from_millis(options.timeout_ms));
        let send = schedule.run(usize::MAX, move |batch, _| {
            queues.rotate_left(1);
            // If the stream has ended, its responses say why.
            queues[0].unbounded_send(batch * size..(batch + 1) * size).ok();
            ready(Ok(()))
        });
        let collect = async {
            let mut responses = stream::select_all(try_join_all(calls).await?);
            let (mut answers, end) = (Answers::default(), began + schedule.end + timeout);
            while let Ok(Some(response)) = timeout_at(end.into(), responses.next()).await {
                let (message, elapsed) = (EncodedBatch::decode(response?)?, began.elapsed());
                let mut numbers = message.request_ids.into_iter();
                for equal in message.items.chunk_by(|one, other| one == other) {
                    let verdict = Verdict::of(&equal[0]);
                    for number in numbers.by_ref().take(equal.len()) {
                        answers.note(schedule.due(number / size), elapsed, &verdict, timeout);
                    }
                }
            }
            answers.late_count = schedule.count * size - answers.done.0.count() - answers.busy.0.count();
            anyhow::Ok(answers)
        };
        Ok(tokio::try_join!(send, collect)?.1)
    }

    /// Encodes a message only when the store accepts one, so that a backlog takes little memory.
    fn messages(&self, batches: mpsc::UnboundedReceiver<Range<u64>>) -> impl Stream<Item = Bytes> + use<> {
        let requests = Arc::clone(&self.requests);
        let encode = move |request_ids: Vec<u64>| {
            let request = |id: &u64| requests[usize::try_from(id % KEYS).unwrap_or_default()].clone();
            let items = request_ids.iter().map(request).collect();
            Bytes::from(EncodedBatch { items, request_ids }.encode_to_vec())
        };
        batches.flat_map(stream::iter).ready_chunks(MESSAGE_REQUESTS_MAX).map(encode)
    }
}

/// Adds means and not medians, because the runs that pay for a compaction count too.
fn add_means(done_rates: &BTreeMap<u64, Vec<u64>>, summary: &mut Summary) {
    let mean = |rates: &Vec<u64>| rates.iter().sum::<u64>() / rates.len() as u64;
    let best = done_rates.values().map(mean).fold(1, u64::max);
    for (times, rates) in done_rates {
        let done = mean(rates);
        summary.add(
            format!("{times} × the base rate"),
            format!("{done}/s done in time, {} % of the best", 100 * done / best),
        );
    }
}

fn key(number: u64) -> String {
    format!("key-{number:08}")
}

/// Returns an encoded request for each key, in a scattered order.
fn encode_requests(context: &RegionContext, is_get: bool) -> Arc<[Bytes]> {
    let request = |number: u64| {
        let (context, key) = (Some(context.clone()), key(number * 7_919 % KEYS).into());
        let cmd = if is_get {
            RequestCmd::RawGet(RawGetRequest { context, key, ..RawGetRequest::default() })
        } else {
            let value = Bytes::from_static(&[7; VALUE_BYTES]);
            RequestCmd::RawPut(RawPutRequest { context, key, value, ..RawPutRequest::default() })
        };
        // A static slice is copied without a count of references.
        Bytes::from_static(Request { cmd: Some(cmd) }.encode_to_vec().leak())
    };
    (0..KEYS).map(request).collect()
}

impl Verdict {
    fn of(answer: &[u8]) -> Verdict {
        let (region_error, error) = match Response::decode(answer).map(|response| response.cmd) {
            Ok(Some(Reply::RawPut(response))) => (response.region_error, response.error),
            Ok(Some(Reply::RawGet(response))) => (response.region_error, response.error),
            other => (None, format!("{other:?}")),
        };
        match region_error {
            Some(error) if error.server_is_busy.is_some() => Verdict::Busy,
            Some(error) => Verdict::Failed(error.message),
            None if error.is_empty() => Verdict::Done,
            None => Verdict::Failed(error),
        }
    }
}

impl Answers {
    fn note(&mut self, due: Duration, elapsed: Duration, verdict: &Verdict, timeout: Duration) {
        let after = elapsed.saturating_sub(due);
        match verdict {
            Verdict::Done | Verdict::Busy if after > timeout => {}
            Verdict::Done => {
                self.done.0.record(after);
                self.elapsed = elapsed;
            }
            Verdict::Busy => self.busy.0.record(after),
            Verdict::Failed(error) => {
                self.first_error.get_or_insert_with(|| error.clone());
            }
        }
    }

    /// Returns the requests per second that were done in time. The stores still empty their queues after the last request,
    /// and that time counts.
    fn rate(&self, seconds: u64) -> u64 {
        let millis = self.elapsed.max(Duration::from_secs(seconds)).as_millis();
        self.done.0.count() * 1_000 / u64::try_from(millis).unwrap_or(u64::MAX)
    }

    /// A short stall causes refusals far below the capacity, so only the rate counts.
    fn has_kept_up(&self, offered: u64, seconds: u64) -> bool {
        self.rate(seconds) >= offered - offered / 10
    }

    fn describe(&self, seconds: u64) -> String {
        let (rate, Answers { done, busy, late_count, first_error, .. }) = (self.rate(seconds), self);
        let error = first_error.as_ref().map(|error| format!(", first error {error}")).unwrap_or_default();
        format!("{rate} done in time ({done}), {} busy ({busy}), {late_count} late{error}", busy.0.count())
    }
}
