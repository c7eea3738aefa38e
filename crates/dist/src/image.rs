//! Builds a container image without a registry: the binary of `cargo xtask dist`, glibc, busybox and bash.
//!
//! Everything but the binary comes from Debian packages, which are downloaded if they are not installed. Each build
//! stages its files in a directory of its own, so builds can run in parallel.
//!
//! Invariant: a binary that is older than its sources never gets into an image.

use crate::platform::Platform;
use crate::tools;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

/// Files that the image takes from one Debian package.
struct Part {
    package: &'static str,
    /// Source and destination of each file, relative to the root directory.
    files: Vec<(String, String)>,
}

const LIBRARIES: [&str; 9] = [
    "libc.so.6",
    "libm.so.6",
    // Merged into libc in glibc 2.34, but a binary linked against an older one still requests them.
    "libpthread.so.0",
    "libdl.so.2",
    "librt.so.1",
    "libutil.so.1",
    // Name resolution.
    "libresolv.so.2",
    "libnss_files.so.2",
    "libnss_dns.so.2",
];

fn parts(platform: Platform) -> [Part; 3] {
    let libraries = LIBRARIES.map(|name| format!("{}/{name}", platform.library_dir()));
    let glibc = libraries.into_iter().chain([platform.loader.to_owned()]);
    [
        Part { package: "busybox-static", files: vec![("bin/busybox".into(), "bin/busybox".into())] },
        Part { package: "bash-static", files: vec![("bin/bash-static".into(), "bin/bash".into())] },
        Part { package: "libc6", files: glibc.map(|path| (path.clone(), path)).collect() },
    ]
}

/// Builds the image with these tags, or as `villein:VERSION` and `villein:latest`.
///
/// # Errors
/// Names what is missing, and how to get it.
pub(crate) fn make(platform: Platform, names: &[String]) -> Result<(), String> {
    let version = env!("CARGO_PKG_VERSION");
    let default = [format!("villein:{version}"), "villein:latest".to_owned()];
    let names = if names.is_empty() { &default } else { names };
    let target = crate::target();
    let binary = target.join("dist/villein");
    check_up_to_date(&binary, platform)?;
    let context = Context::new(target.join(format!("image-{}", std::process::id())))?;
    let root = context.0.join("root");
    copy(&binary, &root.join("bin/villein"))?;
    for part in parts(platform) {
        let from = if part.is_installed() { PathBuf::from("/") } else { part.download(&context)? };
        for (source, destination) in &part.files {
            copy(&from.join(source), &root.join(destination))?;
        }
    }
    copy(&crate::home().join("Dockerfile"), &context.0.join("Dockerfile"))?;
    let mut docker = Command::new("docker");
    docker.args(["build", &format!("--label=org.opencontainers.image.version={version}")]);
    docker.args(names.iter().map(|name| format!("--tag={name}"))).arg(&context.0);
    tools::show(&mut docker)
}

/// The context of `docker build`, which also holds downloads. It is removed on drop.
struct Context(PathBuf);

impl Context {
    fn new(dir: PathBuf) -> Result<Context, String> {
        create_dir(&dir)?;
        Ok(Context(dir))
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            eprintln!("cannot remove {}: {error}", self.0.display());
        }
    }
}

impl Part {
    fn is_installed(&self) -> bool {
        let mut query = Command::new("dpkg-query");
        query.args(["--show", "--showformat=${db:Status-Status}", self.package]);
        query.output().is_ok_and(|output| output.stdout == b"installed")
    }

    /// Downloads and unpacks the package, and returns the directory with its files.
    fn download(&self, context: &Context) -> Result<PathBuf, String> {
        let dir = context.0.join(self.package);
        create_dir(&dir)?;
        let unpacked = || {
            tools::show(Command::new("apt-get").args(["download", self.package]).current_dir(&dir))?;
            let packages = fs::read_dir(&dir).map_err(|error| named(&dir, &error))?;
            let package = packages.filter_map(Result::ok).map(|file| file.path()).next();
            let package = package.ok_or_else(|| format!("nothing was downloaded to {}", dir.display()))?;
            tools::show(Command::new("dpkg-deb").arg("--extract").arg(package).arg(&dir))
        };
        let remedy = "install it, or run `apt-get update` and try again";
        unpacked().map_err(|error| format!("Debian package {}: {error}: {remedy}", self.package))?;
        for name in ["bin", "lib", "lib64"] {
            // Newer Debian packages ship these directories only below `usr`.
            if !dir.join(name).exists() {
                symlink(Path::new("usr").join(name), dir.join(name)).map_err(|error| named(&dir, &error))?;
            }
        }
        Ok(dir)
    }
}

