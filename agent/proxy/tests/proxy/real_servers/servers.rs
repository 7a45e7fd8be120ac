//! Web servers with the same pages: a public one, private ones, and one that names its client.
//!
//! They have lenient settings, and their applications read requests as carelessly as some
//! frameworks do.

use crate::world::soon;
use std::fs::{self, Permissions};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Child, Command};
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::TcpStream;

pub(super) const PUBLIC: &str = "the public page";
pub(super) const PRIVATE: &str = "the private page";
pub(super) const PRIVATE_PAGES: &str = "/admin/page /api/keys/page";

/// The names of the servers, and commands that run each as a single process.
pub(super) const COMMANDS: [(&str, &str); 6] = [
    ("nginx", "/usr/sbin/nginx -p . -e stderr -c nginx.conf"),
    (
        "Apache with PHP",
        "/usr/sbin/apache2 -X -d @DIR -f apache.conf",
    ),
    ("PHP's own server", "php -S 127.0.0.1:@PORT -t www"),
    ("Flask", "/usr/bin/python3 app.py"),
    ("busybox", "busybox httpd -f -p 127.0.0.1:@PORT -h www"),
    ("Node.js", "node app.js"),
];

const IDENTITY_VARIABLES: &str = "HTTP_REMOTE_USER HTTP_REMOTE_GROUPS HTTP_X_REAL_IP \
    HTTP_X_FORWARDED_FOR HTTP_X_FORWARDED_USER HTTP_X_AUTH_REQUEST_EMAIL HTTP_X_WEBAUTH_USER \
    HTTP_TRUE_CLIENT_IP";

const NGINX: &str = r#"
daemon off; master_process off; pid nginx.pid; events {}
http {
    access_log off; underscores_in_headers on; ignore_invalid_headers off;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp;
    uwsgi_temp_path temp; scgi_temp_path temp;
    server {
        listen 127.0.0.1:@PORT;
        root www;
        location /cgi-bin/identity { return 200 "@VALUES"; }
    }
}"#;

const APACHE: &str = "
LoadModule mpm_prefork_module /usr/lib/apache2/modules/mod_mpm_prefork.so
LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
LoadModule alias_module /usr/lib/apache2/modules/mod_alias.so
LoadModule dir_module /usr/lib/apache2/modules/mod_dir.so
Include /etc/apache2/mods-available/php*.load
Listen 127.0.0.1:@PORT
ServerName a.example
User www-data
Group www-data
PidFile apache.pid
ErrorLog log
KeepAlive Off
DocumentRoot www
AllowEncodedSlashes On
MergeTrailers On
Alias /cgi-bin/identity @DIR/www/index.php
FallbackResource /index.php
<Files index.php>
    SetHandler application/x-httpd-php
</Files>
";

const PHP: &str = r#"<?php
foreach (explode(' ', '@NAMES') as $name) echo $_SERVER[$name] ?? '', ' ';

$target = $_SERVER['HTTP_X_ORIGINAL_URL'] ?? $_SERVER['HTTP_X_REWRITE_URL'] ?? $_SERVER['REQUEST_URI'];
$file = __DIR__ . urldecode(urldecode(parse_url($target, PHP_URL_PATH) ?? ''));
if (is_file($file)) readfile($file);
"#;

const FLASK: &str = "
from flask import Flask, request
app = Flask(__name__, static_folder='www', static_url_path='')

@app.route('/cgi-bin/identity')
def identity():
    return ' '.join(request.environ.get(name, '') for name in '@NAMES'.split())

app.run('127.0.0.1', @PORT)
";

const NODE: &str = "
const fs = require('fs');

function page(request) {
  if (request.url == '/cgi-bin/identity') {
    const headers = {...request.headers, ...request.trailers};
    const names = '@NAMES'.toLowerCase().replaceAll('http_', '').replaceAll('_', '-');
    return names.split(' ').map(name => headers[name]).join(' ');
  }

  const path = new URL(request.url, 'http://a.example').pathname.replace(/;[^/]*/g, '');
  return fs.readFileSync('www' + decodeURIComponent(path).normalize('NFKC').toLowerCase());
}

require('http').createServer((request, response) => request.resume().on('end', () => {
  try { response.end(page(request)); } catch { response.writeHead(404).end(); }
})).listen(@PORT, '127.0.0.1');
";

const CGI: &str = r#"#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n%s' "@VALUES"
"#;

pub(super) struct WebServer {
    pub(super) address: SocketAddr,
    process: Child,
    folder: TempDir,
}

impl WebServer {
    pub(super) async fn start(command: &str) -> WebServer {
        let free = TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr());
        let address = free.expect("a port is free");
        let folder = TempDir::new().expect("there is a temporary folder");
        let fill = |text: &str| {
            text.replace("@PORT", &address.port().to_string())
                .replace("@DIR", &folder.path().to_string_lossy())
                .replace("@NAMES", IDENTITY_VARIABLES)
                .replace("@VALUES", &IDENTITY_VARIABLES.replace("HTTP_", "$HTTP_"))
        };
        let write = |name: &str, text: &str| {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().expect("it is in a folder")).expect("it is writable");
            fs::write(&path, fill(text)).expect("it is writable");
            fs::set_permissions(&path, Permissions::from_mode(0o755)).expect("it exists");
        };

        write("nginx.conf", NGINX);
        write("apache.conf", APACHE);
        write("app.py", FLASK);
        write("app.js", NODE);
        write("www/index.php", PHP);
        write("www/share/page", PUBLIC);
        for page in PRIVATE_PAGES.split(' ') {
            write(&format!("www{page}"), PRIVATE);
        }
        // PHP's own server would send the script instead of running `index.php`.
        if command.starts_with("busybox") {
            write("www/cgi-bin/identity", CGI);
        }

        let process = Command::new("sh")
            .args(["-c", &format!("exec {} >>log 2>&1", fill(command))])
            .current_dir(&folder)
            .spawn()
            .expect("there is a shell");
        let mut server = WebServer {
            address,
            process,
            folder,
        };
        soon(server.wait_until_it_listens()).await;
        server
    }

    async fn wait_until_it_listens(&mut self) {
        while TcpStream::connect(self.address).await.is_err() {
            if let Ok(Some(status)) = self.process.try_wait() {
                let log = fs::read_to_string(self.folder.path().join("log"));
                panic!("the server has ended with {status}: {log:?}");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

impl Drop for WebServer {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
