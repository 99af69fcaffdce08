//! The systems that can be measured.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A kind of cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum System {
    #[default]
    Sheaf,
    /// The addresses are those of PD.
    Tikv,
    Etcd,
}

impl System {
    /// Returns the word for `--system`.
    pub(crate) fn word(self) -> String {
        self.to_string().to_lowercase()
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            System::Sheaf => "Sheaf",
            System::Tikv => "TiKV",
            System::Etcd => "etcd",
        })
    }
}