/// Fails if the binary is missing, or older than one of its sources or those of this packager.
fn check_up_to_date(binary: &Path, platform: Platform) -> Result<(), String> {
    let remedy = "run `cargo xtask dist` first";
    let checked = || {
        let made = modified(binary)?;
        let mut inputs = vec![crate::root().join("Cargo.lock")];
        for list in ["villein.d", "villein-dist.d"].map(|name| platform.compiled(name)) {
            inputs.extend(sources(&fs::read_to_string(&list).map_err(|error| named(&list, &error))?));
        }
        for source in inputs {
            if modified(&source)? > made {
                return Err(format!("{} is newer than {}", source.display(), binary.display()));
            }
        }
        Ok(())
    };
    checked().map_err(|error| format!("{error}: {remedy}"))
}

/// Parses cargo's dep-info format, `BINARY: FILE FILE …`, in which a backslash escapes a space.
fn sources(list: &str) -> Vec<PathBuf> {
    let files = list.lines().next().and_then(|line| line.split_once(": ")).map_or("", |(_, files)| files);
    let marked = files.replace("\\ ", "\0");
    marked.split(' ').filter(|file| !file.is_empty()).map(|file| file.replace('\0', " ").into()).collect()
}

fn modified(file: &Path) -> Result<SystemTime, String> {
    fs::metadata(file).and_then(|found| found.modified()).map_err(|error| named(file, &error))
}

fn create_dir(dir: &Path) -> Result<(), String> {
    fs::create_dir_all(dir).map_err(|error| named(dir, &error))
}

/// Copies a file, and creates the parent directories.
fn copy(from: &Path, to: &Path) -> Result<(), String> {
    create_dir(to.parent().expect("it has a parent"))?;
    fs::copy(from, to).map(drop).map_err(|error| named(from, &error))
}

fn named(file: &Path, error: &io::Error) -> String {
    format!("{}: {error}", file.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Kubernetes cannot enforce `runAsNonRoot` for an image that gives its user by name.
    #[test]
    fn images_use_numeric_user() {
        for file in ["Dockerfile", "crates/dist/Dockerfile"] {
            let text = fs::read_to_string(crate::root().join(file)).expect("it is there");
            let user = text.lines().filter_map(|line| line.strip_prefix("USER ")).next_back();
            let (user, group) = user.and_then(|user| user.split_once(':')).expect("it names user and group");
            assert!(
                [user, group].iter().all(|id| id.parse::<u32>().is_ok_and(|id| id > 0)),
                "{file}: {user}"
            );
            let made = [format!("useradd --uid {user} "), format!("villein:x:{user}:{group}:")];
            assert!(made.iter().any(|words| text.contains(words)), "{file} makes no user {user}");
        }
    }

    #[test]
    fn arm64_image_has_arm64_libraries() {
        let files: Vec<String> = parts(crate::platform::AARCH64)
            .into_iter()
            .flat_map(|part| part.files)
            .map(|file| file.1)
            .collect();
        for wanted in ["lib/ld-linux-aarch64.so.1", "lib/aarch64-linux-gnu/libc.so.6"] {
            assert!(files.iter().any(|file| file == wanted), "{wanted}: {files:?}");
        }
        assert!(!files.iter().any(|file| file.contains("x86")), "{files:?}");
    }

    #[test]
    fn dep_info_is_parsed() {
        let list = "/t/villein: /a/one.rs /a/with\\ space.rs\n\n/a/one.rs:\n";
        assert_eq!(sources(list), [PathBuf::from("/a/one.rs"), PathBuf::from("/a/with space.rs")]);
        assert!(sources("").is_empty());
    }
}
