//! The names under which the cluster stores the files of relative paths.

use common::name::NAME_LENGTH_MAX;
use common::{IdGen, Name};

const HASH_DIGITS: usize = 8;

/// Returns `shop_nginx.conf` for `./nginx.conf`. If the path does not fit into a name as it is, a
/// hash keeps it apart from similar ones.
pub(super) fn of_path(stack: &Name, path: &str) -> Name {
    let plain = format!("{stack}_{}", path.trim_prefix("./"));
    if let Ok(name) = plain.parse() {
        return name;
    }

    let allowed = |it: char| {
        if it.is_ascii_alphanumeric() || matches!(it, '_' | '.') {
            it
        } else {
            '-'
        }
    };
    let length_max = NAME_LENGTH_MAX - HASH_DIGITS - 1;
    let readable: String = plain.chars().map(allowed).take(length_max).collect();

    let mix = |hash: u64, byte: u8| IdGen::from_seed(hash ^ u64::from(byte)).next_u64();
    let hash = plain.bytes().fold(0, mix) >> 32;
    let name = format!("{readable}-{hash:0HASH_DIGITS$x}").parse();
    name.expect("it begins like the stack's name, ends with a digit, and has no other characters")
}
