//! The images of one test, which hold a small web server. They are removed with their containers after the test.

use crate::harness::booted::{docker, has_docker};
use crate::harness::{available, exists};
use crate::support::{TempDir, run};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The label of everything that a test has made.
const OWNER: &str = "villein-test";

/// A web server that finishes its requests when it is stopped. `HUP` turns `/health` on or off, and `USR2` crashes it.
/// With `SLOW`, it goes on serving after `TERM` until `USR1`.
const SERVER: &str = r#"
finish() { kill $server; while pidof httpd; do sleep 0.05; done; exit 0; }
[ "$SLOW" ] || trap finish TERM
trap finish USR1
trap 'exit 3' USR2
trap 'rm /www/health || touch /www/health' HUP
[ "$UNHEALTHY" ] || touch /www/health
httpd -f -p 80 -h /www & server=$!
while :; do sleep 1000 & wait $!; done
"#;

/// The answer takes a moment, so that a client always has a request in flight and still costs little.
const PAGE: &str = "sleep 0.05; printf 'Content-Type: text/plain\\r\\n\\r\\n%s' ${NAME:-$HOSTNAME}";

pub(crate) fn can_run() -> bool {
    let busybox = Path::new("/bin/busybox").exists() && exists("tar");
    has_docker() && available("/bin/busybox (Debian's package `busybox-static`)", busybox)
}

pub(crate) struct Images {
    /// Of the images, and the prefix of the containers' names.
    pub(crate) name: String,
    all: Vec<String>,
    dir: TempDir,
}

impl Images {
    /// `number` is unique to the test.
    pub(crate) fn new(number: u8) -> Images {
        let (name, dir) = (format!("villein-{}-d{number}", std::process::id()), TempDir::new("images"));
        for directory in ["root/bin", "root/www/cgi-bin"] {
            fs::create_dir_all(dir.path(directory)).expect("the directory is writable");
        }
        fs::copy("/bin/busybox", dir.path("root/bin/busybox")).expect("there is room");
        for program in ["sh", "httpd", "sleep", "pidof", "rm", "touch", "test", "wget"] {
            symlink("busybox", dir.path("root/bin").join(program)).expect("the directory is writable");
        }
        dir.script("root/bin/server", SERVER);
        dir.script("root/www/cgi-bin/name", PAGE);
        let mut images = Images { name, all: Vec::new(), dir };
        images.import("plain", &[]);
        images
    }

    /// The image without further labels.
    pub(crate) fn plain(&self) -> &str {
        &self.all[0]
    }

    /// The label that all containers of these images inherit.
    pub(super) fn label(&self) -> String {
        format!("{OWNER}={}", self.name)
    }

    /// Makes an image with these labels, and returns its name.
    pub(crate) fn import(&mut self, tag: &str, labels: &[&str]) -> String {
        let changes: Vec<String> = labels.iter().map(|label| format!("LABEL {label}")).collect();
        self.import_with(tag, &changes, &[])
    }

    /// Makes an image that runs a program of this machine.
    pub(super) fn import_program(&mut self, tag: &str, program: &str) -> String {
        // A Go program may need the dynamic loader without any library, and `ldd` then lists nothing.
        let libraries = run(Command::new("ldd").args([program, "/bin/sh"])).stdout;
        let paths = libraries.split_whitespace().filter(|word| word.starts_with('/') && !word.ends_with(':'));
        let files = Vec::from_iter(paths.chain([program]).collect::<BTreeSet<_>>());
        let base = self.import_with(&format!("{tag}-base"), &[], &files);
        // Docker 20.10 cannot set a stop signal in an import.
        let file = format!("FROM {base}\nENTRYPOINT [\"{program}\"]\nSTOPSIGNAL SIGINT");
        let image = format!("{}:{tag}", self.name);
        let made =
            run(Command::new("sh").args(["-c", r#"echo "$0" | docker build --tag="$1" -"#, &file, &image]));
        assert_eq!(made.status, Some(0), "{}", made.stderr);
        self.all.push(image.clone());
        image
    }

    /// Has these images, which the test builds, removed with the others.
    pub(super) fn adopt(&mut self, images: impl IntoIterator<Item = String>) {
        self.all.extend(images);
    }

    /// The directory with the files of the plain image.
    pub(crate) fn root(&self) -> PathBuf {
        self.dir.path("root")
    }

    /// Makes an image with these lines of a Dockerfile. It has these `files` of this machine, or else the web server.
    pub(super) fn import_with(&mut self, tag: &str, changes: &[String], files: &[&str]) -> String {
        let (image, owner) = (format!("{}:{tag}", self.name), format!("LABEL {}", self.label()));
        let mut import = Command::new("sh");
        import
            .args(["-c", r#"tar -C "$0" -c ${FILES:+--dereference} ${FILES:-.} | docker import "$@""#])
            .arg(self.root());
        import
            .env("FILES", files.join(" "))
            .args(changes.iter().chain([&owner]).map(|change| format!("--change={change}")));
        let made = run(import.args([r#"--change=CMD ["/bin/server"]"#, "-", &image]));
        assert_eq!(made.status, Some(0), "{}", made.stderr);
        self.all.push(image.clone());
        image
    }
}

impl Drop for Images {
    fn drop(&mut self) {
        let ids = docker(&["ps", "--all", "--quiet", &format!("--filter=label={}", self.label())]).stdout;
        docker(&["rm", "--force"].into_iter().chain(ids.lines()).collect::<Vec<_>>());
        docker(&["image", "rm"].into_iter().chain(self.all.iter().map(String::as_str)).collect::<Vec<_>>());
    }
}
