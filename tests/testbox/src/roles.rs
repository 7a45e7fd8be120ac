//! Stand-ins for the programs of the test stacks, such as a database, a web app and a client.
//!
//! They are healthy as soon as the file [`HEALTHY`] exists.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

pub(crate) const USAGE: &str = "
  store [--dir DIR] [--every MS]
                         print the number of rows in DIR (default: $PGDATA), then write and sync a
                         new row every MS (default: 100)
  posts | comments --port PORT
                         the same as http
  bus --to HOST:PORT…    answer on port 4005 with the answers of other web servers
  migrate                print the permissions and owner of the secret db_password
  --check                exit with 0 if store, posts, comments or bus is healthy here, else with 1
  visits PORT STORE      the same as http, but with the count of the web server STORE
  watch URL MS           print the answer of a web server every MS
  request URL --append PATH
                         send a request to a web server, and append its answer to a file";
const ROWS: &str = "rows";
const ROW_PERIOD_MS: &str = "100";
const SECRET: &str = "/run/secrets/db_password";
const HEALTHY: &str = "/tmp/healthy";
const PORT_OF_BUS: u16 = 4005;

/// Runs a command of this module. `None` if the command is unknown.
pub(crate) fn act(words: &[&str]) -> io::Result<Option<u8>> {
    match *words {
        ["store", ref flags @ ..] => store(flags)?,
        ["posts" | "comments", "--port", port] => {
            set_healthy()?;
            crate::serve(crate::number(port), crate::greeting)?;
        }
        ["bus", ref targets @ ..] => bus(targets)?,
        ["migrate"] => {
            writeln!(
                io::stdout(),
                "migrates with a password of {}",
                crate::stat(SECRET)?
            )?;
        }
        ["--check"] => return Ok(Some(u8::from(!std::fs::exists(HEALTHY)?))),
        ["visits", port, store] => {
            let store = store.to_owned();
            crate::serve(crate::number(port), move || visit(&store))?;
        }
        ["watch", url, every] => watch(url, crate::milliseconds(every))?,
        ["request", url, "--append", path] => request(url, path)?,
        _ => return Ok(None),
    }
    Ok(Some(0))
}

fn set_healthy() -> io::Result<()> {
    // The image may contain no folders.
    std::fs::create_dir_all(Path::new(HEALTHY).parent().unwrap_or(Path::new("/")))?;
    std::fs::write(HEALTHY, [])
}

fn flag(flags: &[&str], name: &str) -> Option<String> {
    let at = flags.iter().position(|it| *it == name)?;
    flags.get(at + 1).map(|&it| it.to_owned())
}

fn store(flags: &[&str]) -> io::Result<()> {
    let folder = flag(flags, "--dir").or_else(|| std::env::var("PGDATA").ok());
    let folder = folder.ok_or_else(|| io::Error::other("no --dir and no PGDATA"))?;
    let every = flag(flags, "--every");
    let every = crate::milliseconds(every.as_deref().unwrap_or(ROW_PERIOD_MS));
    let (mut rows, mut count) = open(Path::new(&folder))?;
    writeln!(io::stdout(), "{count} rows")?;
    set_healthy()?;
    loop {
        count += 1;
        writeln!(rows, "row {count}")?;
        rows.sync_data()?;
        sleep(every);
    }
}

/// Opens the file and counts its rows. Removes an incomplete row, left by a power cut.
fn open(folder: &Path) -> io::Result<(File, usize)> {
    std::fs::create_dir_all(folder)?;
    let path = folder.join(ROWS);
    let file = OpenOptions::new().create(true).append(true).open(&path)?;
    File::open(folder)?.sync_all()?;
    let found = std::fs::read(&path)?;
    let whole = found
        .iter()
        .rposition(|it| *it == b'\n')
        .map_or(0, |it| it + 1);
    file.set_len(whole as u64)?;
    Ok((
        file,
        found[..whole].iter().filter(|it| **it == b'\n').count(),
    ))
}

fn bus(words: &[&str]) -> io::Result<()> {
    let targets: Vec<String> = words
        .iter()
        .filter(|it| **it != "--to")
        .map(|&it| it.to_owned())
        .collect();
    set_healthy()?;
    crate::serve(PORT_OF_BUS, move || {
        let answer = |it: &String| match crate::fetch(it) {
            Ok(body) => format!("{it} {}\n", body.trim_end()),
            Err(error) => format!("{it} {error}\n"),
        };
        targets.iter().map(answer).collect()
    })
}

/// Sends only one request, because tests count all failures.
fn visit(store: &str) -> String {
    let counted = crate::fetch(store);
    match counted.as_deref().map(|it| it.trim_end().rsplit_once('/')) {
        Ok(Some((_, count))) => format!("{}/-/{count}\n", crate::hostname()),
        Ok(None) => "invalid answer of the store\n".to_owned(),
        Err(error) => format!("no store: {error}\n"),
    }
}

fn watch(url: &str, every: Duration) -> io::Result<()> {
    loop {
        match crate::fetch(url.trim_start_matches("http://")) {
            Ok(body) => writeln!(io::stdout(), "{}", body.trim_end())?,
            Err(error) => writeln!(io::stdout(), "no answer: {error}")?,
        }
        sleep(every);
    }
}

fn request(url: &str, path: &str) -> io::Result<()> {
    let began = Instant::now();
    let outcome = crate::fetch(url.trim_start_matches("http://"));
    let took: Duration = began.elapsed();
    let line = match outcome {
        Ok(body) => format!("{url} {} ms {}\n", took.as_millis(), body.trim_end()),
        Err(error) => format!("{url} {} ms {error}\n", took.as_millis()),
    };
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)?
        .write_all(line.as_bytes())
}
