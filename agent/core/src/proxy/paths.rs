//! Finds paths that an application could read differently from the proxy.
//!
//! The proxy matches a path as it is written, and passes it on unchanged. Applications decode it
//! once or twice, merge slashes, ignore case, or cut off `;parameters`, in any order. No normal
//! form fits all of them. But a path can get from one route to another in only two ways: upwards
//! with a dot segment, or downwards with another spelling of a segment.

use common::domains::RoutePath;
use std::borrow::Cow;

/// A path that is encoded more often is refused.
const DECODINGS_MAX: usize = 3;
const SEPARATORS: [char; 2] = ['/', '\\'];
/// Some applications ignore the rest of a segment after these.
const SEGMENT_ENDS: [char; 3] = [';', '?', '#'];
/// The distance of the fullwidth forms from ASCII, to which Unicode normalization maps them.
const FULLWIDTH_OFFSET: u32 = 0xfee0;

/// Whether any reading of the path has a dot segment, or a character that could end it early.
pub(super) fn may_traverse(path: &str) -> bool {
    let Some(decoded) = decode(path) else {
        return true;
    };

    decoded.split(SEPARATORS).any(|segment| {
        let name = segment.split(SEGMENT_ENDS).next().unwrap_or_default();
        matches!(name.trim(), "." | "..")
    })
}

/// Whether a path is not written as one of the route, but could be read as one.
///
/// The first segment that differs decides, so all others may have any spelling.
pub(super) fn resembles(path: &str, route: &RoutePath) -> bool {
    let segments = path.trim_suffix('/').split('/');
    let mut pairs = segments.zip(route.as_str().split('/'));
    let Some((given, expected)) = pairs.find(|(given, expected)| given != expected) else {
        return false;
    };
    let Some((given, expected)) = decode(given).zip(decode(expected)) else {
        return true;
    };

    // Without a name, the segment may vanish, and any later one may take its place.
    let given = given.trim_start();
    if given.is_empty() || given.starts_with(SEPARATORS) || given.starts_with(SEGMENT_ENDS) {
        return true;
    }

    // `admin;x` and `admin.json` may mean `admin`, but `admins` does not.
    let continues_name = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_');
    given
        .strip_prefix(&*expected)
        .is_some_and(|rest| !rest.starts_with(continues_name))
}

/// Returns the most lenient reading of a text, in lower case. `None` means that it has a control
/// character, or an encoding that no browser sends.
fn decode(text: &str) -> Option<Cow<'_, str>> {
    let is_plain = |it: u8| it.is_ascii_graphic() && !it.is_ascii_uppercase() && it != b'%';
    if text.bytes().all(is_plain) {
        return Some(Cow::Borrowed(text));
    }

    let mut bytes = text.as_bytes().to_vec();
    for _ in 0..DECODINGS_MAX {
        bytes = percent_decode(&bytes);
    }
    if percent_decode(&bytes) != bytes || bytes.iter().any(u8::is_ascii_control) {
        return None;
    }

    // Some decoders skip bytes that are not UTF-8, and some read `%u002e` as a dot.
    let characters = bytes.utf8_chunks().flat_map(|it| it.valid().chars());
    let decoded: String = characters.filter_map(fold).collect();
    (!decoded.contains("%u00")).then_some(Cow::Owned(decoded))
}

fn percent_decode(mut rest: &[u8]) -> Vec<u8> {
    let digit = |it: &u8| char::from(*it).to_digit(16);
    let mut decoded = Vec::with_capacity(rest.len());

    while let [first, after_first @ ..] = rest {
        if let [b'%', high, low, after_escape @ ..] = rest
            && let Some((high, low)) = digit(high).zip(digit(low))
        {
            decoded.push((high * 16 + low) as u8);
            rest = after_escape;
        } else {
            decoded.push(*first);
            rest = after_first;
        }
    }
    decoded
}

/// Maps the variants of a letter to one of them. By way of upper case, `ı` becomes `i`.
fn fold(character: char) -> Option<char> {
    let narrow = match character {
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(character) - FULLWIDTH_OFFSET)?,
        _ => character,
    };
    narrow.to_uppercase().flat_map(char::to_lowercase).next()
}
