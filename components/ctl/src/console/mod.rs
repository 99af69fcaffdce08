//! The answers for the console. Each is that of a command, which it names, so the pages and the command line never disagree.

mod charts;
pub(crate) mod overview;

use client::{Credentials, KeyRange};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    Code, Context, Failure, Result, clients,
    escape::escape_strings,
    events, feed,
    history::{History, Kind, Since},
    key_format::KeyFormat,
    keyspace_args::KeyspaceArgs,
    op,
    output::Answer,
    region::{
        heat,
        map::{self, Axis},
        pins, show,
    },
    slow, status, store, units, upgrade,
};

const AXIS: Axis = Axis { width: 200, key_format: KeyFormat::Text };

/// The most warnings of a list, and the most other events.
const EVENTS_MAX: usize = 200;

/// A kind of answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum View {
    #[default]
    Overview,
    /// The status and the map, from one pass over the regions.
    Cluster,
    Heat,
    History,
    Events,
    Store,
    Region,
    Find,
    Operations,
    Operation,
    Pins,
    Clients,
    Slow,
    Feeds,
    Upgrade,
}

/// The query of a request of the console. Each view reads the fields that its command has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Question {
    pub view: View,
    store: Option<u64>,
    region: Option<u64>,
    operation: u64,
    key: String,
    from: String,
    to: String,
    since: Option<String>,
    by: Kind,
}

impl Question {
    /// Asks the store at `address`, and returns JSON. It blocks.
    pub fn fetch(&self, address: &str, credentials: &Credentials) -> Result<String> {
        crate::block_on(async {
            let mut json = Box::pin(self.answer(&Context::new(&[address.to_owned()], credentials)?)).await?;
            escape_strings(&mut json);
            Ok(json.to_string())
        })
    }

    async fn answer(&self, context: &Context) -> Result<Value> {
        let since = Since { span: Since::parse(self.since.as_deref().unwrap_or("5min")).map_err(usage)? };
        let since_flag = format!("--since {}", units::exactly(since.span));
        let ids = [("store", self.store), ("region", self.region)];
        let filters: String =
            ids.iter().filter_map(|(noun, id)| Some(format!(" --{noun} {}", (*id)?))).collect();
        let (store_id, region_id) = (self.store.unwrap_or_default(), self.region.unwrap_or_default());
        let (answer, command) = match self.view {
            View::Overview => return overview::overview(context).await,
            View::Cluster => return self.cluster(context).await,
            View::Heat => {
                let (range, flags) = self.zoom()?;
                let command = format!("region heat {since_flag} --by {} {flags}", self.by.word());
                (heat::answer(context, range, since, self.by, AXIS).await?, command)
            }
            View::History => {
                let (history, events) = tokio::join!(
                    History::fetch(context, since, Vec::new(), self.store),
                    self.events(context, since)
                );
                let history = history?;
                let charts = charts::draw(&history, &events.unwrap_or_default())?;
                (history.answer().with("charts", charts), format!("history {since_flag}{filters}"))
            }
            View::Events => {
                let (events, omitted_count) = newest(self.events(context, since).await?);
                let gap = format!(
                    "{} left out: the command lists all.",
                    units::counted(omitted_count, "earlier event")
                );
                let answer = Answer::new("sheaf.events/v1", json!({ "events": events }), "")
                    .lacking((omitted_count > 0).then_some(gap));
                (answer, format!("events {since_flag}{filters}"))
            }
            View::Store => (store::show(context, store_id).await?, format!("store show {store_id}")),
            View::Region => (
                show::show(context, &context.region(region_id).await?, KeyFormat::Text).await?,
                format!("region show {region_id}"),
            ),
            View::Find => (
                show::find(context, &self.key, &KeyspaceArgs::default(), KeyFormat::Text).await?,
                format!("region find -- {}", KeyFormat::Text.quote(&key_of(&self.key)?)),
            ),
            View::Operations => {
                (op::list(context, true, self.region, self.store).await?, format!("op list --ended{filters}"))
            }
            View::Operation => {
                (op::show(context, self.operation).await?, format!("op show {}", self.operation))
            }
            View::Pins => (pins::list(context, KeyFormat::Text).await?, "region pins".to_owned()),
            View::Clients => (clients::answer(context).await?, "top --by client --once".to_owned()),
            View::Slow => {
                let span = since.span.min(slow::SINCE_MAX);
                (
                    slow::answer(context, span, None, slow::LIMIT_DEFAULT).await?,
                    format!("slow --since {}", units::exactly(span)),
                )
            }
            View::Feeds => (feed::list(context).await?, "feed list".to_owned()),
            View::Upgrade => (upgrade::status(context).await?, "upgrade status".to_owned()),
        };
        Ok(page(answer, &command))
    }

    /// Returns the keys that the map and the heat map show, with their flags.
    fn zoom(&self) -> Result<(KeyRange, String)> {
        let range = KeyRange::new(key_of(&self.from)?, key_of(&self.to)?);
        let flags = if range == KeyRange::ALL {
            String::new()
        } else {
            format!(" {}", KeyFormat::Text.flags_of(&range))
        };
        Ok((range, format!("--width {}{flags}", AXIS.width)))
    }

    async fn cluster(&self, context: &Context) -> Result<Value> {
        let (range, flags) = self.zoom()?;
        let found = map::fetch(context, range, AXIS).await?;
        Ok(json!({
            "status": page(status::answer(context, &found).await, "status"),
            "map": page(map::answer(&found, AXIS), &format!("region map {flags}")),
        }))
    }

    async fn events(&self, context: &Context, since: Since) -> Result<Vec<events::Line>> {
        let mut lines = events::story(events::fetch(context, since.span, false).await?.events);
        lines.retain(|line| line.names("store", self.store) && line.names("region", self.region));
        Ok(events::folded(&lines))
    }
}

/// Returns the events for a list, the newest first, and the number of the others. Routine events push out no warning.
fn newest(mut events: Vec<events::Line>) -> (Vec<events::Line>, u64) {
    events.reverse();
    let (count, mut shown_counts) = (events.len(), [0; 2]);
    events.retain(|event| {
        let shown_count = &mut shown_counts[usize::from(event.is_warning)];
        *shown_count += 1;
        *shown_count <= EVENTS_MAX
    });
    let omitted_count = (count - events.len()) as u64;
    (events, omitted_count)
}

fn page(answer: Answer, command: &str) -> Value {
    answer.with("command", format!("sheaf {command}")).into_page()
}

fn key_of(text: &str) -> Result<Vec<u8>> {
    KeyFormat::Text.parse(text).map_err(usage)
}

fn usage(reason: String) -> Failure {
    Failure::new(Code::Usage, reason)
}
