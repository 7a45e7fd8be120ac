//! The watchdog's client of the Docker API: removes and kills containers where signals from the
//! watchdog itself are not enough.

use agent_core::container::ContainerId;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::{os::unix::net::UnixStream, path::Path, time::Duration};

/// The limit is short, because other containers wait to be killed in the meantime.
const LIMIT: Duration = Duration::from_millis(1_000);

/// Removes the container, so that a pending request to start it fails.
pub(super) fn remove(socket: &Path, container: &ContainerId) -> io::Result<()> {
    match send(socket, &format!("DELETE /containers/{container}?force=1"))? {
        // Removed, or no such container.
        200..=299 | 404 => Ok(()),
        status => Err(io::Error::other(format!("the engine answered {status}"))),
    }
}

pub(super) fn kill(socket: &Path, container: &ContainerId) -> io::Result<()> {
    match send(socket, &format!("POST /containers/{container}/kill"))? {
        // Killed, no such container, or not running.
        200..=299 | 404 | 409 => Ok(()),
        status => Err(io::Error::other(format!("the engine answered {status}"))),
    }
}

/// Sends a request without a body, and returns the status code of the response.
fn send(socket: &Path, request: &str) -> io::Result<u16> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.set_write_timeout(Some(LIMIT))?;

    // The request is sent in one write, because the server may respond after its first read.
    let headers = "Host: docker\r\nConnection: close\r\nContent-Length: 0";
    stream.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())?;

    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    let status = line.split(' ').nth(1).and_then(|it| it.parse().ok());
    status.ok_or_else(|| io::Error::other("the engine's response is malformed"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read as _;
    use std::os::unix::net::UnixListener;

    #[test]
    fn requests_and_responses() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("engine.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let answers = ["204 No Content", "404 Not Found", "409 Conflict", "500 Oh"];
        let engine = std::thread::spawn(move || {
            let requests = answers.map(|answer| {
                let (mut stream, _) = listener.accept().unwrap();
                let mut request = [0; 1_024];
                let length = stream.read(&mut request).unwrap();
                write!(stream, "HTTP/1.1 {answer}\r\n\r\n").unwrap();
                String::from_utf8_lossy(&request[..length])
                    .lines()
                    .next()
                    .unwrap()
                    .to_owned()
            });
            requests.to_vec()
        });
        let id = ContainerId("c1".to_owned());
        assert!(remove(&socket, &id).is_ok());
        assert!(remove(&socket, &id).is_ok());
        assert!(kill(&socket, &id).is_ok());
        assert!(remove(&socket, &id).is_err());
        let requests = engine.join().unwrap();
        assert_eq!(requests[0], "DELETE /containers/c1?force=1 HTTP/1.1");
        assert_eq!(requests[2], "POST /containers/c1/kill HTTP/1.1");
    }
}
