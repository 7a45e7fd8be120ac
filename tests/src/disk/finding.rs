//! What `diskload` reports to the test that has started it.

use anyhow::bail;

/// The result of opening and checking a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    Intact,
    /// An acknowledged write is missing, or there is data that was never written.
    LostWrites(String),
    /// The database reports damage.
    NotOpened(String),
}

impl Finding {
    /// The exit code for this result. The text is printed to standard error.
    pub fn code(&self) -> u8 {
        match self {
            Finding::Intact => 0,
            Finding::LostWrites(_) => 10,
            Finding::NotOpened(_) => 11,
        }
    }

    pub(super) fn from_code(code: Option<i32>, text: String) -> anyhow::Result<Finding> {
        match code {
            Some(0) => Ok(Finding::Intact),
            Some(10) => Ok(Finding::LostWrites(text)),
            Some(11) => Ok(Finding::NotOpened(text)),
            _ => bail!("diskload exited with {code:?}: {text}"),
        }
    }
}
