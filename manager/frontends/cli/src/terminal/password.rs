//! Asks for the password that sudo needs on another machine.

use client::{Destination, PasswordQuestion};
use console::Term;

/// Without a terminal there is no answer, and the client's error has the alternatives.
pub(crate) fn ask(destination: &Destination, question: PasswordQuestion) -> Option<String> {
    let terminal = Term::stderr();
    if !terminal.is_term() {
        return None;
    }

    let subject = format!("[sudo] password for {}", destination.login());
    let prompt = match question {
        PasswordQuestion::First => format!("{subject}: "),
        PasswordQuestion::AnotherMachine => format!("{subject} (Enter for the previous one): "),
        PasswordQuestion::Again => format!("Sorry, try again.\n{subject}: "),
    };

    terminal.write_str(&prompt).ok()?;
    terminal.read_secure_line().ok()
}
