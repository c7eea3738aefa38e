//! A file that is the value of a key, for a service that is not root.

use crate::consul::isolated;
use crate::support::host::{Host, succeeds, villein};
use crate::support::{Runtime, first, wait_until};
use serde_json::json;
use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};

#[test]
fn binary_value_has_its_owner_before_its_check_and_no_link_is_followed() {
    isolated(|| {
        let host = Host::new("n1", "127.0.0.1", Runtime::Smol, |dir| {
            for (name, bytes) in [("value", &b"\xff\0\r\n"[..]), ("existing", b"\xff\0\r\n"), ("other", b"")]
            {
                fs::write(dir.path(name), bytes).expect("it is writable");
            }
            symlink("other", dir.path("link")).expect("it is writable");
            json!({"files": [
                {"path": dir.path("new"), "key": "k", "owner": "daemon", "group": "4321", "check": "test $(stat -c %U:%g:%a {}) = daemon:4321:640"},
                {"path": dir.path("existing"), "key": "k", "owner": "1234", "mode": "0400"},
                {"path": dir.path("link"), "key": "k", "owner": "1234"},
            ]})
        });
        succeeds(&host, "init");
        succeeds(&host, &format!("kv put k @{}", host.dir.path("value").display()));
        let read = |name| fs::read(host.dir.path(name)).unwrap_or_default();
        wait_until("the file has the value", || read("new") == read("value"), || host.agent.output());
        succeeds(&host, "kv delete k");
        for words in ["the key 'k' does not exist", "a regular file, and no link"] {
            first(words, || villein(&host, "status").stdout, |text| text.contains(words));
        }
        let stat = |name| fs::metadata(host.dir.path(name)).expect("it exists");
        assert_eq!(
            ["new", "existing"].map(stat).map(|one| (one.uid(), one.gid(), one.mode() & 0o777)),
            [(1, 4321, 0o640), (1234, 0, 0o400)]
        );
        assert_eq!((stat("other").uid(), read("new")), (0, read("value")));
    });
}
