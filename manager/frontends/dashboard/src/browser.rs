//! Names the browser of a login, so that its user can find the lost phone in a list.

/// Words in a `User-Agent`, and what they mean. The first match counts, because Edge also calls
/// itself Chrome, and Chrome calls itself Safari.
const BROWSERS: [(&str, &str); 6] = [
    ("Edg", "Edge"),
    ("Firefox", "Firefox"),
    ("FxiOS", "Firefox"),
    ("Chrome", "Chrome"),
    ("CriOS", "Chrome"),
    ("Safari", "Safari"),
];
const SYSTEMS: [&str; 6] = ["Android", "iPhone", "iPad", "Windows", "Mac", "Linux"];

/// Returns only words of our own, so a visitor can put nothing into a user's terminal.
pub(crate) fn describe(user_agent: &str) -> String {
    let browser = BROWSERS.iter().find(|(it, _)| user_agent.contains(it));
    let browser = browser.map_or("unknown", |(_, name)| name);

    match SYSTEMS.iter().find(|it| user_agent.contains(**it)) {
        Some(system) => format!("{browser} on {system}"),
        None => browser.to_owned(),
    }
}
