//! `sheaf generate`: files for the shell, the manual, service managers, containers and monitoring.

mod alerts;
mod containers;
mod dashboard;

use std::io::{Write, stdout};

use clap::Command;
use clap_complete::Shell;

use crate::{Code, Failure, Result};

/// A unit that starts a store with the machine, and only after its disk is mounted. Exit codes 2 and 5 need an operator, so
/// the store is not started again after them. Any other cause may pass, such as a port in use or an address that is not up yet, so
/// the starts have no limit. The data directory is only a default, so the file decides.
const SYSTEMD_UNIT: &str = "\
[Unit]
Description=Sheaf store
Wants=network-online.target
After=network-online.target
RequiresMountsFor=/var/lib/sheaf
StartLimitIntervalSec=0

[Service]
User=sheaf
Environment=SHEAF_DEFAULT_DATA_DIR=/var/lib/sheaf
ExecStart=/usr/local/bin/sheaf start --config /etc/sheaf.toml
Restart=on-failure
RestartSec=5
RestartPreventExitStatus=2 5
LimitNOFILE=65536
TimeoutStopSec=90

[Install]
WantedBy=multi-user.target
";

/// A unit that makes a backup, reads it back, and prunes old ones. A failed backup is resumed, and no backup is pruned after it.
const BACKUP_SERVICE: &str = "\
[Unit]
Description=Sheaf backup
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=12h
StartLimitBurst=12

[Service]
Type=oneshot
User=sheaf
# REPOSITORY, SHEAF_CLUSTER, SHEAF_CERTS, SHEAF_BACKUP_KEY_FILE, and the AWS_ variables of a bucket.
# SHEAF_INSTANCE_ROLE=true uses the role of this machine in place of keys. Only root needs to read this file.
EnvironmentFile=/etc/sheaf-backup.env
# Arms the alert SheafBackupOverdue. It is refused once the cluster has an age.
ExecStartPre=-/usr/local/bin/sheaf setting set backup_max_age 26h --expect never --yes
ExecStart=/usr/local/bin/sheaf backup create ${REPOSITORY} --verify
# A failed pruning is no reason for another backup.
ExecStart=-/usr/local/bin/sheaf backup prune ${REPOSITORY} --keep-last 7 --keep-within 30d --yes
TimeoutStartSec=20h
Restart=on-failure
RestartSec=5min
# These need an operator, or mean that the backup is complete.
RestartPreventExitStatus=2 5 6
";

/// A timer for that unit. It makes up for a backup that fell into a downtime.
const BACKUP_TIMER: &str = "\
[Unit]
Description=Daily Sheaf backup

[Timer]
OnCalendar=daily
RandomizedDelaySec=30min
Persistent=true

[Install]
WantedBy=timers.target
";

/// A unit that saves changes, beside the daily backup. A refusal may pass too, such as that of a certificate being renewed.
const FOLLOW_SERVICE: &str = "\
[Unit]
Description=Sheaf continuous backup
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
User=sheaf
# The file of sheaf-backup.service, which also prunes old changes.
EnvironmentFile=/etc/sheaf-backup.env
ExecStart=/usr/local/bin/sheaf backup follow ${REPOSITORY}
Restart=on-failure
RestartSec=5
RestartPreventExitStatus=2

[Install]
WantedBy=multi-user.target
";

/// A unit that keeps a standby. Without `--replace` it cannot harm a cluster that is promoted, and that refusal ends it.
const STANDBY_SERVICE: &str = "\
[Unit]
Description=Sheaf standby
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
User=sheaf
# PRIMARY_REPOSITORY, this site's SHEAF_CLUSTER and SHEAF_CERTS, and the key and the AWS_ variables of that repository.
EnvironmentFile=/etc/sheaf-standby.env
ExecStart=/usr/local/bin/sheaf backup restore ${PRIMARY_REPOSITORY} --follow --yes
Restart=on-failure
RestartSec=15
RestartPreventExitStatus=2 5

[Install]
WantedBy=multi-user.target
";

