//! The web server with the release's files. QEMU starts this program for each connection of a
//! machine, with the connection as its standard input and output.

use std::fs::File;
use std::io::{self, BufRead, Write};
use std::path::Path;

/// Where the machines reach it.
pub(crate) const ADDRESS: &str = "198.51.100.80";
pub(crate) const FLAG: &str = "--serve-request";

pub(crate) fn command(root: &Path) -> String {
    let program = std::env::current_exe().expect("the running program has a path");
    format!("'{}' {FLAG} '{}'", program.display(), root.display())
}

pub(crate) fn serve_request(root: &Path) -> io::Result<()> {
    let mut lines = io::stdin().lock().lines();
    let request = lines.next().transpose()?.unwrap_or_default();
    for header in lines {
        if header?.is_empty() {
            break;
        }
    }

    let path = request.split(' ').nth(1).unwrap_or_default();
    let file_path = root.join(path.trim_start_matches('/'));
    let mut connection = io::stdout().lock();
    if path.contains("..") || !file_path.is_file() {
        connection.write_all(head("404 Not Found", 0).as_bytes())?;
    } else {
        let mut file = File::open(file_path)?;
        connection.write_all(head("200 OK", file.metadata()?.len()).as_bytes())?;
        io::copy(&mut file, &mut connection)?;
    }
    connection.flush()
}

fn head(status: &str, length: u64) -> String {
    format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n")
}
