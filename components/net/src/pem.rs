//! PEM files, as editors and shells save them.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use crate::Flaw;

/// Reads a PEM file. The text has plain line ends, and neither indentation nor byte order marks, which parsers refuse.
pub fn read_pem(path: &Path) -> Result<String, Flaw> {
    let bytes = fs::read(path).map_err(|error| Flaw::of_file(path, error))?;
    text_of(&bytes).map_err(|cause| Flaw::of_file(path, cause))
}

/// Reads a key that only its owner, and at most a group, can read.
pub fn read_key(path: &Path) -> Result<Vec<u8>, Flaw> {
    if fs::metadata(path).map_err(|error| Flaw::of_file(path, error))?.permissions().mode() & 0o027 != 0 {
        return Err(Flaw::of_file(
            path,
            format!(
                "others can read or change this key: run `chmod 600 {}`, or give its Secret the mode 0440",
                path.display()
            ),
        ));
    }
    read_pem(path).map(String::into_bytes)
}

fn text_of(bytes: &[u8]) -> Result<String, String> {
    if matches!(bytes, [0x30, 0x81..=0x83, ..]) {
        return Err("it is DER, and not PEM: convert it with `openssl`".to_owned());
    }
    // Files that were joined have a mark before each part.
    let text =
        input::text(bytes).map_err(|error| error.to_string())?.replace('\u{feff}', "").replace("\r\n", "\n");
    if text.trim().is_empty() {
        return Err("it is empty".to_owned());
    }
    Ok(text.split_terminator(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEM: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

    #[test]
    fn marks_line_ends_and_indentation_make_no_difference() {
        let forms = [
            format!("\u{feff}{PEM}"),
            PEM.replace('\n', "\r\n"),
            PEM.replace('\n', "\r"),
            PEM.replace("\nA", " \n  A"),
        ];
        for form in forms {
            assert_eq!(text_of(form.repeat(2).trim_end().as_bytes()), Ok(PEM.repeat(2)), "{form:?}");
        }
    }

    #[test]
    fn another_encoding_is_named() {
        for (bytes, cause) in [(&b"gr\xfcn"[..], "encoding"), (b"\x30\x82\x01\x00", "DER"), (b"\n", "empty")]
        {
            assert!(text_of(bytes).is_err_and(|error| error.contains(cause)), "{cause}");
        }
    }
}
