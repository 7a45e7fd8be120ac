//! `--secret` of `skep image build`: `id=token,src=token.txt` or `id=token,env=TOKEN`.

use super::Invalid;
use super::options::{Options, any};
use common::secret::Secret;
use std::os::unix::ffi::OsStringExt as _;

/// Returns the ID and the content of a secret. As in Docker, the ID is the default variable.
pub(crate) fn parse_build_secret(text: &str) -> Result<(String, Secret), Invalid> {
    let mut options = Options::parse(text)?;
    let id = options.take("id", any)?;
    let from_file = options.take("src|source", |path| std::fs::read(path))?;
    let variable = options.take("env", any)?;
    options.finish("id, src or env")?;

    let id = id.ok_or(Invalid::Expected("id=NAME"))?;
    let from_variable = || std::env::var_os(variable.as_ref().unwrap_or(&id));
    let content = from_file.or_else(|| Some(from_variable()?.into_vec()));
    let content = content.ok_or(Invalid::Expected(
        "src=FILE, or env= with a variable that is set",
    ))?;
    Ok((id, Secret::new(content)))
}
