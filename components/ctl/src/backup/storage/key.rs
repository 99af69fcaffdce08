//! The file with the key of an encrypted repository, and `sheaf backup keygen`.

use std::{
    fs::File,
    io::{self, Read, Write},
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use backup::Key;
use base64::{Engine, engine::general_purpose::STANDARD};
use ring::rand::{SecureRandom, SystemRandom};
use tempfile::NamedTempFile;
use tokio::{process::Command, time::timeout};

use crate::{Code, Failure, Result, key_format::KeyFormat, print_dry_run, print_line};

/// The variable that names the file.
pub const KEY_FILE_VARIABLE: &str = "SHEAF_BACKUP_KEY_FILE";

pub(super) const KEY_COMMAND_VARIABLE: &str = "SHEAF_BACKUP_KEY_COMMAND";

const COMMAND_TIMEOUT: Duration = Duration::from_mins(1);

/// The most bytes that are read. A key in any spelling has fewer.
const FILE_BYTES_MAX: u64 = 4 << 10;

/// The flags of `backup keygen`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// A new file. Only its owner can read it.
    file: PathBuf,
    /// Show what would happen, and do nothing.
    #[arg(long)]
    dry_run: bool,
}

pub(crate) fn generate(Args { file, dry_run }: Args) -> Result<Code> {
    let name = file.display();
    if file.symlink_metadata().is_ok() {
        return Err(Failure::new(Code::Refused, format!("nothing was done: {name} exists"))
            .hint("name another file: backups may need this one"));
    }
    if dry_run {
        print_dry_run(&format!("This writes a new key to {name}"));
        return Ok(Code::Done);
    }
    write(&file)
        .map_err(|error| Failure::new(Code::Failed, format!("could not write {name}")).because(&error))?;
    print_line(&format!(
        "{name} has a new key. Keep a copy apart from the cluster and its backups: without it none can be restored."
    ));
    Ok(Code::Done)
}

fn write(path: &Path) -> io::Result<()> {
    let folder = std::path::absolute(path)?.with_file_name("");
    let mut file = NamedTempFile::new_in(&folder)?;
    writeln!(file, "{}", KeyFormat::Hex.show(&draw::<32>()))?;
    file.persist_noclobber(path)?.sync_all()?;
    File::open(folder)?.sync_all()
}

/// Returns the key in a file, or the one that a shell command prints.
pub(in crate::backup) async fn load(file: Option<&Path>, command: Option<&str>) -> Result<Option<Key>> {
    match (file, command) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => {
            Err(Failure::new(Code::Usage, "the key comes from a file or from a command, and both are named")
                .hint(format!("look at {KEY_FILE_VARIABLE} and {KEY_COMMAND_VARIABLE}")))
        }
        (Some(path), None) => {
            let (name, mut bytes) = (path.display().to_string(), Vec::new());
            File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)).map_err(
                |error| {
                    Failure::new(Code::Usage, format!("could not read the key file {name}")).because(&error)
                },
            )?;
            key_in(&name, &bytes).map(Some)
        }
        (None, Some(command)) => printed_by(command).await.map(Some),
    }
}

/// The command line may have a secret, so no message quotes it. A key service that fails may be back soon, so that is no mistake of usage.
async fn printed_by(line: &str) -> Result<Key> {
    let failed = |text: &str| Failure::new(Code::Failed, format!("the key command {text}"));
    let mut command = Command::new("sh");
    command.args(["-c", line]).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let ended = timeout(COMMAND_TIMEOUT, async { command.spawn()?.wait_with_output().await }).await;
    let ended = ended
        .map_err(|_| failed("has not ended within a minute"))?
        .map_err(|error| failed("cannot be run").because(&error))?;
    if !ended.status.success() {
        return Err(failed(&format!("has failed, with {}", ended.status)));
    }
    let secret = parse(&ended.stdout)
        .ok_or_else(|| failed("has printed no key: that is 32 bytes, raw, hexadecimal or in Base64"))?;
    Ok(Key::new(&secret, draw))
}

fn key_in(name: &str, bytes: &[u8]) -> Result<Key> {
    let secret = parse(bytes).ok_or_else(|| {
        let failure = Failure::new(Code::Usage, format!("{name} has no key: that is 32 random bytes, as they are, in 64 hexadecimal digits, or in Base64"))
            .hint("`sheaf backup keygen FILE` writes one");
        match input::text(bytes) {
            Ok(_) => failure,
            Err(error) => failure.because(&error),
        }
    })?;
    Ok(Key::new(&secret, draw))
}

fn parse(bytes: &[u8]) -> Option<[u8; 32]> {
    // A text of this length is a password, or a part of a key.
    if bytes.len() == 32 && !str::from_utf8(bytes).is_ok_and(|text| !text.trim().contains(char::is_control)) {
        return bytes.try_into().ok();
    }
    let text: String = input::text(bytes).ok()?.split_whitespace().collect();
    KeyFormat::Hex.parse(&text).or_else(|_| STANDARD.decode(&text)).ok()?.try_into().ok()
}

fn draw<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the kernel gives random bytes");
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_the_same_however_it_is_saved_and_a_password_is_none() {
        let digits = "ab".repeat(32);
        let wide = format!("\u{feff}{digits}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let texts = [format!("\u{feff} {}\r\n\n", digits.to_uppercase()), STANDARD.encode([0xab; 32])];
        for file in texts.map(String::into_bytes).into_iter().chain([wide, vec![0xab; 32]]) {
            assert_eq!(parse(&file), Some([0xab; 32]), "{file:?}");
        }
        for file in ["", "correct horse battery staple 32\n", &digits[..32], &digits[2..], &digits.repeat(2)]
        {
            assert_eq!(parse(file.as_bytes()), None, "{file}");
        }
    }
}
