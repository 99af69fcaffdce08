//! `sheaf feed`: the key ranges whose changes the regions record.

use proto::placement::{ChangeSettings, Rehearse, rehearse::Change};
use serde_json::json;
use types::{ClusterSettings, KeyMode, KeyRange, feed::FeedsChange, memcomparable::encode_range};

use crate::{
    Changing, Code, Context, Failure, Moment, Result,
    backup::{
        feeds::{await_start, creation},
        records::{key_text, keys_text},
    },
    key_format::{KeyFormat, RangeArgs},
    keyspace_args::{KeyspaceArgs, check_full_form, settings_of},
    output::{Answer, Reading},
    print_line,
    table::{Cell, Column::Left, Table},
    units,
};

#[derive(clap::Subcommand)]
pub enum Verb {
    /// Record the changes of a key range from now on, so that clients can watch it. Writes to it become slower.
    #[command(
        after_help = "Example: sheaf feed create users --prefix user/ --yes\nExample: sheaf feed create orders --from order/2026 --to order/2028 --yes"
    )]
    Create {
        /// Up to 64 letters, digits, `-` and `_`.
        name: String,
        #[command(flatten)]
        range: RangeArgs,
        #[command(flatten)]
        keyspace: KeyspaceArgs,
        /// The format of keys.
        #[arg(long, value_enum, default_value_t)]
        key_format: KeyFormat,
        #[command(flatten)]
        changing: Changing,
    },
    /// List the feeds.
    #[command(after_help = "Example: sheaf feed list")]
    List {
        #[command(flatten)]
        reading: Reading,
    },
    /// Stop recording changes. The feed's watches end, and their cursors become invalid.
    #[command(after_help = "Example: sheaf feed drop orders --yes")]
    Drop {
        /// The feed's name.
        name: String,
        #[command(flatten)]
        changing: Changing,
    },
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    match verb {
        Verb::Create { name, range, keyspace, key_format, changing } => {
            create(&changing, &name, range.filled(key_format)?, &keyspace).await
        }
        Verb::List { reading } => reading.show(list).await,
        Verb::Drop { name, changing } => drop_feed(&changing, &name).await,
    }
}

async fn create(
    changing: &Changing,
    name: &str,
    mut range: KeyRange,
    keyspace: &KeyspaceArgs,
) -> Result<Code> {
    let (context, settings) = connect(changing).await?;
    if let Some(part) = keyspace.part(&settings)? {
        range = part.stored_range(&range);
    } else if settings.key_mode != KeyMode::Raw {
        check_full_form(&settings, &range)?;
        encode_range(&mut range);
    }
    let consequences =
        format!("Feed {name} will record the changes of {}", keys_text(&range, settings.key_mode));
    if change(changing, &context, "create the feed", creation(&settings, name, &range)?, &consequences)
        .await?
    {
        await_start(&context.client().await?, name, range).await.map_err(|error| {
            Failure::new(Code::TimedOut, format!("feed {name} exists, but cannot be watched yet"))
                .because(&error)
                .hint("repeat the command to wait again")
        })?;
        print_line(&format!(
            "Feed {name} is ready. To see its changes, run `sheaf key watch` with the same keys."
        ));
    }
    Ok(Code::Done)
}

async fn drop_feed(changing: &Changing, name: &str) -> Result<Code> {
    let (context, settings) = connect(changing).await?;
    let feed = settings.feeds.list.iter().find(|feed| feed.name == name).ok_or_else(|| {
        Failure::new(Code::NotFound, format!("there is no feed \"{}\"", input::escaped(name)))
            .hint("`sheaf feed list` shows them")
    })?;
    let removal = FeedsChange { dropped_ids: vec![feed.id], ..FeedsChange::default() };
    let request = ChangeSettings { feeds: Some(removal.into()), ..ChangeSettings::default() };
    let backup = if feed.saved_ts.is_zero() {
        ""
    } else {
        ", and its CONTINUOUS BACKUP. Stop the service of `backup follow` first, or it creates the feed again"
    };
    if change(
        changing,
        &context,
        "drop the feed",
        request,
        &format!("This ends feed {name} with its watches{backup}"),
    )
    .await?
    {
        print_line(&format!("Feed {name} is dropped."));
    }
    Ok(Code::Done)
}

async fn connect(changing: &Changing) -> Result<(Context, ClusterSettings)> {
    let context = changing.endpoints.context()?;
    let status = context.settings().await;
    if status.as_ref().is_err_and(|failure| failure.code() == Code::Refused) {
        // That refusal names the role for reading. An empty rehearsal changes nothing, and its refusal names the role for a change.
        let empty = Rehearse { change: Some(Change::ChangeSettings(ChangeSettings::default())) };
        context.request("change the feeds", async |mut admin| admin.rehearse(empty.clone()).await).await?;
    }
    let settings = settings_of(&status?.1);
    Ok((context, settings))
}

/// Returns false after a dry run.
async fn change(
    changing: &Changing,
    context: &Context,
    action: &str,
    request: ChangeSettings,
    consequences: &str,
) -> Result<bool> {
    changing.rehearse(context, action, Change::ChangeSettings(request.clone())).await?;
    let is_agreed = changing.is_agreed(consequences)?;
    if is_agreed {
        context.request(action, async |mut admin| admin.change_settings(request.clone()).await).await?;
    }
    Ok(is_agreed)
}

pub(crate) async fn list(context: &Context) -> Result<Answer> {
    let (_, status) = context.settings().await?;
    let settings = settings_of(&status);
    let lines = settings.feeds.list.iter().map(|feed| {
        let [from, to] =
            [&feed.range.start_key, &feed.range.end_key].map(|key| key_text(key, settings.key_mode));
        let (created, saved) = (Moment(feed.id), crate::backup::feeds::backed_up_to(feed));
        (
            json!({ "name": feed.name, "from": from, "to": to, "created": created, "backed_up_to": saved }),
            [
                feed.name.clone().into(),
                from.into(),
                to.into(),
                Cell::moment(created),
                saved.map(Cell::moment).into(),
            ],
        )
    });
    let (lines, rows): (Vec<_>, Vec<_>) = lines.unzip();
    let columns = [Left("NAME"), Left("FROM"), Left("TO"), Left("CREATED"), Left("BACKED-UP")];
    Ok(Answer::new(
        "sheaf.feed.list/v1",
        json!({ "feeds": lines }),
        units::counted(rows.len() as u64, "feed"),
    )
    .table("feeds", Table::new(columns, rows))
    .dated(&status)
    .foot(["To add one: sheaf feed create NAME --prefix KEY"]))
}
