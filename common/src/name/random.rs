//! Random names for services that are created without a name.

use crate::Name;

const ADJECTIVES: [&str; 64] = [
    "amber", "bold", "brave", "bright", "brisk", "busy", "calm", "clever", "cosy", "curious",
    "daring", "deft", "eager", "early", "earnest", "fair", "fleet", "fond", "gentle", "glad",
    "golden", "grand", "happy", "hardy", "honest", "humble", "jolly", "keen", "kind", "lively",
    "loyal", "lucid", "lucky", "mellow", "merry", "mild", "modest", "neat", "nimble", "noble",
    "patient", "placid", "plucky", "polite", "proud", "quick", "quiet", "rapid", "ready", "serene",
    "sharp", "silent", "sleek", "smart", "steady", "sturdy", "sunny", "swift", "tidy", "vivid",
    "warm", "wise", "witty", "zesty",
];

const NOUNS: [&str; 64] = [
    "acorn", "alder", "aster", "badger", "beech", "birch", "bloom", "bramble", "brook", "buzzard",
    "clover", "comb", "crane", "crocus", "daisy", "drone", "elm", "falcon", "fern", "finch",
    "forager", "fox", "garden", "hazel", "heath", "heather", "heron", "hive", "honey", "hornet",
    "iris", "ivy", "jay", "lark", "lavender", "linden", "lynx", "maple", "marten", "meadow",
    "nectar", "nettle", "oak", "orchard", "otter", "owl", "petal", "pollen", "poppy", "queen",
    "raven", "robin", "rowan", "sage", "skylark", "sparrow", "sprout", "swarm", "thistle", "thyme",
    "tulip", "violet", "willow", "wren",
];

pub fn random_name(random: u64) -> Name {
    // Each list has 64 words, so six bits select one.
    let adjective = ADJECTIVES[(random & 63) as usize];
    let noun = NOUNS[((random >> 6) & 63) as usize];

    let text = format!("{adjective}_{noun}");
    text.parse()
        .expect("letters and an underscore are a valid name")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_names_are_valid_and_unique() {
        let names: std::collections::BTreeSet<Name> = (0..64 * 64).map(random_name).collect();
        assert_eq!(names.len(), 64 * 64);
        assert_eq!(random_name(u64::MAX).as_str(), "zesty_wren");
    }
}