/// The files that can be written.
#[derive(clap::Subcommand)]
pub enum Verb {
    /// Print completions for a shell.
    #[command(after_help = "Example: sheaf generate completion bash")]
    Completion {
        /// The shell.
        shell: Shell,
    },
    /// Print the manual page of a command.
    #[command(after_help = "Example: sheaf generate man store drain")]
    Man {
        /// The command, such as `store drain`. Default: `sheaf` itself.
        #[arg(value_name = "COMMAND")]
        path: Vec<String>,
    },
    /// Print a systemd unit for a store.
    #[command(after_help = "Example: sheaf generate systemd")]
    Systemd,
    /// Print a systemd unit that makes a backup, for sheaf-backup.service.
    #[command(after_help = "Example: sheaf generate backup-service")]
    BackupService,
    /// Print a systemd timer that starts it daily, for sheaf-backup.timer.
    #[command(after_help = "Example: sheaf generate backup-timer")]
    BackupTimer,
    /// Print a systemd unit for the continuous backup, for sheaf-backup-follow.service.
    #[command(after_help = "Example: sheaf generate backup-follow")]
    BackupFollow,
    /// Print a systemd unit that keeps a standby, for sheaf-standby.service.
    #[command(after_help = "Example: sheaf generate standby")]
    Standby,
    /// Print the manifests of a cluster on Kubernetes.
    #[command(
        after_help = "Example: sheaf generate kubernetes --image registry.example.com/sheaf:1 --stores 6",
        args_override_self = true
    )]
    Kubernetes(containers::Kubernetes),
    /// Print a script that replaces the outdated pods of such a cluster, each when `store ok-to-stop` agrees.
    #[command(after_help = "Example: sheaf generate rollout")]
    Rollout,
    /// Print a file for Docker Compose, with a cluster on one machine.
    #[command(after_help = "Example: sheaf generate compose")]
    Compose(containers::Cluster),
    /// Print alert rules for Prometheus.
    #[command(after_help = "Example: sheaf generate alerts")]
    Alerts,
    /// Print a dashboard for Grafana.
    #[command(after_help = "Example: sheaf generate dashboard")]
    Dashboard,
}

/// Prints a file about `command`, the whole command line of the program.
pub fn generate(verb: &Verb, mut command: Command) -> Result<Code> {
    let mut file = Vec::new();
    match verb {
        Verb::Completion { shell } => clap_complete::generate(*shell, &mut command, "sheaf", &mut file),
        Verb::Man { path } => {
            let written = clap_mangen::Man::new(find(command, path)?).render(&mut file);
            written.map_err(|error| Failure::new(Code::Failed, "write the manual page").because(&error))?;
        }
        Verb::Systemd => file.extend_from_slice(SYSTEMD_UNIT.as_bytes()),
        Verb::BackupService => file.extend_from_slice(BACKUP_SERVICE.as_bytes()),
        Verb::BackupTimer => file.extend_from_slice(BACKUP_TIMER.as_bytes()),
        Verb::Standby => file.extend_from_slice(STANDBY_SERVICE.as_bytes()),
        Verb::BackupFollow => file.extend_from_slice(FOLLOW_SERVICE.as_bytes()),
        Verb::Kubernetes(flags) => file = containers::kubernetes(flags).into_bytes(),
        Verb::Compose(flags) => file = containers::compose(flags).into_bytes(),
        Verb::Rollout => file.extend_from_slice(include_bytes!("rollout.sh")),
        Verb::Alerts => file = alerts::alerts().into_bytes(),
        Verb::Dashboard => file = format!("{:#}\n", dashboard::dashboard()).into_bytes(),
    }
    // The reader may have gone away (`| head`), which is no failure.
    drop(stdout().lock().write_all(&file));
    Ok(Code::Done)
}

fn find(mut command: Command, path: &[String]) -> Result<Command> {
    command.build();
    for name in path {
        let next = command.find_subcommand(name).cloned();
        command = next.ok_or_else(|| {
            Failure::new(Code::Usage, format!("there is no command {}", path.join(" ")))
                .hint("see `sheaf --help`")
        })?;
    }
    Ok(command)
}
