//! Decrypts files with the programs `sops` and `age`, so that a repository can have its passwords.
//!
//! A file is recognized by its content. Its plain text goes through a pipe, and never to a disk.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use zeroize::Zeroizing;

const AGE_HEADERS: [&[u8]; 2] = [
    b"age-encryption.org/",
    b"-----BEGIN AGE ENCRYPTED FILE-----",
];
/// Each value that SOPS has encrypted begins with this, also the checksum of the file.
const SOPS_VALUE: &str = "ENC[AES256_GCM,data:";
/// The variable with which users name their keys for SOPS. It serves for `age` too.
const KEY_FILE_VARIABLE: &str = "SOPS_AGE_KEY_FILE";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encryption {
    Age,
    /// It has the name that `sops --input-type` has for the format of the file.
    Sops(&'static str),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum DecryptionError {
    #[error("it is encrypted, and needs the program `{program}`: {source}")]
    CannotRun {
        program: &'static str,
        source: io::Error,
    },
    #[error(
        "`{program}` cannot decrypt it (is the key in {KEY_FILE_VARIABLE}, or in `--age-key` of \
         `stack follow`?): {reason}"
    )]
    Failed {
        program: &'static str,
        reason: String,
    },
}

impl Encryption {
    /// One encrypted value is enough, so that none becomes a password if the file is damaged.
    pub(super) fn of(content: &[u8]) -> Option<Encryption> {
        let start = content.trim_ascii_start();
        if AGE_HEADERS.iter().any(|it| start.starts_with(it)) {
            return Some(Encryption::Age);
        }

        let text = str::from_utf8(start).ok()?;
        text.contains(SOPS_VALUE)
            .then(|| Encryption::Sops(sops_format(text)))
    }

    /// Without a `key_file`, the user's own keys are used.
    pub(super) fn decrypt(
        self,
        content: &[u8],
        key_file: Option<&Path>,
    ) -> Result<Zeroizing<Vec<u8>>, DecryptionError> {
        let program = match self {
            Encryption::Age => "age",
            Encryption::Sops(_) => "sops",
        };
        let cannot_run = |source| DecryptionError::CannotRun { program, source };

        let mut command = Command::new(program);
        command.envs(key_file.map(|it| (KEY_FILE_VARIABLE, it)));
        command.arg("--decrypt");
        match self {
            Encryption::Age => command
                .arg("--identity")
                .arg(key_file.map_or_else(age_key_file, Path::to_owned)),
            Encryption::Sops(format) => command
                .args(["--input-type", format, "--output-type", format])
                .arg("/dev/stdin"),
        };

        command.stdin(Stdio::piped());
        command.stdout(Stdio::piped());
        command.stderr(Stdio::piped());
        let mut child = command.spawn().map_err(cannot_run)?;
        let mut input = child.stdin.take().expect("it is a pipe");

        let output = std::thread::scope(|scope| {
            // A program that stops reading has failed, and says why.
            scope.spawn(move || drop(input.write_all(content)));
            child.wait_with_output()
        });
        let output = output.map_err(cannot_run)?;

        let plaintext = Zeroizing::new(output.stdout);
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            let reason = errors.lines().next().unwrap_or_default().to_owned();
            return Err(DecryptionError::Failed { program, reason });
        }
        Ok(plaintext)
    }
}

/// SOPS itself goes by the ending of the name, which files such as `.env.production` lack.
fn sops_format(text: &str) -> &'static str {
    if let Ok(serde_json::Value::Object(keys)) = serde_json::from_str(text) {
        // A file of any other format is wrapped in JSON.
        let is_wrapped = keys.len() == 2 && keys.get("data").is_some_and(|it| it.is_string());
        return if is_wrapped { "binary" } else { "json" };
    }

    if text.lines().any(|it| it == "sops:") {
        "yaml"
    } else if text.lines().any(|it| it == "[sops]") {
        "ini"
    } else {
        "dotenv"
    }
}

fn age_key_file() -> PathBuf {
    if let Some(named) = std::env::var_os(KEY_FILE_VARIABLE) {
        return named.into();
    }

    let home = std::env::var_os("HOME").unwrap_or_default();
    Path::new(&home).join(".config/sops/age/keys.txt")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encrypted_files_are_recognized_by_their_content() {
        use Encryption::{Age, Sops};

        for (text, expected) in [
            ("PASSWORD=hunter2", None),
            ("age-encryption.org/v1\n", Some(Age)),
            ("\n-----BEGIN AGE ENCRYPTED FILE-----\n", Some(Age)),
            ("PASSWORD=VALUE\nsops_mac=VALUE", Some(Sops("dotenv"))),
            ("PASSWORD=VALUE", Some(Sops("dotenv"))),
            ("password: VALUE\nsops:\n  mac: VALUE", Some(Sops("yaml"))),
            (r#"{"password": "VALUE", "sops": {}}"#, Some(Sops("json"))),
            (r#"{"data": "VALUE", "sops": {}}"#, Some(Sops("binary"))),
        ] {
            let text = text.replace("VALUE", SOPS_VALUE);
            assert_eq!(Encryption::of(text.as_bytes()), expected, "{text}");
        }
    }
}
