//! A real terminal (tmux) with a shell on a simulated host.

use crate::cluster::WAIT_LIMIT;
use crate::hosts::{Host, Lab, binary};

#[derive(Debug)]
pub struct Terminal<'a>(&'a Lab, &'a Host);

impl<'a> Terminal<'a> {
    pub fn open(lab: &'a Lab, host: &'a Host, (columns, rows): (u16, u16)) -> Terminal<'a> {
        let terminal = Terminal(lab, host);
        let skep = binary("skep");
        let folder = skep
            .parent()
            .expect("a program has a parent folder")
            .display();
        let shell = format!("PATH={folder}:$PATH; cd /root; PS1='client> ' exec sh");
        let columns = columns.to_string();
        let rows = rows.to_string();
        terminal.tmux(&["new-session", "-d", "-x", &columns, "-y", &rows, &shell]);
        terminal.expect("client>");
        terminal
    }

    pub fn tmux(&self, arguments: &[&str]) -> String {
        self.1
            .run(
                &[
                    &["env", "SHELL=/bin/sh", "tmux", "-S", "/run/tmux"],
                    arguments,
                ]
                .concat(),
            )
            .ok()
    }

    pub fn enter(&self, line: &str) {
        self.tmux(&["send-keys", line, "Enter"]);
    }

    pub fn screen(&self) -> String {
        let screen = self.tmux(&["capture-pane", "-p", "-J"]);
        screen
            .lines()
            .map(str::trim_end)
            .collect::<Vec<_>>()
            .join("\n")
    }

    /// Waits until the screen ends with these lines.
    pub fn expect(&self, text: &str) {
        self.wait_for(text, |it| it.ends_with(text));
    }

    pub fn wait_for(&self, what: &str, condition: impl Fn(&str) -> bool) {
        let what = format!("{what:?} on the screen");
        self.0
            .wait_for(&what, WAIT_LIMIT, || condition(&self.screen()));
    }
}
