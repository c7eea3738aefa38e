//! nginx runs in a container, gets its reload through Docker, and answers with its revision at a published port.

use super::images::{Images, can_run};
use crate::harness::booted::{docker_output, packaged};
use crate::harness::has_programs;
use crate::support::host::{Host, http, succeeds, villein};
use crate::support::{Runtime, run, wait_until};
use serde_json::json;
use std::fs;
use std::process::Command;

const NUMBER: u8 = 49;
const IP: &str = "127.54.49.1";

const AROUND: [&str; 2] = [
    "daemon off; pid /dev/shm/pid; events {}
    http {
        access_log off;
        client_body_temp_path /dev/shm/a; proxy_temp_path /dev/shm/b; fastcgi_temp_path /dev/shm/c;
        uwsgi_temp_path /dev/shm/d; scgi_temp_path /dev/shm/e;\n",
    "}\n",
];

/// The shipped template as the guide adapts it to a container, and these lines after it.
fn template(lines: &str) -> String {
    let example = packaged("examples/services/nginx-services.conf.j2").replace("127.0.0.1:7391", "7391");
    AROUND.join(&(example + lines))
}

#[test]
fn container_gets_its_first_file_and_its_rejection_is_undone() {
    if !can_run() || !has_programs(&["nginx"]) {
        return;
    }
    let mut images = Images::new(NUMBER);
    let nginx = run(Command::new("sh").args(["-c", "command -v nginx"])).stdout;
    let image = images.import_program("nginx", nginx.trim());
    let name = format!("{}-nginx", images.name);

    let host = Host::new("lb", IP, Runtime::Smol, |dir| {
        fs::create_dir(dir.path("lb")).expect("the directory is writable");
        fs::write(dir.path("lb.j2"), template("")).expect("the directory is writable");
        json!({"services": [{"name": "web", "port": 8080, "check": "none"}], "files": [{
            "path": dir.path("lb/nginx.conf"), "template": dir.path("lb.j2"),
            "reload": format!("docker kill -s HUP {name}"), "loaded": format!("http://{IP}:7391/"),
        }]})
    });
    let file = || host.dir.read("lb/nginx.conf");
    let runs_its_file = || {
        let (status, revision) = http(&format!("{IP}:7391"), "GET /", "", "");
        status == 200 && file().contains(&revision)
    };

    // The reload fails until the container exists, which needs the file to start.
    let log = || host.agent.output();
    wait_until(
        "the first file is kept",
        || log().contains("cannot update") || log().contains("written"),
        log,
    );
    wait_until("it has the backend", || file().contains(":8080"), log);
    let options = format!(
        "run --detach --name={name} --user=65534 --publish={IP}:7391:7391 --volume={}:/lb:ro {image} -e stderr -c /lb/nginx.conf",
        host.dir.path("lb").display()
    );
    docker_output(&options.split(' ').collect::<Vec<_>>());
    wait_until("nginx starts", runs_its_file, log);
    succeeds(&host, "reload");

    // A restored file has a revision of its own.
    let without_revision =
        || -> String { file().lines().filter(|line| !line.contains("villein-")).collect() };
    let before = without_revision();
    fs::write(host.dir.path("lb.j2"), template("server { listen 192.0.2.100:8081; }\n")).expect("it is ours");
    // Without -force, the template would be taken back, and drains would work again.
    let printed = villein(&host, "reload -force");
    // Only the processes prove a rejection, and a test that runs in a container itself does not see them.
    let pid = docker_output(&["inspect", "--format={{.State.Pid}}", &name]);
    let is_visible = fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|title| title.starts_with(b"nginx"));
    let reason = if is_visible { "has rejected the file" } else { "answers with another revision" };
    assert!(printed.status == Some(1) && format!("{printed:?}").contains(reason), "{printed:?}");
    wait_until("the old file is restored", || without_revision() == before, log);
    assert_eq!(villein(&host, "drain -force -service=web -timeout=2s").status, Some(1));

    fs::write(host.dir.path("lb.j2"), template("")).expect("it is ours");
    succeeds(&host, "reload");
    succeeds(&host, "drain -force -service=web");
    assert!(!file().contains(":8080"));
    wait_until("nginx runs the drained file", runs_its_file, log);
    succeeds(&host, "drain -service=web -off");
    succeeds(&host, "status");
}
