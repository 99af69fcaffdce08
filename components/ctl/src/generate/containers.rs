//! The files that run a cluster in containers. Every value that enters them is checked first, so none needs quoting.

use crate::Keys;

const PORT: u16 = 20_160;

/// The stores that bootstrap the cluster. Further ones join it, so a change of their number restarts no store.
const INITIAL_STORE_COUNT: u16 = 3;

/// The flags of `generate compose`.
#[derive(clap::Args)]
pub struct Cluster {
    /// The name of the cluster, with which the names of its objects begin.
    #[arg(long, default_value = "sheaf", value_parser = name_within::<32>)]
    name: String,
    /// The image, as the Dockerfile of Sheaf builds it.
    #[arg(long, default_value = "sheaf", value_parser = image)]
    image: String,
    /// The number of stores, from 3 to 200.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=200))]
    stores: u16,
    /// The kind of keys that clients use. It cannot be changed later.
    #[arg(long, value_enum, default_value_t = Keys::Raw)]
    keys: Keys,
}

/// The flags of `generate kubernetes`.
#[derive(clap::Args)]
pub struct Kubernetes {
    #[command(flatten)]
    cluster: Cluster,
    /// The namespace. It is a part of the stores' addresses.
    #[arg(long, default_value = "default", value_parser = name_within::<63>)]
    namespace: String,
    /// The size of each store's volume, at least 1GiB.
    #[arg(long, value_name = "SIZE", default_value = "100GiB", value_parser = mebibytes::<1_024>)]
    disk: u64,
    /// The memory of each store, at least 512MiB.
    #[arg(long, value_name = "SIZE", default_value = "4GiB", value_parser = mebibytes::<512>)]
    memory: u64,
    /// Add a Deployment that runs `backup follow`.
    #[arg(long)]
    continuous_backup: bool,
    /// Add a Deployment that keeps the cluster a standby of PRIMARY_REPOSITORY in the secret of the backups.
    #[arg(long, conflicts_with = "continuous_backup")]
    standby: bool,
    /// Run backups under this service account, which must exist, and let them use its role in the cloud in place of keys.
    #[arg(long, value_name = "NAME", value_parser = name_within::<63>)]
    backup_service_account: Option<String>,
}

pub(super) fn kubernetes(flags: &Kubernetes) -> String {
    let Kubernetes {
        cluster: cluster @ Cluster { name, .. },
        namespace,
        disk,
        memory,
        continuous_backup,
        standby,
        backup_service_account,
    } = flags;
    let initial_stores =
        (0..INITIAL_STORE_COUNT).map(|at| format!("{name}-{at}.{name}-stores.{namespace}.svc:{PORT}"));
    let flags = "--name <name> --namespace <namespace> --image <image> --stores <stores> --keys <keys> --disk <disk>B --memory <memory>B";
    let [flag, purpose, role, command] = match standby {
        true => [
            " --standby",
            "Applies the changes of the other site's repository.",
            "standby",
            r#"restore "$PRIMARY_REPOSITORY" --follow --yes"#,
        ],
        false => [
            " --continuous-backup",
            "Saves every change into the repository of the backups.",
            "backup-follow",
            r#"follow "$REPOSITORY""#,
        ],
    };
    let follow = include_str!("follow.yml")
        .replace("<purpose>", purpose)
        .replace("<role>", role)
        .replace("<command>", command);
    let (flag, follow) = if *standby || *continuous_backup { (flag, follow.as_str()) } else { ("", "") };
    let account_flag =
        if backup_service_account.is_some() { " --backup-service-account <account>" } else { "" };
    let text =
        include_str!("kubernetes.yml").replace("<flags>", &[flags, flag, account_flag].concat()) + follow;
    let for_account = |line: &&str| backup_service_account.is_some() || !line.contains("<account>");
    fill(&text.split_inclusive('\n').filter(for_account).collect::<String>(), cluster, initial_stores)
        .replace("<account>", backup_service_account.as_deref().unwrap_or_default())
        .replace("<namespace>", namespace)
        .replace("<disk>", &format!("{disk}Mi"))
        .replace("<memory>", &format!("{memory}Mi"))
}

pub(super) fn compose(cluster: &Cluster) -> String {
    let for_each_store = |text: &str| -> String {
        let of = |number| {
            text.replace("<number>", &format!("{number}")).replace("<port>", &format!("{}", PORT + number))
        };
        (1..=cluster.stores).map(of).collect()
    };
    // Every second part is repeated.
    let parts = include_str!("compose.yml").split("<each store>\n").enumerate();
    let text: String =
        parts.map(|(at, part)| if at % 2 == 1 { for_each_store(part) } else { part.to_owned() }).collect();
    fill(&text, cluster, (1..=INITIAL_STORE_COUNT).map(|number| format!("store-{number}:{PORT}")))
}

fn fill(text: &str, cluster: &Cluster, initial_stores: impl Iterator<Item = String>) -> String {
    text.replace("<name>", &cluster.name)
        .replace("<image>", &cluster.image)
        .replace("<stores>", &cluster.stores.to_string())
        .replace("<keys>", &cluster.keys.word())
        .replace("<join>", &initial_stores.collect::<Vec<_>>().join(","))
}

/// Parses a label of DNS. Kubernetes appends to the name of a cluster, which must leave room for that.
fn name_within<const LEN_MAX: usize>(text: &str) -> Result<String, String> {
    let is_plain = text.chars().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '-');
    match is_plain && text.starts_with(char::is_lowercase) && !text.ends_with('-') && text.len() <= LEN_MAX {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "a name has up to {LEN_MAX} lowercase letters, digits and hyphens, begins with a letter, and does not end with a hyphen"
        )),
    }
}

fn image(text: &str) -> Result<String, String> {
    match !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "._-/:@".contains(it)) {
        true => Ok(text.to_owned()),
        false => {
            Err("an image has only letters, digits and ._-/:@, like registry.example.com/sheaf:1".to_owned())
        }
    }
}

fn mebibytes<const MIN: u64>(text: &str) -> Result<u64, String> {
    Some(input::size(text)? >> 20)
        .filter(|it| *it >= MIN)
        .ok_or_else(|| format!("a store needs at least {MIN}MiB"))
}
